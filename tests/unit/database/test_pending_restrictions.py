"""A pending restriction applies to the readers whom it names, until it is removed or its patient is erased."""

import asyncio

import pytest
from msgspec.structs import replace

from consilium.client.pending_restrictions import (
    FRESH_S,
    EnforcedRestrictions,
    PendingRestriction,
    RestrictionCache,
)
from consilium.contracts.access.consent import Provision
from consilium.database import pending_restrictions
from consilium.database.pending_restrictions import SCHEMA
from consilium.ledger.errors import Refused
from consilium.testkit.contracts import DAN, DORA, PAUL, PETRA

DENIAL = Provision(0, "deny", [DORA.id], ["TREAT"], None, 10, 20, False)
BLOCK = PendingRestriction(b"block", PETRA.id, 1, (DENIAL,), transaction=b"first")


@pytest.fixture
def database(database):
    database.prepare(SCHEMA)
    with database.write() as transaction:
        pending_restrictions.add(transaction, BLOCK)
    return database


def test_a_block_covers_only_its_reader_patient_purposes_and_period(database):
    restrictions = pending_restrictions.enforced(database)
    assert restrictions.is_blocked(DORA.id, PETRA.id, "TREAT", 10)
    assert not restrictions.suspended
    for read in (
        (DAN.id, PETRA.id, "TREAT", 10),
        (DORA.id, PAUL.id, "TREAT", 10),
        (DORA.id, PETRA.id, "HRESCH", 10),
        (DORA.id, PETRA.id, "TREAT", 9),
        (DORA.id, PETRA.id, "TREAT", 20),
    ):
        assert not restrictions.is_blocked(*read)


def test_only_one_of_two_nodes_replaces_an_expired_transaction(database):
    second, third = (replace(BLOCK, transaction=raw) for raw in (b"second", b"third"))
    with database.write() as transaction:
        assert pending_restrictions.replace(transaction, BLOCK, second)
        assert not pending_restrictions.replace(transaction, BLOCK, third)
        assert pending_restrictions.of_node(transaction) == [second]


def test_the_node_has_rows_until_the_last_restriction_is_removed(database):
    assert pending_restrictions.has_rows_of_node(database)
    with database.write() as transaction:
        pending_restrictions.remove(transaction, BLOCK)
    assert not pending_restrictions.has_rows_of_node(database)


def test_an_erasure_removes_her_block_for_good_and_keeps_a_suspension(database):
    suspension = PendingRestriction(b"suspension", None, 2, suspended=(DORA.id,), transaction=b"signed")
    with database.write() as transaction:
        pending_restrictions.add(transaction, suspension)
    database.erase(PETRA.id, [SCHEMA])
    with database.write() as transaction:
        pending_restrictions.add(transaction, BLOCK)
    assert pending_restrictions.enforced(database) == EnforcedRestrictions(frozenset([DORA.id]))


async def test_a_restriction_outlasts_a_failure_of_the_database():
    results = [EnforcedRestrictions(), EnforcedRestrictions(frozenset([DORA.id]))]

    async def load():
        if not results:
            raise Refused("database.unreachable")
        return results.pop(0)

    cache, answers = RestrictionCache(load), []
    for pause_s in (0, 0, FRESH_S + 0.01, FRESH_S + 0.01):
        await asyncio.sleep(pause_s)
        answers.append(DORA.id in (await cache.current()).suspended)
    assert answers == [False, False, True, True]


async def test_concurrent_requests_share_one_lookup():
    lookups = []

    async def load():
        lookups.append(await asyncio.sleep(FRESH_S + 0.5))
        return EnforcedRestrictions()

    cache = RestrictionCache(load)
    await asyncio.gather(*(cache.current() for _ in range(5)))
    assert len(lookups) == 1
