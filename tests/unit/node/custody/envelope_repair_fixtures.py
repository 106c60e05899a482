"""Fixtures and sample data that `test_envelope_repair.py` shares with other test modules."""

from __future__ import annotations

from typing import Any

import pytest

from consilium.contracts.network import rules
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.node.custody.durability import Durability
from consilium.testkit.contracts import NORTH, ContractHarness
from tests.unit.node.custody.replication_fixtures import INSTITUTIONS, PATIENT, VALIDATORS, Chain, Node


def record(number: int) -> bytes:
    return number.to_bytes(16, "big")


@pytest.fixture
def chain() -> Chain:
    """Institutions 0, 1 and 2 are custodians, and 1 is the author."""
    chain = Chain()
    chain.place(INSTITUTIONS[:3], 2)
    member = identity.IDENTITIES.get(ContractHarness().populate().state, NORTH.id)
    assert member is not None
    chain._values |= {identity.IDENTITIES.key(one): codec.encode(member) for one in INSTITUTIONS}
    chain._values[records.BUNDLES.key(INSTITUTIONS[1], b"b" * 16)] = codec.encode(
        records.Bundle(PATIENT, 1, 1, b"")
    )
    at_version(chain, 5)
    return chain


def at_version(chain: Chain, version: int) -> None:
    switches = rules.Switches([rules.Switched(rules.SHARED, version, 0, True)], [])
    chain._values[rules.SWITCHES.key()] = codec.encode(switches)


def durability(chain: Any, node: Node, place: int) -> Durability:
    return Durability(INSTITUTIONS[place], chain, lambda: VALIDATORS, node.replicator)
