"""What is new for a subscriber, looked at through their own eyes.

An event of the ledger says that there is something, and nobody may hear of it who could not read it. So it is opened as
a request of the subscriber would open it, decided and logged alike; what does not open is no news.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

from consilium.formats.fhir.values import parts, text
from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.consent.accounting import FRESH_S, Accountings
from consilium.gateway.consent.consents import Consents
from consilium.gateway.consent.drafts import PREFIX
from consilium.gateway.core.requester import Asker
from consilium.gateway.search.index import index_of
from consilium.gateway.search.matching import places
from consilium.gateway.search.query import Query
from consilium.gateway.subscriptions import topics
from consilium.gateway.subscriptions.ledger import Foresight
from consilium.ledger.errors import Refused

LOOKS_MAX: Final = 2
"""A chart that was being read when a record came in lacks it; the next look has it."""

News = tuple[Entry, bytes]
"""A resource, and what it is on the ledger."""


class OpenedCharts(Charts, Protocol):
    """The charts that are open, as `keeping` has them."""

    def note_news(self, patient: bytes) -> None:
        """There is more in a patient's chart than was read."""
        ...

    def is_behind(self, asker: Asker, patient: bytes) -> bool:
        """Whether there may be records that are not in the open chart."""
        ...


class Source(Protocol):
    """Where the news of a topic comes from."""

    async def news(self, asker: Asker, patient: bytes, about: bytes) -> Sequence[News]:
        """What is new. Raises Refused where that cannot be known at the moment; a denial is no news."""
        ...

    async def may_be(self, asker: Asker, patient: bytes, about: bytes) -> bool:
        """Whether something may be news, without asking the ledger. Raises as `news`."""
        ...

    async def stands(self, asker: Asker, patient: bytes, about: bytes) -> bool:
        """Whether the asker may still know of what was news. Raises as `news`."""
        ...

    async def chart(self, asker: Asker, patient: bytes) -> OpenChart:
        """What it is in, to be sent along. Raises Refused `gateway.denied`."""
        ...


class Records:
    """Implements `Source` for records of any kind."""

    def __init__(self, charts: OpenedCharts, ledger: Foresight) -> None:
        self._charts = charts
        self._ledger = ledger

    async def news(self, asker: Asker, patient: bytes, about: bytes) -> Sequence[News]:
        """See `Source`."""
        _, entries = await self._new(asker, patient, about)
        return [(one, one.record) for one in entries]

    async def _new(self, asker: Asker, patient: bytes, bundle: bytes) -> tuple[OpenChart | None, list[Entry]]:
        """The chart, and those of a bundle's records that are in it."""
        wanted = await self._readable(asker, patient, bundle)
        if not wanted:
            return None, []
        found: list[Entry] = []
        for _ in range(LOOKS_MAX):
            self._charts.note_news(patient)
            chart = await self._charts.open(asker, patient)
            found = [one for one in chart if one.record in wanted]
            if len(found) == len(wanted):
                return chart, found
        if self._charts.is_behind(asker, patient):
            raise Refused("gateway.unreachable", "the network has not decided on all records")
        return chart, found

    async def _readable(self, asker: Asker, patient: bytes, bundle: bytes) -> set[bytes]:
        return await self._ledger.readable(asker, await self._ledger.records_in(patient, bundle))

    async def may_be(self, asker: Asker, patient: bytes, about: bytes) -> bool:
        """See `Source`."""
        return bool(await self._readable(asker, patient, about))

    async def stands(self, asker: Asker, patient: bytes, about: bytes) -> bool:
        """See `Source`."""
        return bool(await self._ledger.readable(asker, [about]))

    async def chart(self, asker: Asker, patient: bytes) -> OpenChart:
        """See `Source`."""
        return await self._charts.open(asker, patient)


