"""Search routes: `GET [type]?…`, `POST [type]/_search` and `GET Patient/[id]/[type]?…`.

A search covers the patients that it specifies. Otherwise it covers the launch patient, or the requester's open
charts.

Source: FHIR R4 http.html#search, search.html#errors (`Prefer: handling`).
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple, Protocol
from urllib.parse import parse_qsl, urlencode

from aiohttp import hdrs, web

from consilium.formats.fhir import definitions
from consilium.formats.terminology import MEDICATIONS
from consilium.gateway.protocols.rest.addresses import ROOT, TYPE, base_of, chart_of
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.request_limits import check_texts
from consilium.gateway.protocols.rest.responses import FORM_FORMAT, fhir_response
from consilium.gateway.protocols.rest.senders import SENDERS, OwnWrites, TranslatedSearch
from consilium.gateway.protocols.search.bundles import CURSOR, bundle_of
from consilium.gateway.protocols.search.cursors import Cursors, Place
from consilium.gateway.protocols.search.pages import Page, search
from consilium.gateway.protocols.search.parameters import Parameter, parameters, types
from consilium.gateway.protocols.search.query import (
    IGNORED,
    PARAMETERS_MAX,
    Chained,
    Query,
    ReverseChain,
    parse,
    patients_of,
    resource_ids_of,
    types_of,
    untyped_subjects,
)
from consilium.gateway.shared.charts.chart import Charts, OpenChart
from consilium.gateway.shared.charts.links import has_link_records, link_warnings
from consilium.gateway.shared.charts.locating import open_by_resource_ids
from consilium.gateway.shared.charts.medication_states import with_medication_states
from consilium.gateway.shared.charts.merged import as_one_chart, having_other_accounts, with_other_accounts
from consilium.gateway.shared.charts.provenance import NO_INSTITUTIONS, PROVENANCE, Institutions, Provenances
from consilium.gateway.shared.charts.scoped_views import demographics_view
from consilium.gateway.shared.charts.shared import opened_anywhere
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.gate.token_limits import (
    may_read,
    require_scope,
)
from consilium.ledger.errors import Refused
from consilium.runtime.batching import SharedThread

FORM: Final = "application/x-www-form-urlencoded"
CHARSETS: Final = {"utf-8": "utf-8", "us-ascii": "utf-8", "iso-8859-1": "latin-1"}
"""Maps each accepted form charset to the codec that decodes it."""
KEY_BYTES: Final = 32
SHORT_ENTRIES_MAX: Final = 256
"""Concurrent searches in charts of up to this size share a thread switch, which costs more than such a search."""
SHORT_SEARCHES_AT_ONCE_MAX: Final = 16
CURSORS: Final = web.AppKey("cursors", Cursors)
"""The cursor cipher that all of an institution's gateways share. If it is not set, each set of routes has its own."""


class SearchScope(NamedTuple):
    """The charts that a search covers, and Bundle entries that warn of what it does not cover."""

    charts: Sequence[OpenChart]
    warnings: Sequence[dict[str, Any]] = ()


class PatientFinder(Protocol):
    """Extends searches to patients whose charts are not open. `gateway.ihe` implements it."""

    def begin(self, resource_type: str) -> None:
        """Record that an authenticated search has started."""
        ...

    async def charts_for(
        self, requester: FhirRequester, query: Query, open_charts: Sequence[OpenChart]
    ) -> SearchScope | None:
        """Return the charts to search instead of `open_charts`, or None if the query does not describe a patient."""
        ...

    def restricted(self, page: Page) -> Page:
        """Return the page without the data that the query excludes under the rules of IHE PDQm."""
        ...


PATIENT_FINDER: Final = web.AppKey[PatientFinder]("patient finder")


def _referring_parameters() -> dict[str, list[str]]:
    """Return, for each resource type, the search parameters of any type that can reference it."""
    names_by_target: dict[str, list[str]] = {}
    for resource_type in types():
        for parameter in parameters(resource_type).values():
            for target_type in parameter.leads_to:
                names_by_target.setdefault(target_type, []).append(f"{resource_type}:{parameter.name}")
    return names_by_target


def _declared(parameter: Parameter) -> dict[str, str]:
    definition = {"definition": parameter.definition} if parameter.definition else {}
    return {"name": parameter.name, **definition, "type": parameter.type}


