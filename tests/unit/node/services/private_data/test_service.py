"""What a node takes and gives: as certified state says, on fresh requests, and for nobody who repeats one."""

from __future__ import annotations

import asyncio
import copy
from typing import Any

import pytest

from consilium.client.crypto import boxes
from consilium.client.rpc import private_data_calls as rpc
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.node.services.private_data import service as desks
from consilium.node.services.private_data.service import CLOCK_MS_MAX
from consilium.testkit.contracts import DAY_MS, NORTH, PETRA, SOUTH, WEST, ContractHarness, some
from tests.unit.contracts.samples import slips
from tests.unit.contracts.samples.samples_fixtures import PATIENTS, REGISTRY, SLIP, TEXT, claiming, issuing
from tests.unit.node.services.private_data.post import PostNode

DESKS = SigningKey(some("another thing's secret", 32))
THING = slips.LETTER.key(SLIP)
DIGEST = rpc.letter_digest(TEXT)


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(desks, "REFERENCE_WAIT_S", 0.05)
    world = ContractHarness(registry=REGISTRY)
    world.ok(NORTH, issuing())
    return PostNode(world)


async def leave(node: Any, who: Any = NORTH, text: bytes = TEXT, thing: bytes = THING, ahead: int = 0) -> Any:
    await rpc.leave(node, node.correspondent(who), thing, text, node.world.time_ms + ahead)


async def fetch(node: Any, who: Any = NORTH, digest: bytes = DIGEST, ahead: int = 0) -> bytes:
    return await rpc.fetch(node, node.correspondent(who), THING, digest, node.world.time_ms + ahead)


async def test_data_stored_with_an_objects_own_key_is_charged_to_its_institution(node: Any) -> None:
    await leave(node, PATIENTS)
    assert node.index.find(DIGEST).institution == NORTH.id
    assert await fetch(node, NORTH) == TEXT


async def test_data_stored_with_an_objects_own_key_has_a_lower_size_limit(
    node: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(desks, "OWN_LETTER_BYTES_MAX", len(TEXT) - 1)
    assert await refused(leave(node, PATIENTS)) == "letters.bad_size"
    await leave(node, NORTH)


async def refused(question: Any) -> str:
    with pytest.raises(Refused) as refusal:
        await question
    return refusal.value.code


async def test_only_referenced_data_from_members_is_stored(node: Any) -> None:
    assert await refused(leave(node, text=b"another text")) == "letters.not_named"
    assert await refused(leave(node, thing=slips.LETTER.key(bytes(16)))) == "letters.not_named"
    assert await refused(leave(node, thing=b"x")) == "letters.not_named"
    assert await refused(leave(node, DESKS)) == "letters.not_a_member"
    node.world.ok(NORTH, node.world.enrolment(PETRA, NORTH, "patient"))
    assert await refused(leave(node, PETRA)) == "letters.not_a_member"
    assert node.index.totals.letters == 0
    await leave(node, WEST)
    written = dict(node.store.iterate(b""))
    await leave(node, SOUTH)
    assert dict(node.store.iterate(b"")) == written
    assert node.index.find(DIGEST).institution == WEST.id


async def test_a_lagging_node_waits_for_the_block_that_references_the_data(
    node: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(desks, "REFERENCE_WAIT_S", 20)
    node.behind = copy.deepcopy(node.world.state)
    node.behind.values.pop(THING)
    node.looked.clear()
    leaving = asyncio.create_task(leave(node))
    await node.looked.wait()
    node.behind, came, node.block = None, node.block, asyncio.Event()
    came.set()
    await leaving
    assert await fetch(node) == TEXT


async def test_requests_must_be_recent_and_signed_by_the_requester(node: Any) -> None:
    await leave(node)
    for ahead in (-CLOCK_MS_MAX - 1, CLOCK_MS_MAX + 1):
        assert await refused(fetch(node, ahead=ahead)) == "letters.stale_request"
    assert await refused(fetch(node, PETRA)) == "identity.unknown"
    foreign = node.correspondent(SOUTH)
    object.__setattr__(foreign, "identity", NORTH.id)
    question = rpc.fetch(node, foreign, THING, DIGEST, node.world.time_ms)
    assert await refused(question) == "identity.key_not_authorised"
    assert await fetch(node, PATIENTS) == TEXT
    # Whoever overheard a request and sends it again has a box that they cannot open, or no signature.
    method, params = node.asked[-1]
    again = await node.ask(method, params, rpc.LetterValue)
    thief = boxes.new_box_key()
    with pytest.raises(Refused, match=r"sealing\.wrong_key"):
        boxes.open_sealed(thief, again.sealed)
    changed = {**params, "reply_to": thief.public.hex()}
    assert await refused(node.ask(method, changed, rpc.LetterValue)) == "letters.bad_signature"


async def test_a_reader_removed_in_the_newest_block_is_refused(node: Any) -> None:
    await leave(node)
    node.world.ok(SOUTH, claiming(node.world, SOUTH))
    assert await fetch(node, SOUTH) == TEXT
    assert node.confirmations == 1
    node.behind = copy.deepcopy(node.world.state)
    node.world.ok(SOUTH, slips.Release(SLIP))
    assert await refused(fetch(node, SOUTH)) == "letters.not_yours"
    assert await fetch(node) == TEXT
    node.world.time_ms += 31 * DAY_MS
    assert await refused(fetch(node)) == "letters.not_named"


async def test_a_vault_envelope_that_is_not_indexed_as_private_data_is_not_served(node: Any) -> None:
    """A thing can name any digest: that of somebody's record opens nothing."""
    envelope, kept = rpc.in_vault(TEXT)
    node.vault.put_many([(envelope, kept)])
    assert await refused(fetch(node)) == "letters.not_here"
    await leave(node)
    assert await fetch(node) == TEXT
    node.vault.forget([envelope])
    assert await refused(fetch(node)) == "letters.not_here"
    await leave(node)
    assert await fetch(node) == TEXT
