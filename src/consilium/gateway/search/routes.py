"""Search routes: `GET [type]?…`, `POST [type]/_search` and `GET Patient/[id]/[type]?…`.

A search covers the patients that it specifies. Otherwise it covers the launch patient, or the requester's open
charts.

Source: FHIR R4 http.html#search, search.html#errors (`Prefer: handling`).
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from functools import partial
from typing import Any, Final, NamedTuple, Protocol
from urllib.parse import parse_qsl, urlencode

from aiohttp import hdrs, web

from consilium.formats.fhir import definitions
from consilium.gateway.charts.chart import Charts, OpenChart
from consilium.gateway.charts.provenance import NO_INSTITUTIONS, Institutions, Provenances
from consilium.gateway.charts.shared import opened_anywhere
from consilium.gateway.core import request_facts
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import (
    may_read,
    require_scope,
)
from consilium.gateway.rest.addresses import ROOT, TYPE, base_of, chart_of
from consilium.gateway.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.rest.responses import FORM_FORMAT, fhir_response
from consilium.gateway.rest.senders import SENDERS, OwnWrites, TranslatedSearch
from consilium.gateway.search.bundles import CURSOR, bundle_of
from consilium.gateway.search.cursors import Cursors, Place
from consilium.gateway.search.pages import Page, search
from consilium.gateway.search.parameters import Parameter, parameters, types
from consilium.gateway.search.query import (
    IGNORED,
    PARAMETERS_MAX,
    Query,
    parse,
    patients_of,
    types_of,
    untyped_subjects,
)
from consilium.ledger.errors import Refused

FORM: Final = "application/x-www-form-urlencoded"
CHARSETS: Final = {"utf-8": "utf-8", "us-ascii": "utf-8", "iso-8859-1": "latin-1"}
"""Maps each accepted form charset to the codec that decodes it."""
KEY_BYTES: Final = 32
CURSORS: Final = web.AppKey("cursors", Cursors)
"""The cursors that all of an institution's gateways can read. Without this key, each set of routes has its own."""


class SearchScope(NamedTuple):
    """The charts that a search covers, and Bundle entries that warn of what it does not cover."""

    charts: Sequence[OpenChart]
    warnings: Sequence[dict[str, Any]] = ()


class PatientFinder(Protocol):
    """Extends searches to patients whose charts are not open. `gateway.ihe` implements it."""

    def begin(self, resource_type: str) -> None:
        """Note that an authenticated search has begun."""
        ...

    async def charts_for(
        self, requester: FhirRequester, query: Query, opened: Sequence[OpenChart]
    ) -> SearchScope | None:
        """Return the charts to search instead of the `opened` ones, or None if the query describes no patient."""
        ...

    def restricted(self, page: Page) -> Page:
        """Return a page without what the query has asked to omit under PDQm's rules."""
        ...


PATIENT_FINDER: Final = web.AppKey[PatientFinder]("patient finder")


def _referring(name: str) -> list[str]:
    """Return the search parameters, of any type, that can reference this type."""
    return [
        f"{kind}:{one.name}" for kind in types() for one in parameters(kind).values() if name in one.leads_to
    ]


def _declared(parameter: Parameter) -> dict[str, str]:
    definition = {"definition": parameter.definition} if parameter.definition else {}
    return {"name": parameter.name, **definition, "type": parameter.type}


_SEARCHED: Final = sorted(definitions.resource_types() - {"Subscription"})
"""Subscriptions are not in charts, and have their own search."""
SERVED: Final = DeclaredCapabilities(
    interactions=dict.fromkeys(_SEARCHED, ("search-type",)),
    parameters={name: [_declared(one) for one in parameters(name).values()] for name in _SEARCHED},
    details={
        name: {
            "searchInclude": [f"{name}:{one.name}" for one in parameters(name).values() if one.leads_to],
            "searchRevInclude": _referring(name),
        }
        for name in _SEARCHED
    },
)


def routes(
    askers: TokenResolver,
    charts: Charts,
    *,
    only: str | None = None,
    institutions: Institutions = NO_INSTITUTIONS,
) -> list[web.RouteDef]:
    """Return the search routes, restricted to one resource type if `only` is given."""
    searcher = _Searcher(askers, charts, institutions, has_records=only is None)
    kind = TYPE if only is None else f"{{type:{only}}}"
    return [
        web.get(f"{ROOT}/{kind}", searcher.search),
        web.post(f"{ROOT}/{kind}/_search", searcher.search_by_form),
        web.get(f"{ROOT}/Patient/{{patient:[A-Za-z0-9.\\-]{{1,64}}}}/{kind}", searcher.search),
    ]