class Results(Records):
    """Results for orders that the subscriber's institution recorded: by reference, or by the order's number, which
    reports often have as their own."""

    async def news(self, asker: Asker, patient: bytes, about: bytes) -> Sequence[News]:
        """See `Source`."""
        chart, entries = await self._new(asker, patient, about)
        if chart is None:
            return []
        session = asker.session
        institution = (await session.identity_of(session.identity)).sponsor or session.identity
        orders = [one for one in chart.of_types(["ServiceRequest"]) if one.author == institution]
        places = {f"{one.type}/{one.id}" for one in orders}
        numbers = {name for one in orders for name in _numbers(one.resource)}
        numbers |= {("", value) for _, value in numbers}  # HL7 v2 says of a number alone which order it is
        return [
            (one, one.record)
            for one in entries
            if one.type in topics.RESULT.types and _is_for(one.resource, places, numbers)
        ]


def _is_for(result: Mapping[str, Any], orders: set[str], numbers: set[tuple[str, str]]) -> bool:
    based_on = parts(result.get("basedOn"))
    return any(text(one.get("reference")) in orders for one in based_on) or any(
        numbers & _numbers(one) for one in (result, *based_on)
    )


def _numbers(named: Mapping[str, Any]) -> set[tuple[str, str]]:
    """System and value of the identifiers of a resource or a reference."""
    found = {(text(one.get("system")), text(one.get("value"))) for one in parts(named.get("identifier"))}
    return {(system, value) for system, value in found if value}


class Accesses:
    """Implements `Source` for who asked for a patient's records."""

    def __init__(self, accountings: Accountings, ledger: Foresight) -> None:
        self._accountings = accountings
        self._ledger = ledger

    async def news(self, asker: Asker, patient: bytes, about: bytes) -> Sequence[News]:
        """See `Source`. Looking is a line of the accounting itself, so one look serves what happened before it."""
        if not await self._ledger.may_see_accounting(asker, patient):
            return []
        for within_s in (FRESH_S, 0.0):
            found = await self._accountings.ask(asker, patient, within_s)
            new = [one for one in found.chart if found.lines[one.id].transaction == about]
            if new:
                return [(one, about) for one in new]
        return []

    async def may_be(self, asker: Asker, patient: bytes, about: bytes) -> bool:
        """See `Source`."""
        return await self._ledger.may_see_accounting(asker, patient)

    async def stands(self, asker: Asker, patient: bytes, about: bytes) -> bool:
        """See `Source`."""
        return await self._ledger.may_see_accounting(asker, patient)

    async def chart(self, asker: Asker, patient: bytes) -> OpenChart:
        """See `Source`."""
        return await self._accountings.open(asker, patient)


class Proposals:
    """Implements `Source` for consents that wait for a signature."""

    def __init__(self, consents: Consents) -> None:
        self._consents = consents

    async def news(self, asker: Asker, patient: bytes, about: bytes) -> Sequence[News]:
        """See `Source`."""
        found = (await self.chart(asker, patient)).find("Consent", PREFIX + about.hex())
        return [] if found is None else [(found, about)]

    async def may_be(self, asker: Asker, patient: bytes, about: bytes) -> bool:
        """See `Source`."""
        return asker.patient in (None, patient)

    async def stands(self, asker: Asker, patient: bytes, about: bytes) -> bool:
        """See `Source`."""
        return asker.patient in (None, patient)

    async def chart(self, asker: Asker, patient: bytes) -> OpenChart:
        """See `Source`."""
        return await self._consents.open(asker, patient)


async def meeting(chart: OpenChart, queries: Sequence[Query], among: Sequence[News]) -> list[News]:
    """Those of the news that meet one of a subscription's filters."""
    if not queries or not among:
        return list(among)

    def found() -> set[tuple[str, str]]:
        meant: set[tuple[str, str]] = set()
        for query in queries:
            index = index_of(chart, query.type)
            meant.update((query.type, index.entries[one].id) for one in places(chart, index, query.criteria))
        return meant

    meant = await asyncio.to_thread(found)
    return [one for one in among if (one[0].type, one[0].id) in meant]
