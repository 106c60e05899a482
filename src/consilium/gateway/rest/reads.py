"""Routes for read, vread, history, `Patient/[id]/$everything` and original records.

`Binary/[record]` returns any record's original bytes, wrapped in a Binary if the client accepts only FHIR.
`Provenance/[id]/$receipt` returns the proof of a record's ledger entry.

Source: FHIR R4 http.html#read, #vread, #history; operation-patient-everything.html; binary.html.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

from aiohttp import hdrs, web

from consilium.contracts.records.records import RECORDS
from consilium.formats.fhir import definitions
from consilium.gateway.charts.chart import Charts, Entry, OpenChart
from consilium.gateway.charts.provenance import NO_INSTITUTIONS, PREFIX, PROVENANCE, Institutions, Provenances
from consilium.gateway.charts.shared import opened_anywhere
from consilium.gateway.core import request_facts
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import (
    may_read,
    require_any_read_scope,
    require_scope,
)
from consilium.gateway.rest import documents, history
from consilium.gateway.rest.addresses import ID, ROOT, TYPE, base_of, chart_of, self_of
from consilium.gateway.rest.authentication import (
    TokenResolver,
    authenticate_request,
    requester_practitioner,
)
from consilium.gateway.rest.bundles import bundle_entry, declare_entry, ignored_entries, raw, searchset
from consilium.gateway.rest.paging import page_of
from consilium.gateway.rest.parameters import OperationParameters, read_parameters
from consilium.gateway.rest.responses import JSON, SUBSET, attachment, fhir_response, format_of, http_date
from consilium.gateway.rest.senders import SENDERS, charts_of
from consilium.ingest.validation.periods import data_period
from consilium.ledger.errors import Refused

SERVED: Final = DeclaredCapabilities(
    interactions=dict.fromkeys(
        sorted(definitions.resource_types() - {"Subscription"}), ("read", "vread", "history-instance")
    ),
    operations={
        "Patient": {"everything": "http://hl7.org/fhir/OperationDefinition/Patient-everything"},
        PROVENANCE: {"receipt": "urn:consilium:operation:receipt"},
    },
)
EVERYTHING: Final = ("_count", "_from", "_since", "_sort", "_type", "end", "start")
"""The parameters of `$everything`. `_from` is the offset used in paging links."""
NEWEST_FIRST: Final = "-_lastUpdated"


def routes(
    askers: TokenResolver, charts: Charts, institutions: Institutions = NO_INSTITUTIONS
) -> list[web.RouteDef]:
    """Return the read routes. The `institutions` are served as Organization resources."""
    reader = _Reader(askers, charts, institutions)
    everything = f"{ROOT}/Patient/{ID}/$everything"
    return [
        web.get(everything, reader.everything),
        web.post(everything, reader.everything),
        web.get(f"{ROOT}/{PROVENANCE}/{ID}/$receipt", reader.receipt),
        web.get(f"{ROOT}/Binary/{ID}", reader.original),
        web.get(f"{ROOT}/{TYPE}/{ID}", reader.read),
        web.get(f"{ROOT}/{TYPE}/{ID}/_history", reader.history),
        web.get(f"{ROOT}/{TYPE}/{ID}/_history/{{version:[A-Za-z0-9.\\-]{{1,64}}}}", reader.vread),
    ]


class _Reader:
    def __init__(self, askers: TokenResolver, charts: Charts, institutions: Institutions) -> None:
        self._askers = askers
        self._charts = charts
        self._institutions = institutions
        self._organizations = {one.id: one for one in institutions.organizations()}

    async def read(self, request: web.Request) -> web.StreamResponse:
        asker = await authenticate_request(request, self._askers)
        kind, identifier = request.match_info["type"], request.match_info["id"]
        if (kind, identifier) == ("Practitioner", asker.session.identity.hex()):
            return await fhir_response(request, requester_practitioner(asker))
        require_scope(asker, "r", kind)
        queued = await _queued(request, asker, kind)
        return await _one(request, queued or (await self._versions(request, asker))[0])

    async def vread(self, request: web.Request) -> web.StreamResponse:
        asker = await authenticate_request(request, self._askers)
        kind, version = request.match_info["type"], request.match_info["version"]
        require_scope(asker, "r", kind)
        queued = await _queued(request, asker, kind)
        for entry in (
            [queued] if queued and queued.version == version else await self._versions(request, asker)
        ):
            if entry.version == version:
                return await _one(request, entry)
        raise _missing(kind, request.match_info["id"])

    async def history(self, request: web.Request) -> web.StreamResponse:
        asker = await authenticate_request(request, self._askers)
        require_scope(asker, "r", request.match_info["type"])
        asked = await read_parameters(request, history.PARAMETERS)
        return await fhir_response(
            request, history.bundle(request, asked, await self._versions(request, asker))
        )

    async def everything(self, request: web.Request) -> web.StreamResponse:
        asker = await authenticate_request(request, self._askers)
        require_scope(asker, "r", "Patient")
        asked = await read_parameters(request, EVERYTHING)
        chart = await charts_of(request, self._charts).open(asker, chart_of(request.match_info["id"]))
        base = base_of(request)
        wanted = await asyncio.to_thread(
            lambda: list(_wanted(chart, asked))
        )  # Filtering may parse 10,000 dates, so it runs in a thread.
        found = [one for one in wanted if may_read(asker, one.type)]
        if (order := asked.one("_sort")) == NEWEST_FIRST:
            found.reverse()
        elif order is not None:
            raise Refused("gateway.bad_request", f"_sort={order[:100]}: only {NEWEST_FIRST} is supported")
        page, further = page_of(request, asked, found)
        entries = [*(bundle_entry(one, base) for one in page), *ignored_entries(asked.ignored)]
        bundle = searchset(entries, self_of(request), len(found), further, is_incomplete=chart.is_incomplete)
        return await fhir_response(request, bundle)

    async def original(self, request: web.Request) -> web.StreamResponse:
        """Serve a record's original bytes, wrapped in a Binary if the client accepts only FHIR."""
        asker = await authenticate_request(request, self._askers)
        request_facts.report(transaction="ITI-68")
        require_any_read_scope(asker)  # The record's type is known only after its chart is opened.
        identifier = request.match_info["id"]
        queued = await _queued(request, asker, "Binary")
        if queued is not None and not documents.metadata_id(queued):  # A shared document needs its chart.
            return await _binary(request, asker, queued)
        senders = request.app.get(SENDERS)
        patient = None if senders is None else await senders.writes.patient_of(asker, "Binary", identifier)
        written = (
            [] if patient is None else await charts_of(request, self._charts).open_many(asker, [patient])
        )
        for chart in written or await self._where(asker, "Binary", identifier):
            if versions := chart.versions("Binary", identifier):
                request_facts.report(patients=[chart.patient])
                require_scope(asker, "r", "Binary")
                documents.require_current(versions[0], chart)
                return await _binary(request, asker, versions[0])
            for entry in _all(chart):
                if entry.original and entry.record.hex() == identifier:
                    request_facts.report(patients=[chart.patient])
                    require_scope(asker, "r", entry.type)
                    declare_entry(entry)
                    if not _wants_fhir(request):
                        return attachment(entry.original, JSON)
                    data = base64.b64encode(entry.original).decode()
                    made = {"resourceType": "Binary", "id": identifier, "contentType": JSON, "data": data}
                    return await fhir_response(request, made)
        raise _missing("Binary", identifier)

    async def receipt(self, request: web.Request) -> web.StreamResponse:
        """Serve a state receipt. A transaction receipt could reveal other records, which the requester may not read."""
        asker = await authenticate_request(request, self._askers)
        require_scope(asker, "r", PROVENANCE)
        provenance = (await self._provenance(request, asker))[0]
        declare_entry(provenance)
        if await asker.session.state(RECORDS, provenance.record) is None:
            raise Refused("gateway.not_found", "the record is not on the ledger yet, so it has no receipt")
        receipt = await asker.session.rpc.state_receipt(RECORDS.key(provenance.record))
        return attachment(receipt, "application/octet-stream", f"{provenance.record.hex()}.receipt")

    async def _provenance(self, request: web.Request, asker: FhirRequester) -> list[Entry]:
        """Return the versions of the requested derived Provenance, newest first. There is at least one."""
        identifier, senders = request.match_info["id"], request.app.get(SENDERS)
        provenances = Provenances(self._institutions, base_of(request), partial(may_read, asker))

        def has_record(chart: OpenChart) -> bool:
            return bool(provenances.versions(chart, identifier))

        patient = asker.patient
        if patient is None:
            opened = await opened_anywhere(self._charts, asker, has_record)
            patient = next((one.patient for one in opened if has_record(one)), None)
        if patient is None and senders is not None:
            patient = await senders.writes.patient_of(asker, PROVENANCE, identifier.removeprefix(PREFIX))
        if patient is not None:
            chart = await charts_of(request, self._charts).open(asker, patient)
            if found := provenances.versions(chart, identifier):
                return found
        raise _missing(PROVENANCE, identifier)

    async def _versions(self, request: web.Request, asker: FhirRequester) -> list[Entry]:
        """Return all readable versions of the requested resource, newest first. There is at least one."""
        kind, identifier = request.match_info["type"], request.match_info["id"]
        if kind == PROVENANCE and identifier.startswith(PREFIX):
            return await self._provenance(request, asker)
        if kind == "Organization" and identifier in self._organizations:
            return [self._organizations[identifier]]
        senders = request.app.get(SENDERS)
        if senders is not None and (found := await senders.writes.versions(asker, kind, identifier)):
            return found
        for chart in await self._where(asker, kind, identifier):
            if found := chart.versions(kind, identifier):
                request_facts.report(patients=[chart.patient])
                return found
        raise _missing(kind, identifier)

    async def _where(self, asker: FhirRequester, kind: str, identifier: str) -> Sequence[OpenChart]:
        """Return the charts to look in: the requested Patient's, the launch patient's, or all that are open."""
        if kind == "Patient" and not any(
            one.find(kind, identifier) is not None for one in self._charts.opened(asker)
        ):
            return [await self._charts.open(asker, chart_of(identifier))]
        if asker.patient is not None:
            return [await self._charts.open(asker, asker.patient)]

        def has_resource(chart: OpenChart) -> bool:
            return bool(chart.versions(kind, identifier))

        def has_original(chart: OpenChart) -> bool:
            return has_resource(chart) or any(one.record.hex() == identifier for one in _all(chart))

        return await opened_anywhere(self._charts, asker, has_original if kind == "Binary" else has_resource)


