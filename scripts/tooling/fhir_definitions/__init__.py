"""Derive the product's FHIR tables from HL7's definitions."""
