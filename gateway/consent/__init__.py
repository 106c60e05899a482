"""Consents, accountings of disclosures and emergencies as FHIR resources, and their routes.

The endpoint signs for nobody. What a patient or a second person must sign leaves it as a file that waits for their
signature (`drafts`, `emergency`), and takes effect when they submitted it. What the ledger knows already is served as
FHIR: the consents that let the asker read (`consents`), and the patient's accounting (`accounting`).
"""
