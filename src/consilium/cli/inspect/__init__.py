"""`consilium inspect`: decode any Consilium file to JSON with an independent second decoder.

This package does not use the program's own types. It decodes with the `msgpack` package and takes field names from
`shapes.json`, so that a bug in either decoder shows up as a difference. `scripts/docs` generates that table from
the types, and a test compares both decoders on all recorded data.

`shapes` loads the table, `reading` names the decoded fields, and `identifiers` computes ids. `files` detects file
formats, `documents` reads JSON files, and `blocks` fetches a block from a node.
"""
