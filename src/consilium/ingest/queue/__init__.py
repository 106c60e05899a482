"""The durable queue that takes records from the FHIR endpoint, MLLP and the connector to the ledger."""
