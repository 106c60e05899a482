"""Readers and writers of general data formats: FHIR, CSV, JSON, money and identifiers."""