async def _queued(request: web.Request, asker: FhirRequester, kind: str) -> Entry | None:
    """Return the requester's own version of the requested resource, if it is still queued."""
    senders = request.app.get(SENDERS)
    return None if senders is None else await senders.writes.own_newest(asker, kind, request.match_info["id"])


async def _binary(request: web.Request, asker: FhirRequester, binary: Entry) -> web.StreamResponse:
    require_scope(asker, "r", "Binary")
    declare_entry(binary)
    is_wrapped = _wants_fhir(request)
    if documents.metadata_id(binary):
        is_wrapped = documents.is_sent_as_resource(request, binary, accepts_fhir=is_wrapped)
    if binary.deleted or is_wrapped:
        return await _one(request, binary)
    return attachment(_content(binary), str(binary.resource.get("contentType", "")))


def _wanted(chart: OpenChart, asked: OperationParameters) -> Iterator[Entry]:
    """Yield the entries that match `_type`, `_since`, `start` and `end`. Undated entries pass the care date filter."""
    types = asked.resource_types("_type")
    since, start, end = (asked.time(name) for name in ("_since", "start", "end"))
    for entry in chart:
        if (types and entry.type not in types) or (since and entry.recorded_ms < (since.start_ms or 0)):
            continue
        if start or end:
            of = data_period(entry.resource) if entry.type != "Patient" else None
            is_before = start and of and of.end_ms is not None and of.end_ms <= (start.start_ms or 0)
            is_after = end and of and end.end_ms is not None and (of.start_ms or 0) >= end.end_ms
            if is_before or is_after:
                continue
        yield entry


