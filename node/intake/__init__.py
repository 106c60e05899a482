"""Idempotent import of FHIR bundles from an institution's files to the ledger, with patient matching."""
