"""Subscriptions over charts in memory, with a ledger and a hook that a test moves by hand.

async with desk(database) as one:
    made = await one.subscribe(topics.RECORD, content="id-only")
    await one.happens(one.record(3))
    assert (await one.hook.next())["type"] == "event-notification"
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import cache
from types import SimpleNamespace
from typing import Any

from aiohttp import web

from consilium.client.rpc import Cursor
from consilium.client.rpc.results import EventAt
from consilium.contracts.records import records
from consilium.gateway.protocols.consent.drafts import Drafts
from consilium.gateway.protocols.subscriptions import requests, sender, topics, wiring
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.core.subscribers import Subscriber
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.runtime.jobs import JobRunner
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.gateway.endpoints import (
    CLINIC,
    PATIENT,
    RECORDED_MS,
    FakeAskers,
    FakeCharts,
    FhirEndpoint,
    chart_of,
    served,
)

END_S = 60.0
"""On a cluster, a notification may have to wait for a killed gateway's lease to expire."""


@cache
def _chart() -> OpenChart:
    return chart_of(generate_bundle(7, 60))


class FakeLedger:
    """Implements `Foresight`: bundles by their ids, and what may not be read."""

    def __init__(self) -> None:
        self.bundles: dict[bytes, list[bytes]] = {}
        self.closed: set[bytes] = set()
        self.is_away = False
        self.revised: set[bytes] = set()
        self.current: dict[bytes, bytes | None] = {}

    async def records_in(self, patient: bytes, bundle: bytes) -> Sequence[bytes]:
        if self.is_away:
            raise Refused("rpc.unreachable")
        return self.bundles[bundle]

    async def successors(self, patient: bytes, known: Any) -> dict[bytes, bytes | None]:
        return {one: self.current[one] for one in known if one in self.current}

    async def revisions(self, patient: bytes, record_ids: Any) -> set[bytes]:
        return self.revised & set(record_ids)

    async def readable(self, asker: FhirRequester, wanted: Sequence[bytes]) -> set[bytes]:
        return {*wanted} - self.closed

    async def may_see_accounting(self, asker: FhirRequester, patient: bytes) -> bool:
        return False


class FakeRpc:
    """The node's events: `say` adds one, `cut` ends the stream."""

    def __init__(self) -> None:
        self.events: list[EventAt] = []
        self.asked: list[Cursor] = []
        self.more = asyncio.Condition()
        self.certifying = asyncio.Event()
        self.certifying.set()

    async def status(self) -> dict[str, Any]:
        return {"height": 10 + len(self.events)}

    async def certified_height(self, at_least: int) -> int:
        await self.certifying.wait()
        return at_least

    async def say(self, event: Event) -> None:
        async with self.more:
            self.events.append(EventAt(Cursor(11 + len(self.events), 0), event))
            self.more.notify_all()

    async def subscribe(self, after: Cursor, kinds: Sequence[str], subject: None) -> AsyncIterator[EventAt]:
        self.asked.append(after)
        place = 0
        while True:
            async with self.more:
                await self.more.wait_for(lambda known=place: len(self.events) > known)
            found, place = self.events[place], place + 1
            if after < found.cursor and found.event.kind in kinds:
                yield found


class NewsCharts(FakeCharts):
    """With what subscriptions ask of open charts."""

    is_late = False

    def mark_outdated(self, patient: bytes) -> None:
        pass

    def is_behind(self, asker: FhirRequester, patient: bytes) -> bool:
        return self.is_late


class Subscribers:
    """Implements `Subscribers`: everybody stands until somebody is `gone`."""

    def __init__(self, askers: FakeAskers) -> None:
        self.askers = askers
        self.gone = False

    async def client_of(self, token: str) -> str:
        return "app"

    async def is_authorised(self, who: Subscriber) -> bool:
        return not self.gone

    async def reauthorise(self, who: Subscriber) -> FhirRequester | None:
        return None if self.gone else self.askers.one


class Hook:
    """A server that is sent notifications: `answers` are the statuses of the next ones, then 200."""

    def __init__(self) -> None:
        self.answers: list[int] = []
        self.got: asyncio.Queue[tuple[int, dict[str, Any], dict[str, str]]] = asyncio.Queue()
        self.location = ""

    async def take(self, request: web.Request) -> web.Response:
        status = self.answers.pop(0) if self.answers else 200
        await self.got.put((status, await request.json(), dict(request.headers)))
        return web.Response(status=status, headers={"Location": self.location} if self.location else None)

    async def next(self, kind: str = "event-notification", status: int = 200) -> dict[str, Any]:
        """The next notification of a kind that was answered so, as its parameters."""
        async with asyncio.timeout(END_S):
            while True:
                answered, body, _ = await self.got.get()
                told = said(body)
                if (answered, told["type"]) == (status, kind):
                    return told | {"bundle": body}


