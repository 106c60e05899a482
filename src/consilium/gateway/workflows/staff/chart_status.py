"""Routes that let the portal refresh a displayed chart and report which records are missing from it.

`GET /staff/charts/PATIENT` returns a hash of the open chart, or an empty string if it is closed. `POST
/staff/charts/PATIENT` opens or updates the chart, and reports its scope and what is missing.

The GET request opens no chart and adds nothing to the patient's access log, unless the chart is open only at another
gateway.

For an open chart, both responses have `exchange` if a match is doubtful, a provider was not searched, or the patient
has not been asked under opt-in.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace
from hashlib import blake2b
from typing import Any, Final

import msgspec
from aiohttp import web

from consilium.appkit.members import has_write_basis
from consilium.client.linking.blocks import Extent
from consilium.client.operations.charts.scope import Scope, scope_of
from consilium.client.session import Session
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.people import identity
from consilium.database.terminology import TableCache
from consilium.formats.results.ranking import NO_RULES, ResultRules
from consilium.formats.terminology import Tables
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.parameters import prefer_values
from consilium.gateway.protocols.rest.senders import SENDERS
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.shared.charts.assembly import placeholder_patient
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.charts.highlights import highlights_by_record
from consilium.gateway.shared.charts.ingredients import ingredients_by_entry
from consilium.gateway.shared.charts.links import provider_link_records, readable_links
from consilium.gateway.shared.charts.merged import joined, open_other_accounts, other_accounts
from consilium.gateway.shared.charts.openings import SUMMARY_TYPES
from consilium.gateway.shared.charts.records import ReadChart
from consilium.gateway.shared.charts.result_flags import flags_by_record
from consilium.gateway.shared.charts.scoped_views import scoped
from consilium.gateway.shared.charts.shared import SharedCharts, opened_anywhere
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.ledger_limits import Limit
from consilium.gateway.shared.gate.token_limits import covers_patient
from consilium.gateway.workflows.staff.releasable import releasable_documents
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.gateway.workflows.staff.search_status import ChartSummary, SearchStatus
from consilium.ingest.classification.table import Table, network_table
from consilium.ledger.errors import Refused

MARK_BYTES: Final = 16


class OpenRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to open a chart. An `automated` update requests only what the clinician may read.

    With `summary`, a long chart is opened only for the summary's types, and the response then says `deferred`.
    """

    automated: bool
    summary: bool = False


