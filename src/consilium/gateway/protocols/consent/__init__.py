"""Consents, accountings of disclosures and break-glass as FHIR resources and routes.

The endpoint never signs for a patient or a co-signer. It returns draft files (`drafts`, `emergency`) that take
effect once signed and submitted. It also serves the consents that apply to the requester (`consents`) and the
patient's access log (`accounting`).
"""