_REFERRING: Final = _referring_parameters()
_SEARCHED: Final = sorted(definitions.resource_types() - {"Subscription"})
"""Subscriptions are not in charts, and have their own search."""
SERVED: Final = DeclaredCapabilities(
    interactions=dict.fromkeys(_SEARCHED, ("search-type",)),
    parameters={
        name: [_declared(parameter) for parameter in parameters(name).values()] for name in _SEARCHED
    },
    details={
        name: {
            "searchInclude": [
                f"{name}:{parameter.name}" for parameter in parameters(name).values() if parameter.leads_to
            ],
            "searchRevInclude": _REFERRING.get(name, []),
        }
        for name in _SEARCHED
    },
)


def routes(
    token_resolver: TokenResolver,
    charts: Charts,
    *,
    only_type: str | None = None,
    institutions: Institutions = NO_INSTITUTIONS,
) -> list[web.RouteDef]:
    """Return the search routes, restricted to one resource type if `only_type` is given."""
    searcher = _Searcher(token_resolver, charts, institutions, has_records=only_type is None)
    type_pattern = TYPE if only_type is None else f"{{type:{only_type}}}"
    return [
        web.get(f"{ROOT}/{type_pattern}", searcher.search),
        web.post(f"{ROOT}/{type_pattern}/_search", searcher.search_by_form),
        web.get(f"{ROOT}/Patient/{{patient:[A-Za-z0-9.\\-]{{1,64}}}}/{type_pattern}", searcher.search),
    ]