@dataclass(frozen=True, slots=True)
class ChartStatus:
    """The chart status routes. `shared_charts` wraps `charts`, if several gateways serve the institution.
    `tables` has the drug tables that give the medications' ingredients.
    """

    token_resolver: TokenResolver
    charts: OpenCharts
    shared_charts: SharedCharts | None = None
    tables: TableCache | None = None
    classification_table: Table | None = None
    search_status: SearchStatus | None = None
    result_rules: ResultRules = NO_RULES

    def routes(self) -> list[web.RouteDef]:
        """Return the routes that report and open a chart."""
        path = f"{ROOT}/charts/{{patient:[0-9a-f]{{32}}}}"
        return [web.get(path, self._status), web.post(path, self._open_chart)]

    async def _exchange_of(self, patient: bytes, *, may_be_cached: bool) -> dict[str, ChartSummary]:
        summary = self.search_status and await self.search_status.for_chart(
            patient, may_be_cached=may_be_cached
        )
        return {"exchange": summary} if summary else {}

    async def _status(self, request: web.Request) -> web.Response:
        requester, patient = (
            await person(request, self.token_resolver),
            bytes.fromhex(request.match_info["patient"]),
        )
        accounts = [patient, *await other_accounts(request.app[GATE], requester, patient)]
        for account in accounts:
            if self.shared_charts is not None:
                await opened_anywhere(
                    self.shared_charts, replace(requester, patient=account), lambda chart: True
                )
        open_charts = {chart.patient: chart for chart in reversed(self.charts.opened(requester))}
        if len(accounts) > 1 and await request.app[GATE].is_blocked_elsewhere(requester, patient):
            open_charts = {}
        elif patient not in open_charts and await _has_only_queued(request, requester, patient):
            open_charts[patient] = OpenChart(patient, [placeholder_patient(patient)], 0)
        displayed_charts = [open_charts[account] for account in accounts if account in open_charts]
        if (senders := request.app.get(SENDERS)) is not None:
            displayed_charts = [
                await senders.writes.with_filed(requester, chart) for chart in displayed_charts
            ]
        return private_json_response(
            {
                "mark": chart_fingerprint(joined(displayed_charts)) if patient in open_charts else "",
                "outdated": any(self.charts.has_news(requester, account) for account in accounts),
                "connected": self.charts.is_receiving_events,
                **(await self._exchange_of(patient, may_be_cached=True) if patient in open_charts else {}),
            }
        )

    async def _open_chart(self, request: web.Request) -> web.Response:
        requester, patient = (
            await person(request, self.token_resolver),
            bytes.fromhex(request.match_info["patient"]),
        )
        body = await read_value(request, OpenRequest)
        reader = replace(
            requester,
            automated=body.automated,
            searched_types=SUMMARY_TYPES if body.summary else frozenset(),
            accepts_incomplete="wait=0" in prefer_values(request),
        )
        chart_read, is_unreachable = None, False
        try:
            chart_read = await self.charts.reload(reader, patient, permitted_only=body.automated)
        except Refused as refusal:
            if refusal.code not in ("gateway.denied", "gateway.unreachable"):
                raise
            is_unreachable = refusal.code == "gateway.unreachable"
        if chart_read is None and await _has_only_queued(request, requester, patient):
            chart_read = ReadChart(OpenChart(patient, [placeholder_patient(patient)], 0), ())
            request_facts.report_chart(patient, has_general_records=False)
            request_facts.withdraw_refusal(patient)
        if chart_read is None and not is_unreachable:
            await _require_account(requester.session, patient)
        if self.shared_charts is not None and chart_read is not None:
            await self.shared_charts.record(requester, [chart_read.chart])
        session = requester.session
        institution = (await session.identity_of(session.identity)).sponsor or session.identity
        scope = (
            chart_read.scope
            if chart_read and chart_read.scope.general
            else await scope_of(session, requester.purpose, patient, wait=False)
        )
        gate = request.app[GATE]
        if is_blocked := await gate.is_blocked_elsewhere(requester, patient):
            request_facts.report_refusal([patient])
            chart_read, scope = None, replace(scope, permitted=frozenset())
        is_limited = not requester.access.may_read_everything
        if chart_read is not None and is_limited:
            chart_read = await _within_roles(chart_read, requester)
        is_closed = chart_read is None
        if not is_blocked:
            chart_read = await _with_filed(request, requester, patient, chart_read)
        other_reads = [] if chart_read is None else await self._open_others(request, reader, patient)
        own_chart = chart_read.chart if chart_read else OpenChart(patient, [], 0)
        # The portal still offers a linked account that lacks a consent, so that staff can ask for one.
        merged_accounts = (await gate.person(patient, requester)).merged
        linked_accounts = await readable_links(
            gate,
            requester,
            own_chart,
            *(
                read.chart
                for read in other_reads
                if read.scope.has_all_general or read.chart.patient in merged_accounts
            ),
        )
        if is_closed and linked_accounts and await gate.hidden_patients(requester, [patient]):
            linked_accounts = []
        merged_limit = await gate.merged_limit(requester, patient)
        coverage = _coverages([scope, *(read.scope for read in other_reads)], is_limited, merged_limit)
        if chart_read is not None and other_reads:
            chart_read = _joined_read([chart_read, *other_reads])
        missing_authors = (
            () if chart_read is None or is_limited or merged_limit else chart_read.missing_authors
        )
        missing_from = sorted(author.hex() for author in missing_authors)
        result_flags = {}
        if chart_read is not None and self.result_rules is not NO_RULES:
            result_flags = await asyncio.to_thread(flags_by_record, chart_read.chart, self.result_rules)
        drug_tables = await self.tables.current() if self.tables else None
        return private_json_response(
            {
                **await asyncio.to_thread(
                    _contents,
                    chart_read,
                    institution,
                    drug_tables,
                    self.classification_table or network_table(),
                ),
                **({"result_flags": result_flags} if result_flags else {}),
                "scope": coverage,
                "incomplete": is_unreachable
                or (
                    chart_read is not None
                    and (chart_read.is_behind or bool(chart_read.failed) or chart_read.chart.is_incomplete)
                ),
                **({"lost": True} if chart_read is not None and chart_read.chart.has_lost_records else {}),
                **({"missing_from": missing_from} if missing_from else {}),
                **_progress(chart_read),
                **({"closed": True} if is_closed and chart_read is not None else {}),
                "linked": [account.hex() for account in linked_accounts],
                **({"role_purpose": requester.purpose} if is_limited else {}),
                "write_basis": await has_write_basis(session, institution, patient),
                **({} if is_closed else await self._exchange_of(patient, may_be_cached=False)),
            }
        )

    async def _open_others(
        self, request: web.Request, reader: FhirRequester, patient: bytes
    ) -> list[ReadChart]:
        """Open the person's other accounts that the reader may read."""
        chart_reads = []

        async def open_account(account_reader: FhirRequester, account: bytes) -> None:
            chart_read = await self.charts.reload(account_reader, account, permitted_only=True)
            if self.shared_charts is not None:
                await self.shared_charts.record(reader, [chart_read.chart])
            if not reader.access.may_read_everything:
                chart_read = await _within_roles(chart_read, reader)
            chart_reads.append(await _with_filed(request, reader, account, chart_read) or chart_read)

        await open_other_accounts(request.app[GATE], reader, patient, open_account)
        return chart_reads


