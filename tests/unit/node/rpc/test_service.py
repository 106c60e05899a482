"""The node's face: events are neither missed nor doubled, and a status says how the node is."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any
from unittest import mock

import pytest

from consilium.client.crypto.envelope import envelope_digest
from consilium.client.rpc.results import EventAt
from consilium.client.rpc.values import Cursor
from consilium.contracts.people import identity
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import FOUNDER
from consilium.node.rpc import service as services
from consilium.node.rpc.status import STALE, STALE_TIP_MS
from consilium.node.stores import event_search
from consilium.storage import events
from consilium.storage.chain import Place
from consilium.testkit.memory.chain import VALID_MS, ChainHarness, HostedNode, wallet_of
from consilium.testkit.memory.service import running, service_of
from tests.unit.client.conftest import build
from tests.unit.node.hosting import code_of, commit, enrol

BEFORE_ALL = Cursor(-1, -1)


# --- the chain ------------------------------------------------------------------------------------------------------


async def test_looking_up_unknown_data_is_refused_with_the_matching_error_code(four: ChainHarness) -> None:
    service = service_of(HostedNode(four))
    for question, code in (
        (service.transaction(bytes(32)), "transaction.unknown"),
        (service.block(1), "chain.unknown_height"),
        (service.verdict_receipt(bytes(32)), "transaction.unknown"),
        (service.transaction_receipt(bytes(32)), "transaction.unknown"),
        (service.state_receipt(b"k", None), "receipt.not_certified"),
        (service.extend_receipt(b"no receipt", None), "codec.malformed"),
        (service.get_envelope(bytes(32)), "vault.unknown"),
        (service.deposit_share(b""), "custodian.disabled"),
        (service.release(bytes(32), 0, bytes(64)), "custodian.disabled"),
    ):
        with pytest.raises(Refused) as refused:
            await question
        assert code_of(refused) == code


async def test_lookups_that_may_precede_the_snapshot_fail_with_before_snapshot(four: ChainHarness) -> None:
    node = HostedNode(four)
    service = service_of(node)
    node.executor.store._base = 1
    for question in (
        service.transaction(bytes(32)),
        service.verdict_receipt(bytes(32)),
        service.transaction_receipt(bytes(32)),
        service.events(BEFORE_ALL, 10, None, None),
        service.events(BEFORE_ALL, 10, frozenset({"records.anchored"}), None),
        service.events(BEFORE_ALL, 10, None, bytes(16)),
        anext(aiter(service.subscribe(BEFORE_ALL, None, None))),
    ):
        with pytest.raises(Refused) as refused:
            await question
        assert code_of(refused) == "chain.before_snapshot"


async def test_state_reads_return_the_certified_state(four: ChainHarness) -> None:
    node = HostedNode(four)
    service = service_of(node)
    doctor = wallet_of("doctor")
    key = identity.IDENTITIES.key(doctor.identity)
    commit(node, four.transaction(four.wallets[0], enrol(four, "doctor")))
    assert await service.state(key) == (None, 0)
    commit(node)
    value, height = await service.state(key)
    assert height == 1
    assert value is not None
    stored = await service.block(1)
    assert len(stored.transactions) == 1
    genesis = await service.block(0)
    assert (genesis.certificate, genesis.transactions) == (None, ())


async def test_waiting_callers_get_a_shutdown_error_when_the_node_stops(four: ChainHarness) -> None:
    node = HostedNode(four)
    service = service_of(node)
    one, two = (four.transaction(four.wallets[0]) for _ in range(2))
    waiting = [
        asyncio.create_task(service.wait(one.id, 60, certified=False)),
        asyncio.create_task(service.wait(two.id, 60, certified=True)),
    ]
    reading = asyncio.create_task(collect(service.subscribe(Cursor(1, 100), None, None), 1))
    await asyncio.sleep(0.01)
    commit(node, two)
    await asyncio.sleep(0.01)
    node.waiters.close("rpc.shutting_down")
    for task in waiting:
        with pytest.raises(Refused) as refused:
            await asyncio.wait_for(task, 5)
        assert code_of(refused) == "rpc.shutting_down"
    assert await asyncio.wait_for(reading, 5) == []
    with pytest.raises(Refused) as refused:
        await service.wait(one.id, 60, certified=False)
    assert code_of(refused) == "rpc.shutting_down"
    assert len(node.waiters) == 0


# --- events ---------------------------------------------------------------------------------------------------------


def populate(node: HostedNode, heights: int, each: int = 3) -> list[EventAt]:
    """Blocks of enrolments; the events that the chain then has."""
    harness = node.harness
    for height in range(heights):
        operations = [enrol(harness, f"{height}/{index}") for index in range(each)]
        commit(node, harness.transaction(harness.wallets[0], *operations))
    return [
        EventAt(Cursor(at.height, at.index), event)
        for at, event in node.executor.store.events(Place(-1, -1), 10_000)
    ]


async def collect(stream: AsyncIterator[EventAt], count: int) -> list[EventAt]:
    found: list[EventAt] = []
    async for item in stream:
        found.append(item)
        if len(found) == count:
            break
    return found


@pytest.mark.parametrize("limit", [1, 2, 3, 7, 1_000])
async def test_pages_of_any_size_give_every_event_once(four: ChainHarness, limit: int) -> None:
    node = HostedNode(four)
    service = service_of(node)
    everything = populate(node, heights=4)
    assert len(everything) == 4 + 4 * 3  # the founders too
    found: list[EventAt] = []
    after = BEFORE_ALL
    while page := await service.events(after, limit, None, None):
        assert len(page) <= limit
        found += page
        after = page[-1].cursor
    assert found == everything


async def test_events_are_filtered_by_kind_and_subject(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(services, "EVENTS_PAGE", 2)
    node = HostedNode(four)
    service = service_of(node)
    everything = populate(node, heights=3)
    doctor = wallet_of("1/1").identity
    assert await service.events(BEFORE_ALL, 100, None, doctor) == [
        one for one in everything if doctor in one.event.subjects
    ]
    assert await service.events(BEFORE_ALL, 100, frozenset(["no.such"]), None) == []
    kinds = frozenset(["identity.enrolled"])
    assert await service.events(BEFORE_ALL, 5, kinds, None) == everything[:5]
    assert await service.events(BEFORE_ALL, 5, frozenset(["no.such"]), doctor) == []
    assert await service.events(BEFORE_ALL, 5, None, FOUNDER) == []


async def test_a_search_that_takes_several_steps_misses_nothing(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_search, "SCANNED_EVENTS_MAX", 1)
    node = HostedNode(four)
    service, everything = service_of(node), populate(node, heights=3)
    kinds = frozenset(["identity.enrolled"])
    enrolments = [one for one in everything if one.event.kind in kinds]
    assert await service.events(BEFORE_ALL, 100, kinds, None) == enrolments
    assert await collect(service.subscribe(BEFORE_ALL, kinds, None), len(enrolments)) == enrolments


async def test_the_list_of_institutions_decodes_no_other_enrolment(four: ChainHarness) -> None:
    node = HostedNode(four)
    populate(node, heights=3)
    with mock.patch.object(events, "decode_event", wraps=events.decode_event) as decode:
        assert await service_of(node).institutions() == [wallet.identity for wallet in four.wallets]
    assert decode.call_count == len(four.wallets)


@pytest.mark.parametrize(
    ("after", "first"),
    [
        (Cursor(-1, -1), (0, 0)),
        (Cursor(-1, 7), (0, 0)),
        (Cursor(0, -1), (0, 0)),
        (Cursor(1, -1), (1, 0)),
        (Cursor(1, 0), (1, 1)),
        (Cursor(1, 2), (2, 0)),
        (Cursor(1, 2**32 - 1), (2, 0)),
        (Cursor(1, 10**10 - 1), (2, 0)),
        (Cursor(10**18 - 1, 10**10 - 1), None),
    ],
)
async def test_a_cursor_is_exclusive_and_any_cursor_is_accepted(
    four: ChainHarness, after: Cursor, first: tuple[int, int] | None
) -> None:
    node = HostedNode(four)
    service = service_of(node)
    populate(node, heights=2)
    for subject in (None, four.wallets[0].identity):
        found = await service.events(after, 1, None, subject)
        places = [(one.cursor.height, one.cursor.index) for one in found]
        if subject is None:
            assert places == ([] if first is None else [first])
        else:
            assert all(place >= (first or (0, 0)) for place in places)


@pytest.mark.parametrize("page", [1, 2, 128])
async def test_a_subscription_delivers_every_event_exactly_once(
    solo: ChainHarness, monkeypatch: pytest.MonkeyPatch, page: int
) -> None:
    """Blocks are committed while subscribers of every speed read."""
    monkeypatch.setattr(services, "STREAM_PAGE", page)
    node = HostedNode(solo)
    service = service_of(node)
    total = 1 + 12 * 3

    async def read(pause: bool, after: Cursor, count: int) -> list[Cursor]:
        found = []
        async for item in service.subscribe(after, None, None):
            found.append(item.cursor)
            if pause:
                await asyncio.sleep(0.001)
            if len(found) == count:
                return found
        raise AssertionError("a subscription ended by itself")

    async with running(node), asyncio.timeout(60):
        readers = [asyncio.create_task(read(pause, BEFORE_ALL, total)) for pause in (False, True)]
        for number in range(12):
            operations = [enrol(solo, f"{number}/{index}") for index in range(3)]
            one = solo.transaction(
                solo.wallets[0], *operations, valid_until=node.executor.store.tip.time_ms + VALID_MS
            )
            await service.submit([one.raw])
            if number % 3 == 0:
                await service.wait(one.id, 20, certified=False)
        results = await asyncio.gather(*readers)
        everything = [one.cursor for one in await service.events(BEFORE_ALL, 1_000, None, None)]
        assert results == [everything, everything]
        assert await read(False, everything[10], total - 11) == everything[11:]


async def test_a_subscription_skips_events_that_do_not_match_its_filter(four: ChainHarness) -> None:
    node = HostedNode(four)
    service = service_of(node)
    stream = service.subscribe(Cursor(0, 100), frozenset(["identity.enrolled"]), wallet_of("2/1").identity)
    reading = asyncio.create_task(collect(stream, 1))
    for height in range(3):
        await asyncio.sleep(0.005)
        commit(
            node,
            four.transaction(four.wallets[0], *[enrol(four, f"{height}/{index}") for index in range(2)]),
        )
    (found,) = await asyncio.wait_for(reading, 10)
    assert (found.cursor.height, found.cursor.index) == (3, 1)


async def test_a_subscription_that_waits_can_be_ended(four: ChainHarness) -> None:
    service = service_of(HostedNode(four))
    reading = asyncio.create_task(collect(service.subscribe(Cursor(0, 100), None, None), 1))
    await asyncio.sleep(0.01)
    reading.cancel()
    with pytest.raises(asyncio.CancelledError):
        await reading


# --- status ---------------------------------------------------------------------------------------------------------


async def test_the_status_is_json_and_reads_no_disk(
    four: ChainHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = HostedNode(four)
    service = service_of(node)
    commit(node, four.transaction(four.wallets[0], enrol(four, "d")))

    def forbidden(*given: object, **more: object) -> None:
        raise AssertionError("the event loop reads the disk")

    for kv in (node.executor.store._store, service._custody.vault._store):  # type: ignore[attr-defined]
        monkeypatch.setattr(type(kv), "get", forbidden)
        monkeypatch.setattr(type(kv), "iterate", forbidden)
    status = service.status()
    again = json.loads(json.dumps(status))
    assert again == status
    assert status["height"] == 1
    assert status["certified_height"] == 0
    assert status["chain_id"] == four.chain_id.hex()
    assert len(status["validators"]) == 4
    assert all(one["connected"] for one in status["validators"])
    assert {(one["height"], "away_s" in one) for one in status["validators"]} == {(1, False), (0, False)}
    assert status["custodian"] == {"enabled": False}


async def test_an_observer_is_healthy_with_one_connected_validator(four: ChainHarness) -> None:
    """Most validators do not know its key, and hang up."""
    node = HostedNode(four)
    service = service_of(node)
    status = service._status
    observer = replace(status.node, role="observer", key=bytes(32))
    service._status = replace(status, node=observer)
    node.outlet.peers = frozenset(sorted(node.outlet.peers)[:1])
    assert service.healthy() == (True, "")
    node.outlet.peers = frozenset()
    healthy, reason = service.healthy()
    assert not healthy
    assert reason.endswith(": 0 of 4 validators reachable, 1 are needed")


async def test_an_unhealthy_node_reports_the_reason(four: ChainHarness) -> None:
    node = HostedNode(four)
    service = service_of(node)
    assert service.healthy() == (True, "")
    peers = node.outlet.peers
    node.outlet.peers = frozenset(sorted(peers)[:1])
    healthy, reason = service.healthy()
    assert not healthy
    absent = [f"node {key.hex()[:12]}…" for key in node.executor.context.validators.keys if key in peers]
    assert reason == f"waiting for {absent[1]} and {absent[2]}: 2 of 4 validators reachable, 3 are needed"
    node.outlet.peers = peers
    commit(node)
    node.clock.wall_ms = node.executor.store.tip.time_ms + STALE_TIP_MS
    assert service.healthy()[0]
    node.clock.wall_ms += 1
    healthy, reason = service.healthy()
    assert not healthy
    assert reason == STALE
    sections: Any = service._status.sections
    agreeing, note = sections["clock"], "this clock is 600 s ahead of 2 of 4 validators"
    sections["clock"] = lambda: {"confirmed_age_ms": 0, "note": note}
    assert note in service.healthy()[1]
    sections["clock"] = agreeing
    mesh = service._status.mesh
    said = "shared=2:aa notes=1:bb"
    for others, differ in (
        (said, ""),
        ("shared=3:cc notes=1:bb", ""),
        ("shared=2:cc notes=1:bb", "shared=2"),
    ):
        mesh.about, mesh.others = said, others
        assert service.healthy()[1].partition("code for ")[2].partition(":")[0] == differ


# --- envelopes ------------------------------------------------------------------------------------------------------


async def test_stored_envelopes_are_returned_unchanged(four: ChainHarness) -> None:
    service = service_of(HostedNode(four))
    envelope = build(1, 1).record.envelope
    (digest,) = await service.put_envelopes([envelope])
    assert digest == envelope_digest(envelope)
    assert await service.get_envelope(digest) == envelope
    assert service.status()["vault"] == {"envelopes": 1, "bytes": len(envelope)}
    with pytest.raises(Refused):
        await service.put_envelopes([envelope, b"no envelope"])
    with pytest.raises(Refused):
        await service.put_envelopes([b""])
    assert service.status()["vault"]["envelopes"] == 1
