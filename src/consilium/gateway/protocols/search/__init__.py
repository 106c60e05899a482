"""Search over open charts, with the search parameters of FHIR R4.

`query` parses a request with the definitions in `parameters`, `index` extracts each resource's values once, `matching`
selects resources, and `pages` sorts them, adds includes and paginates. Apart from `routes`, all of it is pure. Each
type of parameter has its own module: `tokens`, `dates`, `references`, `texts` and `quantities`.
"""
