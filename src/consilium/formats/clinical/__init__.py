"""The clinical lists that the patient summary, decision support and commands share.

`records` reads a resource's name, date and status. `order_links` connects orders with their dispenses and refills, and
`medications` decides which medications are current. `web/clinical` follows the same rules (docs/internals/clinical.md).
"""
