"""Generate an International Patient Summary (IPS) from the records that a requester may read.

`formats.clinical` and `reconciliation` decide what is current, `sections` assigns resources to sections,
`results` and `narrative_text` render them as text, and `document` builds the Bundle.
The rules are those of the portal (docs/internals/clinical.md).
"""
