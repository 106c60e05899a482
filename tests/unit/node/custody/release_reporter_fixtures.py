"""Fixtures and sample data that `test_release_reporter.py` shares with other test modules."""

from __future__ import annotations

from consilium.node.services.submitter import Submitter
from consilium.testkit.memory.network import MemoryNetwork


def submitter_of(care: MemoryNetwork) -> Submitter:
    store = care.node.executor.store
    return Submitter(
        care.harness.wallets[0],
        care.harness.chain_id,
        care.service,
        lambda: store.tip.time_ms,
        care.node.clock.now_ms,
    )