class _Searcher:
    def __init__(
        self, token_resolver: TokenResolver, charts: Charts, institutions: Institutions, *, has_records: bool
    ) -> None:
        self._institutions = institutions
        self._has_records = has_records
        self._token_resolver = token_resolver
        self._charts = charts
        self._short_searches = SharedThread(SHORT_SEARCHES_AT_ONCE_MAX, "gateway.too_often")
        self._cursors = Cursors(secrets.token_bytes(KEY_BYTES))

    async def search(self, request: web.Request) -> web.StreamResponse:
        return await self._answer(request, list(request.query.items()))

    async def search_by_form(self, request: web.Request) -> web.StreamResponse:
        return await self._answer(request, [*request.query.items(), *await read_form(request)])

    async def _answer(
        self, request: web.Request, query_pairs: Sequence[tuple[str, str]]
    ) -> web.StreamResponse:
        requester = await authenticate_request(request, self._token_resolver)
        resource_type, base, cursor_binding = (
            request.match_info["type"],
            base_of(request),
            _cursor_binding(requester),
        )
        if resource_type not in definitions.resource_types():
            raise Refused("gateway.not_found", f"FHIR R4 has no type {resource_type}")
        if finder := request.app.get(PATIENT_FINDER) if self._has_records else None:
            finder.begin(resource_type)
        cursors = request.app.get(CURSORS, self._cursors)
        resume_position = self._resume_position(cursors, resource_type, query_pairs, cursor_binding)
        # A route that is restricted to one type serves resources that no sender writes.
        senders = request.app.get(SENDERS) if self._has_records else None
        translated_search = TranslatedSearch(
            list(query_pairs if resume_position is None else resume_position.given)
        )
        if senders is not None:
            translated_search = await senders.translate_search(
                requester, resource_type, translated_search.parameters, base
            )
        query = parse(
            resource_type,
            translated_search.parameters,
            base=base,
            now_ms=requester.session.clock_ms,
            lenient="handling=lenient" in request.headers.get("Prefer", "").replace(" ", ""),
            strict_modifiers=requester.strict_search,
        )
        for searched_type in types_of(query):
            require_scope(requester, "s", searched_type)
        patient = request.match_info.get("patient")
        charts, warnings = await self._charts_for(
            request.app[GATE],
            requester,
            query,
            patient,
            translated_search,
            senders.writes if senders else None,
            finder,
        )
        needs_only_patients = query.type == "Patient" and _needs_one_type(query)
        if self._has_records and needs_only_patients:
            charts = await _unblocked_charts(request.app[GATE], requester, charts)
        charts_per_person, may_have_other_accounts = [[chart] for chart in charts], True
        if self._has_records and not needs_only_patients:
            chart_source, searcher = (
                senders.writes if senders else self._charts,
                _searcher_of(requester, query),
            )
            joined_accounts = await having_other_accounts(request.app[GATE], requester, charts)
            may_have_other_accounts = bool(joined_accounts)
            # A search in several charts leaves out a blocked one, and a search in only that one is refused.
            blocked_accounts = {
                account
                for account in joined_accounts
                if len(charts) > 1 and await request.app[GATE].is_blocked_elsewhere(requester, account)
            }
            charts_per_person = [
                await with_other_accounts(chart_source, request.app[GATE], searcher, chart)
                if chart.patient in joined_accounts
                else [chart]
                for chart in charts
                if chart.patient not in blocked_accounts
            ]
            charts = [await as_one_chart(person_charts) for person_charts in charts_per_person]
            if query.type in MEDICATIONS or not _needs_one_type(query):
                charts = [await with_medication_states(chart, requester.session.clock_ms) for chart in charts]
        is_readable = partial(may_read, requester)
        provenances = Provenances(
            self._institutions,
            base,
            lambda provenance_type: provenance_type == resource_type or is_readable(provenance_type),
        )
        is_short = _needs_one_type(query) and sum(len(chart.entries) for chart in charts) <= SHORT_ENTRIES_MAX
        page = await (self._short_searches.run if is_short else asyncio.to_thread)(
            partial(
                search,
                charts,
                query,
                after=resume_position,
                may_read=is_readable,
                provenances=provenances,
                covers=requester.scopes.covers,
            )
        )
        cursor = None if page.next_position is None else cursors.write(page.next_position, cursor_binding)
        if cursor is not None and (format_pairs := [pair for pair in query_pairs if pair[0] in IGNORED]):
            cursor += f"&{urlencode(format_pairs)}"
        search_url = (
            f"{base}/{resource_type}" if patient is None else f"{base}/Patient/{patient}/{resource_type}"
        )
        page = finder.restricted(page) if finder and requester.strict_search else page
        is_incomplete = any(chart.is_incomplete for chart in charts)
        if len(charts) == 1 and (may_have_other_accounts or has_link_records(charts[0])):
            warnings = [*warnings, *await link_warnings(request.app[GATE], requester, *charts_per_person[0])]
        return await fhir_response(
            request, bundle_of(page, base, search_url, cursor, is_incomplete=is_incomplete, warnings=warnings)
        )

    def _resume_position(
        self,
        cursors: Cursors,
        resource_type: str,
        query_pairs: Sequence[tuple[str, str]],
        cursor_binding: bytes,
    ) -> Place | None:
        """Return the position in the request's cursor, or None. A cursor cannot be combined with search parameters."""
        sent_cursors = [value for name, value in query_pairs if name == CURSOR]
        if not sent_cursors:
            return None
        position = cursors.read(sent_cursors[0], cursor_binding)
        if position.type != resource_type or any(name not in {CURSOR, *IGNORED} for name, _ in query_pairs):
            raise Refused(
                "search.bad_cursor",
                f"use {CURSOR} only in the paging link that it came in, without other parameters",
            )
        return position

    async def _charts_for(
        self,
        gate: Gate,
        requester: FhirRequester,
        query: Query,
        compartment_id: str | None,
        translated_search: TranslatedSearch,
        own_writes: OwnWrites | None,
        finder: PatientFinder | None,
    ) -> SearchScope:
        chart_source = own_writes or self._charts
        resource_ids = resource_ids_of(query) if self._has_records else []
        patient_ids = (
            patients_of(query, with_foreign=True) if compartment_id is None else [chart_of(compartment_id)]
        )
        if not patient_ids and requester.patient is not None:
            patient_ids = [requester.patient]
        if len(patient_ids) == 1:
            return SearchScope([await chart_source.open(_searcher_of(requester, query), patient_ids[0])])
        charts = (
            await chart_source.open_many(requester, patient_ids or translated_search.patients)
            if patient_ids or translated_search.patients
            else []
        )
        if not patient_ids:
            is_by_name = query.type == "Patient" and _needs_one_type(query)
            open_charts = [
                demographics_view(open_chart) if is_by_name else open_chart
                for open_chart in await opened_anywhere(
                    self._charts, requester.for_excerpt() if is_by_name else requester
                )
                if open_chart.patient not in translated_search.patients
            ]
            charts += (
                open_charts
                if own_writes is None
                else [await own_writes.with_writes(requester, open_chart) for open_chart in open_charts]
            )
            charts += await _open_subjects(chart_source, requester, query, charts)
            missing_ids = [
                resource_id
                for resource_id in resource_ids
                if not any(chart.find(query.type, resource_id) for chart in charts)
            ]
            located_charts = await open_by_resource_ids(chart_source, gate, requester, missing_ids)
            charts = list({chart.patient: chart for chart in (*charts, *located_charts)}.values())
        finder_scope = (
            None if patient_ids or finder is None else await finder.charts_for(requester, query, charts)
        )
        charts = charts if finder_scope is None else list(finder_scope.charts)
        if not patient_ids:  # The cache's order changes with every read, but all pages need the same order.
            charts = sorted(charts, key=lambda open_chart: open_chart.patient)
        request_facts.report(patients=[chart.patient for chart in charts])
        if (
            not (patient_ids or resource_ids or charts or translated_search.is_by_name)
            and finder_scope is None
        ):
            raise Refused("search.no_patient")
        return SearchScope(charts, () if finder_scope is None else finder_scope.warnings)