def chart_fingerprint(chart: OpenChart) -> str:
    """Return a hash of a chart's resource versions. It does not depend on which access decisions allowed
    reading them. It covers the known categories, because those of a waiting record are provisional.
    """
    digest = blake2b(digest_size=MARK_BYTES)
    for version_line in sorted(
        f"{resource.type}/{resource.id}/{resource.version}/{resource.record.hex()}/{resource.confirmed}"
        f"/{sorted((resource.categories or set()) - {GENERAL})}\n"
        for resource in chart
    ):
        digest.update(version_line.encode())
    return digest.hexdigest()


def _joined_read(chart_reads: Sequence[ReadChart]) -> ReadChart:
    return replace(
        chart_reads[0],
        chart=joined([chart_read.chart for chart_read in chart_reads]),
        is_behind=any(chart_read.is_behind for chart_read in chart_reads),
        failed=frozenset().union(*(chart_read.failed for chart_read in chart_reads)),
        sensitive=frozenset().union(*(chart_read.sensitive for chart_read in chart_reads)),
        missing_authors=frozenset().union(*(chart_read.missing_authors for chart_read in chart_reads)),
    )


def _progress(chart_read: ReadChart | None) -> dict[str, bool]:
    """Say whether other institutions' records are still arriving, and whether only the summary was opened."""
    if chart_read is None:
        return {}
    states = {"loading": chart_read.chart.is_loading, "deferred": bool(chart_read.chart.only_types)}
    return {name: True for name, is_set in states.items() if is_set}


def _contents(
    chart_read: ReadChart | None, institution: bytes, tables: Tables | None, classification_table: Table
) -> dict[str, Any]:
    """Return the chart's fingerprint, its medications' ingredients, and two lists of readable records.

    The lists hold the sensitive records, and the documents that the institution could relabel as normal. `large` is
    always empty, and remains for the portals of earlier releases. `link_records` lists the providers' link documents,
    and `highlights` the major problems and the causes of alerts, if there are any.
    """
    if chart_read is None:
        return {"mark": "", "sensitive": [], "releasable": [], "large": [], "ingredients": {}}
    sensitive_ids = sorted(record_id.hex() for record_id in chart_read.sensitive)
    releasable_ids = [
        record_id.hex()
        for record_id in releasable_documents(
            chart_read.chart, chart_read.sensitive, institution, classification_table
        )
    ]
    link_ids = [record_id.hex() for record_id in provider_link_records(chart_read.chart)]
    highlights = highlights_by_record(chart_read.chart, tables or Tables())
    return {
        **({"highlights": highlights} if highlights else {}),
        **({"link_records": link_ids} if link_ids else {}),
        "mark": chart_fingerprint(chart_read.chart),
        "sensitive": sensitive_ids,
        "releasable": releasable_ids,
        "large": [],
        "ingredients": {
            entry.record.hex(): names
            for entry, names in ingredients_by_entry(chart_read.chart, tables).items()
        },
    }


