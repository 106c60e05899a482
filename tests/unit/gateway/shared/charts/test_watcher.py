"""Charts are closed by events, by their silence, and where no quorum says that none is missing."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any

import pytest

from consilium.client.rpc import Cursor
from consilium.contracts.access import consent, delegation, lost_keys
from consilium.contracts.erasure import erasure_types
from consilium.contracts.kernel import settings
from consilium.contracts.people import credentials, teams
from consilium.contracts.records import records
from consilium.contracts.writing import writing
from consilium.gateway.shared.charts import watcher
from consilium.gateway.shared.charts.watcher import RevocationWatcher
from consilium.ledger.errors import Refused

PATIENT, CLINIC = b"P" * 16, b"C" * 16


class Event:
    def __init__(self, kind: str) -> None:
        self.event = self
        self.cursor = Cursor(8, 0)
        self.kind, self.subjects = kind, (PATIENT, CLINIC)


class Node:
    """What `Watch` asks of a node: `events` are given to the next subscriber, None loses the connection."""

    def __init__(self) -> None:
        self.events: asyncio.Queue[Event | None] = asyncio.Queue()
        self.after: list[Cursor] = []
        self.has_quorum = True
        self.new_records: asyncio.Queue[Event] = asyncio.Queue()
        self.certified = asyncio.Event()

    async def certified_height(self, at_least: int = 0) -> int:
        if at_least > 7:
            await self.certified.wait()
        return max(7, at_least)

    async def status(self) -> dict[str, Any]:
        return {"height": 7, "validators": []}

    async def subscribe(
        self, after: Cursor, kinds: Sequence[str], subject: None = None, *, give_up_s: float = 60
    ) -> AsyncIterator[Event]:
        while consent.REVOKED.name not in kinds:
            if (certified_event := await self.new_records.get()).kind in kinds:
                yield certified_event
        self.after.append(after)
        while (event := await self.events.get()) is not None:
            assert event.kind in kinds
            yield event
        raise Refused("rpc.unreachable", "gone")


class Charts:
    """Notes what it is told."""

    def __init__(self) -> None:
        self.is_receiving_events = True
        self.has_others = True
        self.told: asyncio.Queue[tuple[str, object]] = asyncio.Queue()

    def __getattr__(self, name: str) -> Any:
        return lambda *given, **_: self.told.put_nowait((name, *given))


@pytest.fixture
async def watched(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Node, Charts]]:
    monkeypatch.setattr(watcher, "LOST_S", 0.01)
    monkeypatch.setattr(watcher, "SYNC_CHECK_INTERVAL_S", 0.01)
    monkeypatch.setattr(watcher, "CONFIRMED_S", 0.1)
    node, charts = Node(), Charts()
    watch = RevocationWatcher(node, bytes(32), charts)  # type: ignore[arg-type]

    async def has_every_block() -> bool:
        return node.has_quorum

    monkeypatch.setattr(watch, "_has_every_block", has_every_block)
    running = asyncio.create_task(watch.run())
    await asyncio.wait_for(watch.ready.wait(), 10)
    while not charts.told.empty():
        charts.told.get_nowait()
    yield node, charts
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def heard(charts: Charts) -> tuple[str, object]:
    return await asyncio.wait_for(charts.told.get(), 10)


async def test_each_event_evicts_or_outdates_the_affected_charts(watched: tuple[Node, Charts]) -> None:
    node, charts = watched
    assert node.after == [Cursor(8, -1)]
    for kind, told in (
        (consent.REVOKED, ("close_of", PATIENT)),
        (teams.JOINED, ("close_of", PATIENT)),
        (records.COMPLETED, ("mark_outdated", PATIENT)),
        *(
            (widening_kind, ("mark_outdated", PATIENT))
            for widening_kind in (delegation.PASSED_ON, lost_keys.REVIEWED, credentials.ISSUED)
        ),
        (settings.CHANGED, ("close_all",)),
    ):
        node.events.put_nowait(Event(kind.name))
        assert await heard(charts) == told


@pytest.mark.parametrize("kind", [records.COMPLETED.name, writing.HIDDEN_BY.name, erasure_types.CARRIED.name])
async def test_a_cached_chart_is_marked_stale_again_once_a_change_to_its_records_is_certified(
    watched: tuple[Node, Charts], kind: str
) -> None:
    node, charts = watched
    node.new_records.put_nowait(Event(kind))
    node.events.put_nowait(Event(consent.REVOKED.name))
    assert await heard(charts) == ("close_of", PATIENT)
    assert charts.told.empty()
    node.certified.set()
    assert await heard(charts) == ("mark_outdated", PATIENT)


async def test_losing_the_event_stream_evicts_external_records(watched: tuple[Node, Charts]) -> None:
    node, charts = watched
    node.events.put_nowait(None)
    assert await heard(charts) == ("close_others",)
    async with asyncio.timeout(10):
        while not charts.is_receiving_events:  # noqa: ASYNC110 - it connects again by itself
            await asyncio.sleep(0.01)
    assert len(node.after) == 2


async def test_losing_the_quorums_confirmation_evicts_external_records(watched: tuple[Node, Charts]) -> None:
    node, charts = watched
    node.has_quorum = False
    assert await heard(charts) == ("close_others",)
    assert not charts.is_receiving_events
    node.has_quorum = True
    async with asyncio.timeout(10):
        while not charts.is_receiving_events:  # noqa: ASYNC110 - it asks again by itself
            await asyncio.sleep(0.01)
