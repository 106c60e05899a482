"""Fixtures and sample data that `test_representation.py` shares with other test modules."""

from __future__ import annotations

from consilium.contracts.access import consent
from consilium.contracts.kernel import switches
from consilium.contracts.registry import SHARED, Registry
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import PETRA, SOUTH, ContractHarness

GENERAL = [w.compartment_of(PETRA)]


def managed(**changes: object) -> consent.GrantConsent:
    """What a manager may grant alone, or with something changed."""
    values: dict[str, object] = {"compartments": GENERAL, "not_after": w.START_MS + w.DAY_MS}
    return w.granting("m", SOUTH, **{**values, **changes})  # type: ignore[arg-type]


def activate(world: ContractHarness, version: int) -> ContractHarness:
    """Put a protocol version in force, as a vote would."""
    world.registry = Registry(SHARED[version])
    entry = switches.Switches([switches.Switched(switches.SHARED, version, 0, True)], [])
    world.state.values[switches.SWITCHES.key()] = codec.encode(entry)
    return world
