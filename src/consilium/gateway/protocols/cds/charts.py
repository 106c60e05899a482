"""Open a chart for the decision support rules, with only the records that the authorization gate releases to the
requester.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from consilium.client.linking.blocks import Extent
from consilium.client.linking.person import accounts_of, describe_unreached
from consilium.client.operations.charts.scope import scope_of
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.contracts.kernel.classes import GENERAL
from consilium.database import queued_patients, terminology
from consilium.formats import dates
from consilium.formats.decision_support import RESOURCE_TYPES, Card, Chart, ChartRecord, Rules, checks
from consilium.formats.fhir import values
from consilium.formats.fhir.patient_details import is_deceased
from consilium.formats.terminology import Tables
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.shared.charts.assembly import ORIGIN
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.charts.links import LINK_TYPE, active_links
from consilium.gateway.shared.charts.merged import for_whole_person, other_accounts
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.partial_results import outage_notice
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure, declare
from consilium.gateway.shared.gate.token_limits import (
    covers_patient,
    may_read,
    may_read_all,
    may_read_general,
)
from consilium.ledger.errors import Refused

OPEN_TIMEOUT_S: Final = 15.0
"""The timeout for opening a chart. After it, a CDS card says that the chart was not checked, and the chart continues to
load for the next call.
"""
IDENTIFIERS_MAX: Final = 16
_CACHE_KEY: Final = "decision support"
_UNNAMED_ACCOUNT: Final = "The same person has a linked account, which was not checked."


@dataclass(frozen=True, slots=True)
class ReadableChart:
    """The part of a patient's chart that the decision support rules may evaluate.

    `gaps` describe the missing parts, and `general` has the ids of the records that are known not to be sensitive.
    `linked` lists the accounts to which the chart is linked. `has_all_sensitive` says whether the reader may read every
    sensitive category, whether or not it has records. `has_linked_death` says whether a linked account records a death.
    """

    chart: Chart
    gaps: Sequence[str]
    entries: Mapping[ChartRecord, Entry]
    general: frozenset[bytes]
    linked: Sequence[bytes] = ()
    has_all_sensitive: bool = False
    has_linked_death: bool = False
    sensitive_gap: str = ""
    """The one of `gaps` that arises only because the reader's roles exclude sensitive categories."""
    has_general_consent: bool = False
    """Whether each account's consents cover its general records, apart from any that the patient has withheld."""
    is_excerpt: bool = False
    has_orders: bool = True
    """Whether the chart may lack the types that the requester did not name."""
    merged_only: frozenset[bytes] = frozenset()
    """The accounts that only a staff merge connects. Nothing that is stored for the patient may derive from them."""

    @property
    def general_gaps(self) -> list[str]:
        """The gaps that keep the general records from deciding about ordinary care."""
        return [gap for gap in self.limits if gap != self.sensitive_gap]

    @property
    def limits(self) -> list[str]:
        """The gaps that do not reveal whether the patient has withheld a record."""
        return [
            gap
            for gap in self.gaps
            if not (self.has_general_consent and gap.endswith(checks.OWN_RECORDS_ONLY))
        ]

    @property
    def is_deceased(self) -> bool:
        """Whether an institution has recorded the patient's death in this chart or in a linked one."""
        return self.has_linked_death or any(
            record.is_confirmed and is_deceased(record.resource) for record in self.chart.of_types("Patient")
        )

    def declare(self, cards: Sequence[Card]) -> None:
        """Report the records on which the CDS cards are based to the authorization gate and to the audit log."""
        self.declare_records([record for card in cards for record in card.records])

    def declare_records(self, records: Sequence[ChartRecord]) -> None:
        """Report the records that a response reveals to the authorization gate and to the audit log."""
        sources = self.entries_of(records)
        for source in sources:
            declare(source.type, source.patient, source.record, source)
        request_facts.report(records=[source.record for source in sources if source.record])

    def entries_of(self, records: Sequence[ChartRecord]) -> list[Entry]:
        """Return the chart entries of some records. A record that the caller has sent has none."""
        return [self.entries[record] for record in records if record in self.entries]

    def is_sensitive(self, card: Card) -> bool:
        """Return whether a card may derive from a sensitive record."""
        return card.kind == "gene" or any(
            record not in self.entries or self.entries[record].record not in self.general
            for record in card.records
        )


