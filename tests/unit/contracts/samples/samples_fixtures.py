"""Fixtures and sample data that `test_samples.py` shares with other test modules."""

from __future__ import annotations

from typing import Any

from consilium.client.operations.identity import carried
from consilium.client.private_data import letter_digest
from consilium.contracts.registry import CONTRACTS, Registry
from consilium.ledger.crypto import SigningKey
from consilium.testkit.contracts import DAY_MS, START_MS, Actor, ContractHarness, some
from tests.unit.contracts.samples import bills, slips, visits

REGISTRY = Registry((*CONTRACTS, slips.CONTRACT, visits.CONTRACT, bills.CONTRACT))
SLIP, VISIT = some("slip"), some("visit")
PATIENTS = SigningKey(some("the slip's own secret", 32))
"""Whoever has it speaks for the slip, and is nobody on the ledger."""
TEXT = b"sealed for whoever has the slip"


def signed(
    world: ContractHarness,
    body: Any,
    carrier: Actor | None,
    *,
    key: SigningKey = PATIENTS,
    not_after: int = 0,
    chain_id: bytes = b"",
) -> Any:
    """The body with an act of who holds the key, for a week unless it says otherwise."""
    return carried.sign(
        key,
        chain_id or world.chain_id,
        world.operation(body).name,
        body,
        not_after_ms=not_after or world.time_ms + 7 * DAY_MS,
        carrier=carrier.id if carrier is not None else None,
    ).body


def claiming(
    world: ContractHarness, carrier: Actor | None, slip: bytes = SLIP, **changes: Any
) -> slips.Claim:
    claim: slips.Claim = signed(world, slips.Claim(slip, carried.UNSIGNED), carrier, **changes)
    return claim


def issuing(slip: bytes = SLIP) -> slips.Issue:
    return slips.Issue(slip, PATIENTS.public, START_MS + 30 * DAY_MS, letter_digest(TEXT))
