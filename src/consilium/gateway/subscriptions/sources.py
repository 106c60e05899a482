"""The event source of each subscription topic, which finds the new resources that a subscriber may read.

Resources are opened as if the subscriber had requested them, with the same access decision and log entry. Denied
resources produce no notification.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

from consilium.formats.fhir.values import parts, text
from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.charts.prediction import AccessPredictor
from consilium.gateway.consent.accounting import FRESH_S, AccountingCache
from consilium.gateway.consent.consents import Consents
from consilium.gateway.consent.drafts import PREFIX
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import (
    covers_patient,
)
from consilium.gateway.search.index import index_of
from consilium.gateway.search.matching import places
from consilium.gateway.search.query import Query
from consilium.gateway.subscriptions import topics
from consilium.gateway.subscriptions.models import REMOVED
from consilium.gateway.subscriptions.topics import RECHECK
from consilium.ledger.errors import Refused

LOOKS_MAX: Final = 2
"""A chart that was being read when a record arrived may lack it, so a second read is allowed."""
DENIED: Final = frozenset({"accounting.denied", "gateway.denied", "gateway.ended"})

News = tuple[Entry, bytes]
"""A resource and its id on the ledger."""


class OpenedCharts(Charts, Protocol):
    """The chart cache, with the methods needed to refresh a chart."""

    def note_news(self, patient: bytes) -> None:
        """Mark a patient's cached charts as outdated."""
        ...

    def is_behind(self, asker: FhirRequester, patient: bytes) -> bool:
        """Return whether the cached chart may lack new records."""
        ...


