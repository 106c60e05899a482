"""Carry out people's decisions about the items in the review queue (`ingest.review`).

`service` has the decisions, which the commands and the portal's `routes` share. `replay` reads an original again,
`merges` applies a confirmed merge, and `views` describes items as JSON.
"""