def said(bundle: dict[str, Any]) -> dict[str, Any]:
    """The status of a notification by names; its `events` as number and focus."""
    given = bundle["entry"][0]["resource"]["parameter"]
    found: dict[str, Any] = {"events": []}
    for one in given:
        if one["name"] == "notification-event":
            part = {name["name"]: name for name in one["part"]}
            focus = part.get("focus", {"valueReference": {"reference": ""}})["valueReference"]["reference"]
            found["events"].append((int(part["event-number"]["valueString"]), focus.partition("/fhir/")[2]))
        else:
            found[one["name"]] = next(value for name, value in one.items() if name != "name")
    return found


@asynccontextmanager
async def hook() -> AsyncIterator[tuple[Hook, str]]:
    """A hook on a port of this machine, and its address."""
    taker = Hook()
    app = web.Application()
    app.add_routes([web.post("/hook", taker.take)])
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        yield taker, f"http://127.0.0.1:{runner.addresses[0][1]}/hook"
    finally:
        await runner.cleanup()


class Desk:
    """An endpoint that takes subscriptions. `charts`, `ledger` and `subscribers` may be changed by the test."""

    def __init__(self, database: Any, rpc: FakeRpc, ledger: FakeLedger, taker: Hook, address: str) -> None:
        self.database, self.rpc, self.ledger = database, rpc, ledger
        self.hook, self.address = taker, address
        self.endpoint: FhirEndpoint
        self.subscribers: Subscribers
        self.parts: wiring.Subscriptions

    @property
    def chart(self) -> OpenChart:
        return self.endpoint.chart

    def record(self, number: int) -> Entry:
        """A resource of the chart that is no Patient."""
        return [one for one in self.chart if one.type != "Patient"][number]

    async def subscribe(
        self, topic: topics.Topic = topics.RECORD, content: str = "id-only", status: int = 201, **others: Any
    ) -> dict[str, Any]:
        resource = requests.to_resource(
            requests.SubscriptionSettings(topic.url, self.address, content, **others), "x", "requested", ""
        )
        resource["channel"]["header"] = list(others.get("headers", ()))
        answer, raw = await self.endpoint.ask(
            "POST", "Subscription", {"Content-Type": "application/fhir+json"}, json.dumps(resource)
        )
        assert answer.status == status, raw
        return json.loads(raw)

    async def happens(self, *found: Entry, patient: bytes = PATIENT) -> None:
        """Records have come, in one bundle."""
        bundle = bytes([len(self.ledger.bundles) + 1]) * 16
        self.ledger.bundles[bundle] = [one.record for one in found]
        data = codec.encode(records.Completed(bundle, len(found)))
        await self.rpc.say(Event(records.COMPLETED.name, [patient, CLINIC], bytes(32), 0, RECORDED_MS, data))

    async def until(self, made: dict[str, Any], status: str) -> dict[str, Any]:
        """The subscription, once it has a status."""
        async with asyncio.timeout(END_S):
            while True:
                found = await self.endpoint.get(f"Subscription/{made['id']}")
                if found["status"] == status:
                    return found
                await asyncio.sleep(0.01)


def parts_of(
    database: Any, rpc: Any, askers: FakeAskers, subscribers: Subscribers, charts: Any
) -> wiring.Subscriptions:
    """Subscriptions as `running.serve` makes them."""
    return wiring.Subscriptions(
        database,
        rpc,
        askers,
        subscribers,
        charts,
        SimpleNamespace(),  # type: ignore[arg-type]
        Drafts(database),
        lambda: RECORDED_MS + 1_000,
        base="http://here/fhir",
        networks=[],
        is_tried=True,
    )


def subscriptions_of(database: Any, askers: FakeAskers, charts: FakeCharts) -> list[web.RouteDef]:
    """Their routes, with nobody who hears or sends."""
    return parts_of(database, None, askers, Subscribers(askers), charts).routes


@asynccontextmanager
async def desk(
    database: Any,
    monkeypatch: Any,
    rpc: FakeRpc | None = None,
    ledger: FakeLedger | None = None,
    at: tuple[Hook, str] | None = None,
) -> AsyncIterator[Desk]:
    """See the module. Given what another one had, it goes on after it, as after a `kill`."""
    rpc, ledger = rpc or FakeRpc(), ledger or FakeLedger()
    async with AsyncExitStack() as stack:
        taker, address = at or await stack.enter_async_context(hook())
        one = Desk(database, rpc, ledger, taker, address)
        monkeypatch.setattr(wiring, "LedgerAccessPredictor", lambda _: ledger)
        monkeypatch.setattr(sender, "BACKOFF", sender.BACKOFF._replace(first_s=0.01))

        def parts(askers: FakeAskers, charts: Any) -> Any:
            async def identity_of(_: bytes) -> Any:
                return SimpleNamespace(sponsor=CLINIC)

            askers.one.session.identity_of = identity_of  # type: ignore[method-assign]
            one.subscribers = Subscribers(askers)
            one.parts = parts_of(database, rpc, askers, one.subscribers, charts)
            return one.parts.routes

        charts = NewsCharts([_chart()])
        one.endpoint = await stack.enter_async_context(served(charts, parts))
        running = asyncio.create_task(JobRunner(one.parts.jobs()).run())
        try:
            yield one
            if running.done():
                running.result()
        finally:
            running.cancel()
            with suppress(asyncio.CancelledError):
                await running
            await one.parts.close_websockets()
            await one.parts.close_webhooks()
