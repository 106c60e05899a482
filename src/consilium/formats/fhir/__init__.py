"""FHIR R4 as data: its types, and readers and writers of its JSON and XML."""