def _all(chart: OpenChart) -> list[Entry]:
    return [*chart, *(one for versions in chart.older.values() for one in versions)]


def _missing(kind: str, identifier: str) -> Refused:
    return Refused("gateway.not_found", f"{kind}/{identifier} is not in any chart that you have open")


async def _one(request: web.Request, entry: Entry) -> web.StreamResponse:
    if entry.deleted:
        raise Refused("gateway.deleted", f"in version {entry.version}")
    declare_entry(entry)  # A 304 response also reveals the version.
    headers: dict[str, str] = {hdrs.ETAG: history.etag(entry)}
    if entry.recorded_ms:
        headers[hdrs.LAST_MODIFIED] = http_date(entry.recorded_ms)
    known = [one.strip() for one in request.headers.get(hdrs.IF_NONE_MATCH, "").split(",")]
    if "*" in known or headers[hdrs.ETAG] in known or f'"{entry.version}"' in known:
        return web.Response(status=304, headers={**headers, hdrs.CACHE_CONTROL: "no-store"})
    subset = request.app[SUBSET](entry, request.query.items()) if SUBSET in request.app else None
    return await fhir_response(request, subset or raw(entry), headers=headers)


def _content(binary: Entry) -> bytes:
    """Return a Binary's decoded data, or empty bytes if it is not valid base64."""
    try:
        return base64.b64decode(str(binary.resource.get("data", "")))
    except ValueError:
        return b""


def _wants_fhir(request: web.Request) -> bool:
    """Return whether the client explicitly accepts a FHIR format, rather than `*/*`."""
    if "_format" in request.query:
        return True
    if "*/*" in request.headers.get(hdrs.ACCEPT, "*/*"):
        return False
    try:
        format_of(request)
    except Refused:
        return False
    return True
