"""Open charts: the records that a requester may read, held in memory while the access decisions remain valid.

`records` reads a patient's records, `assembly` links them into FHIR resources, `cache` holds the open charts, and
`watcher` closes them if the ledger revokes a decision or stops responding. `polling` detects automated requests.
"""
