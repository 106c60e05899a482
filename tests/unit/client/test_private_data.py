"""A slip's text goes to whom the slip names, from whichever node has it."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from consilium.client import private_data
from consilium.client.private_data import LETTER_BYTES_MAX, fetch, leave
from consilium.ledger.errors import Refused
from consilium.testkit.contracts import NORTH, SOUTH, WEST, ContractHarness
from tests.unit.contracts.samples import slips
from tests.unit.contracts.samples.samples_fixtures import PATIENTS, REGISTRY, SLIP, TEXT, claiming, issuing
from tests.unit.node.services.private_data.post import PostNode


@pytest.fixture
def nodes() -> list[Any]:
    """Three nodes of a network where North has issued a slip."""
    world = ContractHarness(registry=REGISTRY)
    world.ok(NORTH, issuing())
    return [PostNode(world) for _ in range(3)]


async def refused(question: Any) -> str:
    with pytest.raises(Refused) as refusal:
        await question
    return refusal.value.code


async def test_a_patient_can_always_read_but_a_pharmacy_only_while_it_holds_the_slip(
    nodes: list[Any],
) -> None:
    here, there, far = nodes
    await leave(here.session(NORTH), nodes, slips.LETTER, SLIP, TEXT)
    assert [node.index.totals.letters for node in nodes] == [1, 1, 1]
    assert await fetch(here.session(NORTH), [], slips.LETTER, SLIP) == TEXT
    assert await fetch(there.session(WEST), [], slips.LETTER, SLIP, PATIENTS) == TEXT
    assert await refused(fetch(far.session(SOUTH), nodes, slips.LETTER, SLIP)) == "letters.not_yours"
    here.world.ok(SOUTH, claiming(here.world, SOUTH))
    assert await fetch(far.session(SOUTH), nodes, slips.LETTER, SLIP) == TEXT
    here.world.ok(SOUTH, slips.Release(SLIP))
    assert await refused(fetch(far.session(SOUTH), nodes, slips.LETTER, SLIP)) == "letters.not_yours"


async def test_a_node_with_missing_or_altered_private_data_is_skipped(nodes: list[Any]) -> None:
    here, there, far = nodes
    await leave(far.session(NORTH), [], slips.LETTER, SLIP, TEXT)
    assert await fetch(here.session(NORTH), [there, far], slips.LETTER, SLIP) == TEXT
    assert await refused(fetch(here.session(NORTH), [there], slips.LETTER, SLIP)) == "letters.not_here"
    far.desk._read_data = lambda *_: (b"another text", False)
    assert await refused(fetch(here.session(NORTH), [far], slips.LETTER, SLIP)) == "letters.damaged"


async def test_a_node_that_lacks_the_newest_block_is_retried(
    nodes: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    here = nodes[0]
    monkeypatch.setattr(private_data, "BEHIND_RETRY", private_data.BEHIND_RETRY._replace(first_s=0))
    await leave(here.session(NORTH), [], slips.LETTER, SLIP, TEXT)
    ask, stale = here.ask, [Refused("custodian.stale")] * (private_data.BEHIND_RETRY.attempts - 1)

    async def behind(*question: Any) -> Any:
        if stale:
            raise stale.pop()
        return await ask(*question)

    here.ask = behind
    assert await fetch(here.session(NORTH), [], slips.LETTER, SLIP) == TEXT
    stale += [Refused("custodian.stale")] * private_data.BEHIND_RETRY.attempts
    assert await refused(fetch(here.session(NORTH), [], slips.LETTER, SLIP)) == "custodian.stale"


async def test_an_unresponsive_node_does_not_delay_the_caller(
    nodes: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    here, there, far = nodes
    monkeypatch.setattr(private_data, "HEAD_START_S", 0.01)
    monkeypatch.setattr("consilium.client.custody.fanout.LATE_S", 0.01)

    async def silence(*_: Any) -> Any:
        await asyncio.Event().wait()

    there.ask = silence
    await leave(here.session(NORTH), [there, far], slips.LETTER, SLIP, TEXT)
    assert [node.index.totals.letters for node in nodes] == [1, 0, 1]
    assert await fetch(there.session(NORTH), [far], slips.LETTER, SLIP) == TEXT


async def test_storing_succeeds_if_the_local_node_and_one_other_accept_the_data(
    nodes: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    here, there, far = nodes

    async def full(*_: Any) -> Any:
        raise Refused("letters.full")

    there.ask = full
    await leave(here.session(NORTH), [there, far], slips.LETTER, SLIP, TEXT)
    far.ask = full
    assert await refused(leave(here.session(NORTH), [there, far], slips.LETTER, SLIP, TEXT)) == "letters.full"
    assert await refused(leave(there.session(NORTH), [here], slips.LETTER, SLIP, TEXT)) == "letters.full"


async def test_unreferenced_or_wrongly_sized_private_data_is_rejected(
    nodes: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(private_data, "BEHIND_RETRY", private_data.BEHIND_RETRY._replace(first_s=0))
    session = nodes[0].session(NORTH)
    assert await refused(fetch(session, [], slips.LETTER, bytes(16))) == "letters.not_named"
    long = bytes(LETTER_BYTES_MAX + 1)
    assert await refused(leave(session, [], slips.LETTER, SLIP, long)) == "letters.bad_size"
    assert await refused(leave(session, [], slips.LETTER, SLIP, b"")) == "letters.bad_size"
