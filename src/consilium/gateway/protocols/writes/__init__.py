"""FHIR write interactions: create, update, patch, transaction and batch, passed to the ingestion queue."""
