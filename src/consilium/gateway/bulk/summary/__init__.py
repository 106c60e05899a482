"""Generate an International Patient Summary (IPS) from the records that a requester may read.

`records` reads each resource's name, date and status, `reconciliation` decides what is current, `sections` assigns
resources to sections, `results` and `narrative_text` render them as text, and `document` builds the Bundle.
The rules are those of the portal (docs/internals/clinical.md).
"""