class _Searcher:
    def __init__(
        self, askers: TokenResolver, charts: Charts, institutions: Institutions, *, has_records: bool
    ) -> None:
        self._institutions = institutions
        self._has_records = has_records
        self._askers = askers
        self._charts = charts
        self._cursors = Cursors(secrets.token_bytes(KEY_BYTES))

    async def search(self, request: web.Request) -> web.StreamResponse:
        return await self._answer(request, list(request.query.items()))

    async def search_by_form(self, request: web.Request) -> web.StreamResponse:
        return await self._answer(request, [*request.query.items(), *await read_form(request)])

    async def _answer(self, request: web.Request, given: Sequence[tuple[str, str]]) -> web.StreamResponse:
        asker = await authenticate_request(request, self._askers)
        kind, base, mark = request.match_info["type"], base_of(request), _mark(asker)
        if kind not in definitions.resource_types():
            raise Refused("gateway.not_found", f"FHIR R4 has no type {kind}")
        if finder := request.app.get(PATIENT_FINDER) if self._has_records else None:
            finder.begin(kind)
        cursors = request.app.get(CURSORS, self._cursors)
        after = self._after(cursors, kind, given, mark)
        # A route that is restricted to one type serves resources that no sender writes.
        senders = request.app.get(SENDERS) if self._has_records else None
        asked = TranslatedSearch(list(given if after is None else after.given))
        if senders is not None:
            asked = await senders.translate_search(asker, kind, asked.given, base)
        query = parse(
            kind,
            asked.given,
            base=base,
            now_ms=asker.session.clock_ms,
            lenient="handling=lenient" in request.headers.get("Prefer", "").replace(" ", ""),
            strict_modifiers=asker.strict_search,
        )
        for searched in types_of(query):
            require_scope(asker, "s", searched)
        patient = request.match_info.get("patient")
        charts, warnings = await self._charts_for(
            asker, query, patient, asked, senders.writes if senders else None, finder
        )
        may = partial(may_read, asker)
        provenances = Provenances(self._institutions, base, lambda one: one == kind or may(one))
        page = await asyncio.to_thread(search, charts, query, after=after, may=may, provenances=provenances)
        cursor = None if page.further is None else cursors.write(page.further, mark)
        if cursor is not None and (encoding := [one for one in given if one[0] in IGNORED]):
            cursor += f"&{urlencode(encoding)}"
        address = f"{base}/{kind}" if patient is None else f"{base}/Patient/{patient}/{kind}"
        page = finder.restricted(page) if finder and asker.strict_search else page
        is_incomplete = any(chart.is_incomplete for chart in charts)
        return await fhir_response(
            request, bundle_of(page, base, address, cursor, is_incomplete=is_incomplete, warnings=warnings)
        )

    def _after(
        self, cursors: Cursors, kind: str, given: Sequence[tuple[str, str]], mark: bytes
    ) -> Place | None:
        """Return the position in the request's cursor, or None. A cursor cannot be combined with search parameters."""
        sent = [value for name, value in given if name == CURSOR]
        if not sent:
            return None
        place = cursors.read(sent[0], mark)
        if place.type != kind or any(name not in {CURSOR, *IGNORED} for name, _ in given):
            raise Refused(
                "search.bad_cursor",
                f"use {CURSOR} only in the paging link that it came in, without other parameters",
            )
        return place

    async def _charts_for(
        self,
        asker: FhirRequester,
        query: Query,
        patient: str | None,
        asked: TranslatedSearch,
        writes: OwnWrites | None,
        finder: PatientFinder | None,
    ) -> SearchScope:
        source = writes or self._charts
        named = patients_of(query, with_foreign=True) if patient is None else [chart_of(patient)]
        if not named and asker.patient is not None:
            named = [asker.patient]
        if len(named) == 1:
            return SearchScope([await source.open(asker, named[0])])
        charts = await source.open_many(asker, named or asked.patients) if named or asked.patients else []
        if not named:
            opened = [
                one for one in await opened_anywhere(self._charts, asker) if one.patient not in asked.patients
            ]
            charts += opened if writes is None else [await writes.with_writes(asker, one) for one in opened]
            charts += await _open_subjects(source, asker, query, charts)
        found = None if named or finder is None else await finder.charts_for(asker, query, charts)
        charts = charts if found is None else list(found.charts)
        if not named:  # The cache's order changes with every read, but all pages need the same order.
            charts = sorted(charts, key=lambda one: one.patient)
        request_facts.report(patients=[chart.patient for chart in charts])
        if not named and not charts and not asked.is_by_name and found is None:
            raise Refused("search.no_patient")
        return SearchScope(charts, () if found is None else found.warnings)


async def _open_subjects(
    source: Charts | OwnWrites, asker: FhirRequester, query: Query, opened: Sequence[OpenChart]
) -> list[OpenChart]:
    """Open the charts of `subject=[id]`. An id is taken for a patient unless an open chart has it as a subject."""
    subjects = untyped_subjects(query)
    kinds = parameters(query.type)["subject"].leads_to if subjects else ()
    patients = [
        one for one in subjects if not any(chart.find(kind, one.hex()) for chart in opened for kind in kinds)
    ]
    if len(subjects) == 1 and patients:
        return [await source.open(asker, patients[0])]
    return await source.open_many(asker, patients) if patients else []


async def read_form(request: web.Request) -> list[tuple[str, str]]:
    """Parse a form body. An unreadable one is an error, because ignoring it would change the search.

    Raises:
        Refused: `gateway.unsupported_media` or `search.over_limit`.
    """
    if not request.body_exists:
        return []
    charset = CHARSETS.get((request.charset or "utf-8").lower())
    if request.content_type != FORM or charset is None:
        told = request.headers.get(hdrs.CONTENT_TYPE, "there is none")
        raise Refused("gateway.unsupported_media", f"Content-Type: {told[:100]}")
    raw = await request.read()
    number = raw.count(b"&") + 1
    if number > PARAMETERS_MAX:
        raise Refused(
            "search.over_limit", f"the search has {number} parameters; the limit is {PARAMETERS_MAX}"
        )
    form = parse_qsl(raw.decode(charset, "replace").strip(), keep_blank_values=True, encoding=charset)
    if asked_format := dict(form).get("_format"):
        request[FORM_FORMAT] = asked_format
    return form


def _mark(asker: FhirRequester) -> bytes:
    """Return the bytes that bind a cursor to its requester."""
    identity, purpose, application = asker.whose
    return b"\0".join((identity, purpose.encode(), application or b""))
