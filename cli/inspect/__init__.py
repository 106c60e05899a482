"""What `consilium inspect` shows: any file of ours as JSON, read a second time.

Nothing here decodes by the program's own types. MessagePack is read by a package of its own (`msgpack`), and its fields
get their names from a table (`shapes.json`), so that a fault of one reader shows against the other. `scripts/docs`
writes the table from the types, and a test holds both readers against each other over every recorded byte.

`shapes` has the table, `reading` gives bytes their names, and `identifiers` says what the network calls them. `files`
knows what a file begins with, `documents` reads those that are JSON, `blocks` takes a block out of a node.
"""
