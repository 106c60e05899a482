"""`consilium support`: collect diagnostics about a node without secrets or personal data.

Redaction uses an allowlist: anything not known to be safe is omitted. A number is kept only under a known field
name, and text only as far as it matches a message in this program's source (`known_messages`). Each key or id is
replaced by an alias that is consistent within the bundle and meaningless outside it (`redaction`).

`parts` has the collectors, each of which can fail independently, and `bundle` writes the archive.
"""
