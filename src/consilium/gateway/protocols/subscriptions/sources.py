"""The event source of each subscription topic, which finds the new resources that a subscriber may read.

Resources are opened as if the subscriber had requested them, with the same access decision and log entry. Denied
resources produce no notification.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final, Protocol

from consilium.formats.fhir.orders import belongs_to_order, order_links, order_numbers_of
from consilium.gateway.protocols.consent.accounting import FRESH_S, AccountingCache
from consilium.gateway.protocols.consent.consents import Consents
from consilium.gateway.protocols.consent.drafts import PREFIX
from consilium.gateway.protocols.search.index import index_of
from consilium.gateway.protocols.search.matching import selected_positions
from consilium.gateway.protocols.search.query import Query
from consilium.gateway.protocols.subscriptions import topics
from consilium.gateway.protocols.subscriptions.models import REMOVED
from consilium.gateway.protocols.subscriptions.topics import RECHECK
from consilium.gateway.shared.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.shared.charts.merged import open_other_accounts
from consilium.gateway.shared.charts.prediction import AccessPredictor
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import (
    covers_patient,
)
from consilium.ledger.errors import Refused

READS_MAX: Final = 2
"""A chart that was being read when a record arrived may lack it, so a second read is allowed."""
DENIED: Final = frozenset({"accounting.denied", "gateway.denied", "gateway.ended"})

News = tuple[Entry, bytes]
"""A resource and its id on the ledger."""


class OpenedCharts(Charts, Protocol):
    """The chart cache, with the methods needed to refresh a chart."""

    def mark_outdated(self, patient: bytes) -> None:
        """Mark a patient's cached charts as outdated."""
        ...

    def is_behind(self, requester: FhirRequester, patient: bytes) -> bool:
        """Return whether the cached chart may lack new records."""
        ...


