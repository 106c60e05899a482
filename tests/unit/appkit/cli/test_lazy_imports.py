"""Authorities are read before the first connection, and not before."""

from __future__ import annotations

import gc
import ssl

from consilium.appkit.cli import lazy_imports


def test_a_tls_context_loads_the_system_cas_at_its_first_connection() -> None:
    with lazy_imports.fast_imports():
        context = ssl.create_default_context()
        assert not gc.isenabled()
    assert gc.isenabled()
    ordinary = ssl.create_default_context()
    assert context.verify_mode is ordinary.verify_mode is ssl.CERT_REQUIRED
    assert context.check_hostname
    assert context.cert_store_stats()["x509"] == 0
    context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname="node.example")
    assert context.cert_store_stats() == ordinary.cert_store_stats()
    assert type(context) is ssl.SSLContext
