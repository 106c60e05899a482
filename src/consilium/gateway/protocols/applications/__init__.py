"""Serve the HTTP routes that applications declare (`appkit.routes`).

`serving` handles a request with the help of `access` (permissions), `bodies` (parsing), `idempotency` and `context`.
"""
