"""The FHIR connector, which copies new, corrected and deleted resources from the hospital's own FHIR server.

`sync_loop` drives the work. It finds changes by search (`polling`), by Bulk Data (`bulk_export`), from the server's
history (`deletions`) and by comparing ids (`reconciliation`). `patients` applies opt-outs, `submission` passes the
changes to the ingestion queue, `skipped` holds the rest for review, and `state_store` records the progress.

The connector advances its position only after the queue has stored everything before it. After a crash it therefore
reads some pages again, and recognises the versions that it has already submitted.
"""
