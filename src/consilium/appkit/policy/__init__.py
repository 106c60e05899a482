"""The role policy, which decides what a staff member may do. It denies whatever no role allows.

`operations` names the classes of operation, `roles` reads role definitions, and `access` decides. The gateway's gate
and the node's RPC both ask an `Access` (docs/concepts/authorization.md).
"""