class ChartSource:
    """Finds patients, and opens their charts with the institution's current rules. The constructor blocks."""

    def __init__(
        self, services: Services, cache: OpenCharts, resource_types: Sequence[str] = RESOURCE_TYPES
    ) -> None:
        self._resource_types = tuple(resource_types)
        services.database.prepare(queued_patients.SCHEMA)
        self._tables = terminology.TableCache(services.database)
        self._services = services
        self._cache = cache
        self._rules: Rules | None = None
        self._rules_lock = asyncio.Lock()

    async def find(
        self, requester: FhirRequester, patient_reference: str, prefetched: Sequence[Mapping[str, Any]]
    ) -> bytes | None:
        """Return the only account that matches a Patient's id, `system|value` or prefetched identifiers, or None.

        A bare id is never treated as a record number, which could belong to another patient.
        """
        patient_id = patient_reference.removeprefix("Patient/")
        if "|" not in patient_reference:
            patient_reference = (
                f"Patient/{await self._services.senders.chart_id(requester, 'Patient', patient_id)}"
            )
        patient_resources = [
            resource for resource in prefetched if resource.get("id", patient_id) == patient_id
        ]
        identifiers = [
            patient_identifier
            for resource in patient_resources
            for patient_identifier in values.parts(resource.get("identifier"))
        ][:IDENTIFIERS_MAX]
        lookup_names = [
            patient_reference,
            *(
                f"{values.text(patient_identifier.get('system'))}|{values.text(patient_identifier.get('value'))}"
                for patient_identifier in identifiers
            ),
        ]
        find_account = self._services.patients.find
        accounts = {
            await find_account(lookup_name.removeprefix(f"{IDENTITY_SYSTEM}|"), may_be_queued=True)
            for lookup_name in lookup_names
            if lookup_name.isprintable()
        }
        distinct_accounts = await self._services.gate.one_per_patient(list(filter(None, accounts)))
        account = distinct_accounts.pop() if len(distinct_accounts) == 1 else None
        if account is not None and requester.patient is not None and requester.patient in accounts:
            account = requester.patient
        return account if covers_patient(requester, account) else None

    async def open(self, requester: FhirRequester, patient: bytes) -> ReadableChart | list[Card]:
        """Return a patient's chart together with their linked accounts' records, or the card that says why it cannot be
        checked.
        """
        try:
            return await self.read(requester, patient)
        except TimeoutError:
            return checks.not_checked("The chart is still being opened. Try again in a moment.")
        except Refused as refusal:
            if refusal.code == "gateway.denied":
                return checks.not_checked(checks.NO_ACCESS)
            if refusal.code == "gateway.reason_required":
                return checks.not_checked("Open the patient's chart and state your reason first.")
            return checks.unreadable(refusal.code)

    async def read(self, requester: FhirRequester, patient: bytes) -> ReadableChart:
        """Return a chart like `open`. Raises TimeoutError, or Refused as `Charts.open` does."""
        requester = replace(requester, automated=True)
        deadline_s = asyncio.get_running_loop().time() + OPEN_TIMEOUT_S
        charts: list[ReadableChart] = []
        merged_accounts = (await self._services.gate.person(patient, requester)).merged

        async def open_account(account: bytes) -> Sequence[bytes] | None:
            reader = (
                requester if account == patient else await for_whole_person(self._services.gate, requester)
            )
            if account != patient and not covers_patient(reader, account):
                return None
            try:
                async with asyncio.timeout_at(deadline_s):
                    charts.append(await self._open(reader, account))
            except Refused, TimeoutError:
                if account == patient:
                    raise
                return None
            return [*charts[-1].linked, *await other_accounts(self._services.gate, requester, account)]

        person = await accounts_of(patient, open_account)
        if len(person.accounts) == 1:
            return charts[0]
        visible_links = {account for chart in charts for account in chart.linked}
        gaps = [
            describe_unreached(account, "was not checked")
            if may_read(requester, LINK_TYPE) or account in merged_accounts
            else _UNNAMED_ACCOUNT
            for account in person.unreached
            if account in visible_links  # A link that only another reader has opened stays private.
        ]
        chart = await asyncio.to_thread(_combined, charts, gaps)
        if not any(account_chart.merged_only for account_chart in charts):
            return chart
        own_accounts = {patient, *charts[0].linked} - charts[0].merged_only
        return replace(chart, merged_only=frozenset(person.accounts) - own_accounts)

    async def _open(self, requester: FhirRequester, patient: bytes) -> ReadableChart:
        gate = self._services.gate
        if await gate.hidden_patients(requester, [patient]):
            raise Refused("gateway.denied")
        open_chart = await self._services.senders.writes.open(requester, patient)
        details = self._cache.details(requester, patient)
        scope = (
            details.scope
            if details
            else await scope_of(requester.session, requester.purpose, patient, wait=False)
        )
        resource_types = _with_orders(requester, self._resource_types)
        relevant_entries = open_chart.of_types(resource_types)
        withheld_disclosures = await gate.withheld(
            requester,
            [
                Disclosure(chart_entry.type, patient, chart_entry.record, chart_entry)
                for chart_entry in relevant_entries
            ],
        )
        excluded_entries = {disclosure.entry for disclosure in withheld_disclosures}
        merged_limit = await gate.merged_limit(requester, patient)
        is_own_only = merged_limit is not None and merged_limit.institution_block == Extent.ALL
        gaps = [] if scope.has_all_general and not is_own_only else [checks.OWN_RECORDS_ONLY]
        gaps += filter(None, [notice := outage_notice()])
        if open_chart.is_incomplete or not self._cache.is_receiving_events or notice:
            gaps.append(checks.MISSING_RECORDS)
        if unreadable_types := [
            resource_type
            for resource_type in self._resource_types
            if not may_read_all(requester, resource_type)
        ]:
            gaps.append(
                f"The application's scopes exclude some or all of these records: {', '.join(unreadable_types)}."
            )
        is_general_readable = all(may_read_general(requester, name) for name in unreadable_types)
        sensitive_gap = gaps[-1] if unreadable_types and is_general_readable else ""
        rules, today = await self.rules(), dates.day_of(requester.session.clock_ms)
        cache_key = (rules, today, excluded_entries, resource_types)
        cached_chart = open_chart.index.get((_CACHE_KEY, self._resource_types))
        if cached_chart is None or cached_chart[0] != cache_key:
            entries = await asyncio.to_thread(
                lambda: {
                    self._record(chart_entry): chart_entry
                    for chart_entry in relevant_entries
                    if chart_entry not in excluded_entries
                }
            )
            cached_chart = open_chart.index[_CACHE_KEY, self._resource_types] = (
                cache_key,
                Chart(entries, rules, today),
                entries,
            )
        general_records = {
            entry.record
            for entry in relevant_entries
            if entry.is_queued and GENERAL in (entry.categories or ())
        }
        if details:
            general_records |= {record_entry.record for record_entry, _ in details.read} - details.sensitive
        # Scopes and roles may hide the link, but the caller must still learn that the check is incomplete.
        links = await active_links(requester.session, details.chart if details else open_chart)
        linked_accounts = [link.other for link in links]
        merged_only = frozenset((await gate.person(patient, requester)).merged) - {patient, *linked_accounts}
        # The gate also knows the denials that the patient has signed in a linked account.
        has_all_sensitive = scope.has_all_sensitive and not await gate.limited_patients(requester, [patient])
        return ReadableChart(
            cached_chart[1],
            gaps,
            cached_chart[2],
            frozenset(general_records),
            [*linked_accounts, *sorted(merged_only)],
            has_all_sensitive and not unreadable_types and merged_limit is None,
            sensitive_gap=sensitive_gap,
            has_general_consent=scope.has_general_consent and not is_own_only,
            is_excerpt=bool(open_chart.only_types),
            merged_only=merged_only,
            has_orders=may_read_general(requester, "MedicationRequest"),
        )

    async def empty(self) -> ReadableChart:
        """Return a chart without records, to which the caller's own can be added."""
        today = dates.day_of(self._services.session.clock_ms)
        return ReadableChart(Chart((), await self.rules(), today), (), {}, frozenset())

    async def rules(self) -> Rules:
        """Return the rules, and build them again if the operator has changed a table."""
        async with self._rules_lock:
            return await asyncio.to_thread(self._rules_of, await self._tables.current())

    def _rules_of(self, tables: Tables) -> Rules:
        if self._rules is None or self._rules.tables is not tables:
            self._rules = Rules(tables)  # It is kept even if the request has timed out meanwhile.
        return self._rules

    def _record(self, entry: Entry) -> ChartRecord:
        is_patient_authored = entry.author == entry.patient
        author = (
            "the patient"
            if is_patient_authored
            else self._services.names.get(entry.author, entry.author.hex())
        )
        origin_extensions = [
            extension
            for extension in entry.resource.get("meta", {}).get("extension", ())
            if _has_url(extension, ORIGIN)
        ]
        notices = [
            part["valueString"]
            for extension in origin_extensions
            for part in extension["extension"]
            if _has_url(part, "notice")
        ]
        is_confirmed = entry.confirmed and not is_patient_authored
        return ChartRecord(
            entry.resource,
            author,
            entry.record.hex(),
            entry.recorded_ms,
            is_confirmed,
            "".join(notices),
            is_patient_authored,
        )


