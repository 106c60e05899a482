"""The FHIR resources of an appointment."""
