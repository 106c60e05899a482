"""FHIR operations on whole charts: patient lists, summaries, documents, bulk export and patient matching."""
