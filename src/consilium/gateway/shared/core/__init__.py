"""Types and settings that all parts of the FHIR endpoint share."""