class Source(Protocol):
    """The event source of one topic."""

    async def news(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> Sequence[News]:
        """Return an event's new resources, without denied ones. Raises Refused if access cannot be determined now."""
        ...

    async def may_be(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether the requester might be allowed to see an event, without making a logged access request.

        Raises Refused if access cannot be determined now.
        """
        ...

    async def stands(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether the requester may still see an earlier event. Raises the same errors as `news`."""
        ...

    async def chart(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Return the chart that holds the events' resources. Raises Refused `gateway.denied`."""
        ...


class Records:
    """The event source for new records of any type."""

    def __init__(self, charts: OpenedCharts, ledger: AccessPredictor) -> None:
        self._charts = charts
        self._ledger = ledger

    async def news(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> Sequence[News]:
        """Return the readable records of a new bundle."""
        _, entries = await self._bundle_entries(requester, patient, ledger_id)
        return [(entry, entry.record) for entry in entries]

    async def _bundle_entries(
        self, requester: FhirRequester, patient: bytes, bundle_id: bytes
    ) -> tuple[OpenChart | None, list[Entry]]:
        """Return the refreshed chart and the bundle's records in it."""
        readable_ids = await self._readable_records(requester, patient, bundle_id)
        if not readable_ids:
            return None, []
        chart = await self._refresh_chart(requester, patient, readable_ids)
        return chart, [entry for entry in chart if entry.record in readable_ids]

    async def _refresh_chart(
        self, requester: FhirRequester, patient: bytes, record_ids: set[bytes]
    ) -> OpenChart:
        """Reopen the chart until it contains those of `record_ids` that the subscriber may read, and return it."""
        for _ in range(READS_MAX):
            self._charts.mark_outdated(patient)
            chart = await self._charts.open(requester, patient)
            older_versions = (entry for versions in chart.older.values() for entry in versions)
            if record_ids <= {entry.record for entry in (*chart, *older_versions)}:
                return chart
        if self._charts.is_behind(requester, patient):
            raise Refused("gateway.unreachable", "access decisions are still missing for some records")
        return chart

    async def _readable_records(
        self, requester: FhirRequester, patient: bytes, bundle_id: bytes
    ) -> set[bytes]:
        if bundle_id == RECHECK:
            return set()
        return await self._ledger.readable(requester, await self._ledger.records_in(patient, bundle_id))

    async def has_changes(self, patient: bytes, notified_ids_by_reference: Mapping[str, bytes]) -> bool:
        """Return whether any version that a subscriber has received is no longer current."""
        return bool(await self._ledger.successors(patient, notified_ids_by_reference.values()))

    async def changes(
        self, requester: FhirRequester, patient: bytes, notified_ids_by_reference: Mapping[str, bytes]
    ) -> dict[str, bytes]:
        """Map each resource that has changed since the subscriber was notified to its new version's ledger id, or to
        REMOVED.

        A resource whose new version the subscriber may not read looks the same as a deleted one. A resource that has
        changed again meanwhile is left to that change's event.
        """
        successors = await self._ledger.successors(patient, notified_ids_by_reference.values())
        focus_by_record: dict[bytes, str] = {}
        if readable_records := await self._ledger.readable(
            requester, list(filter(None, successors.values()))
        ):
            try:
                chart = await self._refresh_chart(requester, patient, readable_records)
            except Refused as refusal:
                if refusal.code not in DENIED:
                    raise
            else:
                focus_by_record = {entry.record: f"{entry.type}/{entry.id}" for entry in chart}
                outdated_ids = {
                    version.record
                    for (resource_type, resource_id), versions in chart.older.items()
                    if chart.find(resource_type, resource_id) is not None
                    for version in versions
                }
                successors = {
                    record_id: successor
                    for record_id, successor in successors.items()
                    if successor not in outdated_ids
                }
        removals = {
            focus: REMOVED
            for focus, record_id in notified_ids_by_reference.items()
            if record_id in successors
        }
        records_by_focus = {
            focus_by_record[successor]: successor
            for successor in successors.values()
            if successor is not None and successor in focus_by_record
        }
        return removals | {
            focus: record_id
            for focus, record_id in records_by_focus.items()
            if notified_ids_by_reference.get(focus) != record_id
        }

    async def may_be(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether any record of the bundle is readable."""
        return bool(await self._readable_records(requester, patient, ledger_id))

    async def stands(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether the record is still readable. A removal notice is always readable."""
        return ledger_id == REMOVED or bool(await self._ledger.readable(requester, [ledger_id]))

    async def chart(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Open the patient's chart."""
        return await self._charts.open(requester, patient)


class Results(Records):
    """The event source for results of the subscriber's institution's orders, matched by reference or order number."""

    def __init__(self, charts: OpenedCharts, ledger: AccessPredictor, gate: Gate) -> None:
        super().__init__(charts, ledger)
        self._gate = gate

    async def news(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> Sequence[News]:
        """Return the bundle's readable results that belong to the institution's orders, in any of her accounts.

        If an outage may hide an order, return every result that names one. Waiting would hold up other patients.
        """
        chart, entries = await self._bundle_entries(requester, patient, ledger_id)
        results = [entry for entry in entries if entry.type in topics.RESULT.types]
        if chart is None or not results:
            return []
        session = requester.session
        institution = (await session.identity_of(session.identity)).sponsor or session.identity
        account_charts = [chart]

        async def open_account(reader: FhirRequester, account: bytes) -> None:
            account_charts.append(await self._charts.open(reader, account))

        if await self._gate.is_blocked_elsewhere(requester, patient):
            raise Refused("gateway.denied")
        unreachable_accounts = await open_other_accounts(self._gate, requester, patient, open_account)
        may_lack_orders = bool(unreachable_accounts) or any(
            account_chart.is_incomplete and not account_chart.has_lost_records
            for account_chart in account_charts
        )
        orders = [
            order
            for account_chart in account_charts
            for order in account_chart.of_types(["ServiceRequest"])
            if order.author == institution
        ]
        order_references = {f"{order.type}/{order.id}" for order in orders}
        order_numbers = {number for order in orders for number in order_numbers_of(order.resource)}
        return [
            (entry, entry.record)
            for entry in results
            if belongs_to_order(entry.resource, order_references, order_numbers)
            or (may_lack_orders and order_links(entry.resource))
        ]


class AccessLogSource:
    """The event source for new entries in a patient's access log."""

    def __init__(self, accountings: AccountingCache, ledger: AccessPredictor) -> None:
        self._accountings = accountings
        self._ledger = ledger

    async def news(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> Sequence[News]:
        """Return a transaction's log entries. The cache is tried first, because each consultation is itself logged."""
        if not await self._ledger.may_see_accounting(requester, patient):
            return []
        for max_age_s in (FRESH_S, 0.0):
            access_log = await self._accountings.get_accounting(requester, patient, max_age_s)
            new_entries = [
                entry for entry in access_log.chart if access_log.lines[entry.id].transaction == ledger_id
            ]
            if new_entries:
                return [(entry, ledger_id) for entry in new_entries]
        return []

    async def may_be(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether the requester may read the patient's access log."""
        return await self._ledger.may_see_accounting(requester, patient)

    async def stands(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether the requester may still read the patient's access log."""
        return await self._ledger.may_see_accounting(requester, patient)

    async def chart(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Return the patient's AuditEvents as a chart."""
        return await self._accountings.open(requester, patient)


class Proposals:
    """The event source for consents that await a signature."""

    def __init__(self, consents: Consents) -> None:
        self._consents = consents

    async def news(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> Sequence[News]:
        """Return the proposed Consent, if it still exists."""
        consent = (await self.chart(requester, patient)).find("Consent", PREFIX + ledger_id.hex())
        return [] if consent is None else [(consent, ledger_id)]

    async def may_be(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether the requester's token covers the patient."""
        return covers_patient(requester, patient)

    async def stands(self, requester: FhirRequester, patient: bytes, ledger_id: bytes) -> bool:
        """Return whether the requester's token still covers the patient."""
        return covers_patient(requester, patient)

    async def chart(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Return the patient's Consents as a chart."""
        return await self._consents.open(requester, patient)


async def filter_matching(
    chart: OpenChart, queries: Sequence[Query], new_resources: Sequence[News]
) -> list[News]:
    """Return the resources that match any of a subscription's filters."""
    if not queries or not new_resources:
        return list(new_resources)

    def find_matches() -> set[tuple[str, str]]:
        matched_keys: set[tuple[str, str]] = set()
        for query in queries:
            index = index_of(chart, query.type)
            matched_keys.update(
                (query.type, index.entries[position].id)
                for position in selected_positions(chart, index, query.criteria)
            )
        return matched_keys

    matching_keys = await asyncio.to_thread(find_matches)
    return [
        new_resource
        for new_resource in new_resources
        if (new_resource[0].type, new_resource[0].id) in matching_keys
    ]
