"""Validation of FHIR R4 bundles, and of the patient identity and periods that they state."""