async def _unblocked_charts(
    gate: Gate, requester: FhirRequester, charts: Sequence[OpenChart]
) -> list[OpenChart]:
    """Leave out the charts that another account's block denies. A search in only such a chart is refused."""
    allowed_charts = [
        chart for chart in charts if not await gate.is_blocked_elsewhere(requester, chart.patient)
    ]
    if len(charts) == 1 and not allowed_charts:
        raise Refused("gateway.denied")
    return allowed_charts


def _needs_one_type(query: Query) -> bool:
    """Return whether a search looks only at resources of its own type. Provenances are derived from all types."""
    has_chain = any(isinstance(criterion, Chained | ReverseChain) for criterion in query.criteria)
    return not (has_chain or query.including or query.type == PROVENANCE)


def _searcher_of(requester: FhirRequester, query: Query) -> FhirRequester:
    return replace(requester, searched_types=frozenset({query.type})) if _needs_one_type(query) else requester


async def _open_subjects(
    chart_source: Charts | OwnWrites, requester: FhirRequester, query: Query, open_charts: Sequence[OpenChart]
) -> list[OpenChart]:
    """Open the charts named by `subject=[id]`. Each id is treated as a patient's unless it names a resource in an open
    chart.
    """
    subjects = untyped_subjects(query)
    subject_types = parameters(query.type)["subject"].leads_to if subjects else ()
    patients = [
        subject
        for subject in subjects
        if not any(
            chart.find(subject_type, subject.hex()) for chart in open_charts for subject_type in subject_types
        )
    ]
    if len(subjects) == 1 and patients:
        return [await chart_source.open(requester, patients[0])]
    return await chart_source.open_many(requester, patients) if patients else []


async def read_form(request: web.Request) -> list[tuple[str, str]]:
    """Parse a form body. An unreadable one is an error, because ignoring it would change the search.

    Raises:
        Refused: `gateway.unsupported_media`, `gateway.bad_request` or `search.over_limit`.
    """
    if not request.body_exists:
        return []
    charset = CHARSETS.get((request.charset or "utf-8").lower())
    if request.content_type != FORM or charset is None:
        content_type = request.headers.get(hdrs.CONTENT_TYPE, "there is none")
        raise Refused("gateway.unsupported_media", f"Content-Type: {content_type[:100]}")
    raw = await request.read()
    parameter_count = raw.count(b"&") + 1
    if parameter_count > PARAMETERS_MAX:
        raise Refused(
            "search.over_limit", f"the search has {parameter_count} parameters; the limit is {PARAMETERS_MAX}"
        )
    form = parse_qsl(raw.decode(charset, "replace").strip(), keep_blank_values=True, encoding=charset)
    check_texts(form)
    if requested_format := dict(form).get("_format"):
        request[FORM_FORMAT] = requested_format
    return form


def _cursor_binding(requester: FhirRequester) -> bytes:
    """Return the bytes that bind a cursor to its requester."""
    identity, purpose, application = requester.cache_key
    return b"\0".join((identity, purpose.encode(), application or b""))
