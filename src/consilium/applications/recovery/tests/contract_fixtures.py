"""Fixtures and sample data that `test_contract.py` shares with other test modules."""

from __future__ import annotations

from consilium.contracts.kernel import settings
from consilium.contracts.kernel.operation import Contract
from consilium.contracts.registry import CONTRACTS, Registry
from consilium.ledger.state import MemoryState

WAIT_MS = settings.veto_period_ms(MemoryState())


def registry_with(version: Contract) -> Registry:
    return Registry((*CONTRACTS, version))