class Source(Protocol):
    """The event source of one topic."""

    async def news(self, asker: FhirRequester, patient: bytes, about: bytes) -> Sequence[News]:
        """Return an event's new resources, without denied ones. Raises Refused if access cannot be determined now."""
        ...

    async def may_be(self, asker: FhirRequester, patient: bytes, about: bytes) -> bool:
        """Return whether an event may be visible, without a logged access request. Raises the same errors as `news`."""
        ...

    async def stands(self, asker: FhirRequester, patient: bytes, about: bytes) -> bool:
        """Return whether the requester may still see an earlier event. Raises the same errors as `news`."""
        ...

    async def chart(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        """Return the chart that holds the events' resources. Raises Refused `gateway.denied`."""
        ...


class Records:
    """The event source for new records of any type."""

    def __init__(self, charts: OpenedCharts, ledger: AccessPredictor) -> None:
        self._charts = charts
        self._ledger = ledger

    async def news(self, asker: FhirRequester, patient: bytes, about: bytes) -> Sequence[News]:
        """Return the readable records of a new bundle."""
        _, entries = await self._new(asker, patient, about)
        return [(one, one.record) for one in entries]

    async def _new(
        self, asker: FhirRequester, patient: bytes, bundle: bytes
    ) -> tuple[OpenChart | None, list[Entry]]:
        """Return the refreshed chart and the bundle's records in it."""
        wanted = await self._readable(asker, patient, bundle)
        if not wanted:
            return None, []
        chart = await self._refreshed(asker, patient, wanted)
        return chart, [one for one in chart if one.record in wanted]

    async def _refreshed(self, asker: FhirRequester, patient: bytes, wanted: set[bytes]) -> OpenChart:
        """Return the chart with these records, as far as the subscriber may read them."""
        for _ in range(LOOKS_MAX):
            self._charts.note_news(patient)
            chart = await self._charts.open(asker, patient)
            older = (one for versions in chart.older.values() for one in versions)
            if wanted <= {one.record for one in (*chart, *older)}:
                return chart
        if self._charts.is_behind(asker, patient):
            raise Refused("gateway.unreachable", "access decisions are still missing for some records")
        return chart

    async def _readable(self, asker: FhirRequester, patient: bytes, bundle: bytes) -> set[bytes]:
        if bundle == RECHECK:
            return set()
        return await self._ledger.readable(asker, await self._ledger.records_in(patient, bundle))

    async def has_changes(self, patient: bytes, notified: Mapping[str, bytes]) -> bool:
        """Return whether any version that a subscriber has received is no longer current."""
        return bool(await self._ledger.successors(patient, notified.values()))

    async def changes(
        self, asker: FhirRequester, patient: bytes, notified: Mapping[str, bytes]
    ) -> dict[str, bytes]:
        """Map each changed resource among those in `notified` to its new version's ledger id, or to REMOVED.

        A resource whose new version the subscriber may not read looks the same as a deleted one.
        """
        current = await self._ledger.successors(patient, notified.values())
        entries: dict[bytes, str] = {}
        if wanted := await self._ledger.readable(asker, list(filter(None, current.values()))):
            try:
                entries = {
                    one.record: f"{one.type}/{one.id}"
                    for one in await self._refreshed(asker, patient, wanted)
                }
            except Refused as refusal:
                if refusal.code not in DENIED:
                    raise
        found = {focus: REMOVED for focus, record in notified.items() if record in current}
        versions = {entries[one]: one for one in current.values() if one is not None and one in entries}
        return found | {focus: record for focus, record in versions.items() if notified.get(focus) != record}

    async def may_be(self, asker: FhirRequester, patient: bytes, about: bytes) -> bool:
        """Return whether any record of the bundle is readable."""
        return bool(await self._readable(asker, patient, about))

    async def stands(self, asker: FhirRequester, patient: bytes, about: bytes) -> bool:
        """Return whether the record is still readable. The notice of a removal always is."""
        return about == REMOVED or bool(await self._ledger.readable(asker, [about]))

    async def chart(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        """Open the patient's chart."""
        return await self._charts.open(asker, patient)


class Results(Records):
    """The event source for results of the subscriber's institution's orders, matched by reference or order number."""

    async def news(self, asker: FhirRequester, patient: bytes, about: bytes) -> Sequence[News]:
        """Return the bundle's readable results that belong to the institution's orders."""
        chart, entries = await self._new(asker, patient, about)
        if chart is None:
            return []
        session = asker.session
        institution = (await session.identity_of(session.identity)).sponsor or session.identity
        orders = [one for one in chart.of_types(["ServiceRequest"]) if one.author == institution]
        places = {f"{one.type}/{one.id}" for one in orders}
        numbers = {name for one in orders for name in _numbers(one.resource)}
        numbers |= {("", value) for _, value in numbers}  # HL7 v2 identifies an order by its number alone.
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
    """Return the system and value of each identifier of a resource or reference."""
    found = {(text(one.get("system")), text(one.get("value"))) for one in parts(named.get("identifier"))}
    return {(system, value) for system, value in found if value}


class AccessLogSource:
    """The event source for new entries in a patient's access log."""

    def __init__(self, accountings: AccountingCache, ledger: AccessPredictor) -> None:
        self._accountings = accountings
        self._ledger = ledger

    async def news(self, asker: FhirRequester, patient: bytes, about: bytes) -> Sequence[News]:
        """Return a transaction's log entries. The cache is tried first, because each consultation is itself logged."""
        if not await self._ledger.may_see_accounting(asker, patient):
            return []
        for within_s in (FRESH_S, 0.0):
            found = await self._accountings.ask(asker, patient, within_s)
            new = [one for one in found.chart if found.lines[one.id].transaction == about]
            if new:
                return [(one, about) for one in new]
        return []

    async def may_be(self, asker: FhirRequester, patient: bytes, about: bytes) -> bool:
        """Return whether the requester may read the patient's access log."""
        return await self._ledger.may_see_accounting(asker, patient)

    async def stands(self, asker: FhirRequester, patient: bytes, about: bytes) -> bool:
        """Return whether the requester may still read the patient's access log."""
        return await self._ledger.may_see_accounting(asker, patient)

    async def chart(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        """Return the patient's AuditEvents as a chart."""
        return await self._accountings.open(asker, patient)


class Proposals:
    """The event source for consents that await a signature."""

    def __init__(self, consents: Consents) -> None:
        self._consents = consents

    async def news(self, asker: FhirRequester, patient: bytes, about: bytes) -> Sequence[News]:
        """Return the proposed Consent, if it still exists."""
        found = (await self.chart(asker, patient)).find("Consent", PREFIX + about.hex())
        return [] if found is None else [(found, about)]

    async def may_be(self, asker: FhirRequester, patient: bytes, about: bytes) -> bool:
        """Return whether the requester's token covers the patient."""
        return covers_patient(asker, patient)

    async def stands(self, asker: FhirRequester, patient: bytes, about: bytes) -> bool:
        """Return whether the requester's token still covers the patient."""
        return covers_patient(asker, patient)

    async def chart(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        """Return the patient's Consents as a chart."""
        return await self._consents.open(asker, patient)


async def filter_matching(chart: OpenChart, queries: Sequence[Query], among: Sequence[News]) -> list[News]:
    """Return the resources that match any of a subscription's filters."""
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