async def _require_account(session: Session, patient: bytes) -> None:
    """Raise Refused `gateway.not_found` if an id belongs to no patient. Every member can see that on the ledger."""
    account = await session.state(identity.IDENTITIES, patient)
    if account is None or account.kind != identity.PATIENT:
        raise Refused("gateway.not_found", "no patient has this id")


async def _within_roles(chart_read: ReadChart, requester: FhirRequester) -> ReadChart:
    """Leave out the records that the roles hide."""
    chart = await scoped(chart_read.chart, requester.scopes)
    sensitive_ids = chart_read.sensitive.intersection(entry.record for entry in chart)
    return replace(chart_read, chart=chart, sensitive=sensitive_ids)


async def _has_only_queued(request: web.Request, requester: FhirRequester, patient: bytes) -> bool:
    """Return whether queued records open a chart that the ledger does not open yet, such as a new patient's."""
    if (senders := request.app.get(SENDERS)) is None or not covers_patient(requester, patient):
        return False
    chart = await senders.writes.with_filed(requester, OpenChart(patient, [placeholder_patient(patient)], 0))
    return any(entry.is_queued for entry in chart)


async def _with_filed(
    request: web.Request, requester: FhirRequester, patient: bytes, chart_read: ReadChart | None
) -> ReadChart | None:
    """Add the entries that wait for the ledger. The institution sees them even if the rest of the chart is closed.

    The result also lacks the records that a block in a merged account covers.
    """
    if (senders := request.app.get(SENDERS)) is None or not covers_patient(requester, patient):
        return chart_read
    recorded_chart = chart_read.chart if chart_read else OpenChart(patient, [placeholder_patient(patient)], 0)
    chart = await senders.writes.with_filed(requester, recorded_chart)
    if chart_read is not None and await request.app[GATE].merged_limit(requester, patient):
        record_ids = list(chart_read.sensitive)
        blocked_ids = await request.app[GATE].forbidden_records(requester, patient, record_ids)
        chart_read = replace(chart_read, chart=chart, sensitive=chart_read.sensitive - blocked_ids)
    recorded_ids = {entry.record for entry in recorded_chart}
    filed_entries = [entry for entry in chart if entry.record not in recorded_ids]
    if not filed_entries and (chart_read is None or chart is recorded_chart):
        return chart_read
    sensitive_ids = frozenset(
        entry.record for entry in filed_entries if (entry.categories or {GENERAL}) != {GENERAL}
    )
    if chart_read is None:
        request_facts.report_chart(patient, has_general_records=False)
        return ReadChart(chart, (), sensitive=sensitive_ids)
    return replace(chart_read, chart=chart, sensitive=chart_read.sensitive | sensitive_ids)


def _coverages(
    scopes: Sequence[Scope], is_limited_by_roles: bool, merged_limit: Limit | None
) -> dict[str, str]:
    """Say how much of the general and the sensitive records the reader may read in all of a patient's accounts."""
    is_general_blocked = merged_limit is not None and merged_limit.institution_block == Extent.ALL
    levels_by_kind = {
        "general": {
            _coverage(scope, scope.general, is_limited_by_roles or is_general_blocked) for scope in scopes
        },
        "sensitive": {
            _coverage(scope, scope.sensitive, is_limited_by_roles or merged_limit is not None)
            for scope in scopes
        },
    }
    return {kind: levels.pop() if len(levels) == 1 else "some" for kind, levels in levels_by_kind.items()}


def _coverage(scope: Scope, compartments: Sequence[bytes], is_limited_by_roles: bool) -> str:
    if scope.permitted.isdisjoint(compartments):
        return "none"
    is_complete = not is_limited_by_roles and (scope.permitted - scope.conditional).issuperset(compartments)
    return "all" if is_complete else "some"