def _combined(charts: Sequence[ReadableChart], gaps: Sequence[str]) -> ReadableChart:
    """Add the records of linked accounts to the first chart, which supplies the patient's age and sex."""
    first_chart, *linked_charts = charts
    entries = dict(first_chart.entries) | {
        replace(record, institution=f"{record.institution} (in a linked account)"): entry
        for chart in linked_charts
        for record, entry in chart.entries.items()
        if entry.type != "Patient"
    }
    linked_gaps = [
        f"In a linked account: {gap}"
        for chart in linked_charts
        for gap in chart.gaps
        if gap not in first_chart.gaps
    ]
    return ReadableChart(
        Chart(entries, first_chart.chart.rules, first_chart.chart.today),
        list(dict.fromkeys([*first_chart.gaps, *linked_gaps, *gaps])),
        entries,
        first_chart.general.union(*(chart.general for chart in linked_charts)),
        linked=sorted({account for chart in charts for account in chart.linked}),
        has_all_sensitive=all(chart.has_all_sensitive for chart in charts),
        sensitive_gap=first_chart.sensitive_gap,
        has_general_consent=all(chart.has_general_consent for chart in charts),
        is_excerpt=any(chart.is_excerpt for chart in charts),
        has_linked_death=any(chart.is_deceased for chart in linked_charts),
    )


def _has_url(extension: object, url: str) -> bool:
    return isinstance(extension, dict) and extension.get("url") == url


def _with_orders(requester: FhirRequester, types: tuple[str, ...]) -> tuple[str, ...]:
    """Add orders and stops to dispenses, if the requester may read them. One who may not still gets an answer."""
    order_types = ("MedicationRequest", "MedicationStatement") if "MedicationDispense" in types else ()
    return (
        *types,
        *(name for name in order_types if name not in types and may_read_general(requester, name)),
    )
