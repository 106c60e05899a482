"""Routes for read, vread, history, `Patient/[id]/$everything` and original records.

`Binary/[record]` returns any record's original bytes, wrapped in a Binary if the client accepts only FHIR.
`Provenance/[id]/$receipt` returns the proof of a record's ledger entry.

Source: FHIR R4 http.html#read, #vread, #history; operation-patient-everything.html; binary.html.
"""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial, wraps
from typing import Any, Final

from aiohttp import hdrs, web
from aiohttp.typedefs import Handler

from consilium.client.documents.listings import facts_of
from consilium.contracts.records.records import RECORDS
from consilium.formats import strict
from consilium.formats.fhir import definitions
from consilium.formats.terminology import MEDICATIONS
from consilium.gateway.protocols.rest import documents, downloads, history
from consilium.gateway.protocols.rest.addresses import ID, ROOT, TYPE, base_of, chart_of, self_of
from consilium.gateway.protocols.rest.authentication import (
    TokenResolver,
    authenticate_request,
    requester_practitioner,
)
from consilium.gateway.protocols.rest.bundles import (
    bundle_entry,
    declare_entry,
    ignored_entries,
    raw,
    searchset,
)
from consilium.gateway.protocols.rest.enforcement import ADMITTED, GATE
from consilium.gateway.protocols.rest.paging import page_of
from consilium.gateway.protocols.rest.parameters import OperationParameters, prefer_values, read_parameters
from consilium.gateway.protocols.rest.responses import (
    JSON,
    SUBSET,
    attachment,
    fhir_response,
    format_of,
    http_date,
)
from consilium.gateway.protocols.rest.senders import SENDERS, charts_of
from consilium.gateway.shared.charts.chart import Charts, Entry, OpenChart, keep_open
from consilium.gateway.shared.charts.links import link_warnings
from consilium.gateway.shared.charts.locating import is_forbidden_id, not_found_error, open_by_resource_ids
from consilium.gateway.shared.charts.medication_states import with_medication_states, with_state_in
from consilium.gateway.shared.charts.merged import (
    NOT_OPENED,
    as_one_chart,
    shown_under,
    with_other_accounts,
)
from consilium.gateway.shared.charts.pressures import halves_of, panel_id
from consilium.gateway.shared.charts.provenance import (
    NO_INSTITUTIONS,
    PREFIX,
    PROVENANCE,
    Institutions,
    Provenances,
)
from consilium.gateway.shared.charts.shared import opened_anywhere
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.disclosures import Disclosure
from consilium.gateway.shared.gate.token_limits import (
    may_read,
    require_any_read_scope,
    require_scope,
)
from consilium.ingest.validation.periods import data_period
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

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
    token_resolver: TokenResolver, charts: Charts, institutions: Institutions = NO_INSTITUTIONS
) -> list[web.RouteDef]:
    """Return the read routes. The `institutions` are served as Organization resources."""
    reader = _Reader(token_resolver, charts, institutions)
    everything_path = f"{ROOT}/Patient/{ID}/$everything"
    return [
        web.get(everything_path, reader.everything),
        web.post(everything_path, reader.everything),
        web.get(f"{ROOT}/{PROVENANCE}/{ID}/$receipt", _concealing(reader.receipt, PROVENANCE)),
        web.get(f"{ROOT}/Binary/{ID}", _concealing(reader.original, "Binary")),
        web.get(f"{ROOT}/{TYPE}/{ID}", _concealing(reader.read)),
        web.get(f"{ROOT}/{TYPE}/{ID}/_history", _concealing(reader.history)),
        web.get(
            f"{ROOT}/{TYPE}/{ID}/_history/{{version:[A-Za-z0-9.\\-]{{1,64}}}}", _concealing(reader.vread)
        ),
    ]


def _concealing(handler: Handler, route_type: str = "") -> Handler:
    """Answer a forbidden id like an unknown one in strict mode, where asking for a reason would confirm the record."""

    @wraps(handler)
    async def handle(request: web.Request) -> web.StreamResponse:
        try:
            return await handler(request)
        except Refused as refusal:
            resource_type, resource_id = route_type or request.match_info["type"], request.match_info["id"]
            if (
                refusal.code == "gateway.reason_required"
                and resource_type != "Patient"
                and request[ADMITTED].patient is None  # A launch needs the reason for every id.
                and await is_forbidden_id(request.app[GATE], request[ADMITTED], resource_id.partition(".")[0])
            ):
                raise not_found_error(resource_type, resource_id) from None
            raise

    return handle


class _Reader:
    def __init__(self, token_resolver: TokenResolver, charts: Charts, institutions: Institutions) -> None:
        self._token_resolver = token_resolver
        self._charts = charts
        self._institutions = institutions
        self._organizations = {organization.id: organization for organization in institutions.organizations()}

    async def read(self, request: web.Request) -> web.StreamResponse:
        requester = await authenticate_request(request, self._token_resolver)
        resource_type, resource_id = request.match_info["type"], request.match_info["id"]
        if (resource_type, resource_id) == ("Practitioner", requester.session.identity.hex()):
            return await fhir_response(request, requester_practitioner(requester))
        require_scope(requester, "r", resource_type)
        senders = request.app.get(SENDERS)
        if senders is not None and (
            entry := await senders.writes.recorded_newest(requester, resource_type, resource_id)
        ):
            return await self._respond(request, requester, entry)
        queued_version = await _queued_version(request, requester, resource_type)
        return await self._respond(
            request, requester, queued_version or (await self._versions(request, requester))[0]
        )

    async def _respond(
        self, request: web.Request, requester: FhirRequester, entry: Entry
    ) -> web.StreamResponse:
        (entry,) = await self._with_state(request, requester, [entry])
        return await _resource_response(request, entry)

    async def _with_state(
        self, request: web.Request, requester: FhirRequester, versions: list[Entry]
    ) -> list[Entry]:
        """Mark a medication's versions with its state. A writer can read a queued one even if no chart opens."""
        if versions[0].type not in MEDICATIONS:
            return versions
        reader = replace(requester, searched_types=frozenset({versions[0].type}), permitted_only=True)
        charts = charts_of(request, self._charts)
        try:
            chart = await charts.open(reader, versions[0].patient)
            person_charts = await with_other_accounts(charts, request.app[GATE], reader, chart)
        except Refused as refusal:
            if refusal.code not in NOT_OPENED and not is_node_error(refusal):
                raise
            return versions
        return await with_state_in(await as_one_chart(person_charts), versions, requester.session.clock_ms)

    async def vread(self, request: web.Request) -> web.StreamResponse:
        requester = await authenticate_request(request, self._token_resolver)
        resource_type, version = request.match_info["type"], request.match_info["version"]
        require_scope(requester, "r", resource_type)
        queued_version = await _queued_version(request, requester, resource_type)
        for entry in (
            [queued_version]
            if queued_version and queued_version.version == version
            else await self._versions(request, requester)
        ):
            if entry.version == version:
                if facts_of(entry.resource).title and not _wants_fhir(
                    request
                ):  # This is an upload's Location.
                    return await _binary_response(request, requester, entry)
                return await self._respond(request, requester, entry)
        raise not_found_error(resource_type, request.match_info["id"])

    async def history(self, request: web.Request) -> web.StreamResponse:
        requester = await authenticate_request(request, self._token_resolver)
        require_scope(requester, "r", request.match_info["type"])
        parameters = await read_parameters(request, history.PARAMETERS)
        versions = await self._with_state(request, requester, await self._versions(request, requester))
        versions = [shown_under(entry, requester.patient) for entry in versions]
        return await fhir_response(request, history.bundle(request, parameters, versions))

    async def everything(self, request: web.Request) -> web.StreamResponse:
        requester = await authenticate_request(request, self._token_resolver)
        require_scope(requester, "r", "Patient")
        parameters = await read_parameters(request, EVERYTHING)
        types = parameters.resource_types("_type")
        reader = replace(
            requester,
            searched_types=frozenset() if PROVENANCE in types else types,
            accepts_incomplete="wait=0" in prefer_values(request),
        )
        charts = charts_of(request, self._charts)
        chart = await charts.open(reader, chart_of(request.match_info["id"]))
        person_charts = await with_other_accounts(charts, request.app[GATE], reader, chart)
        chart = await with_medication_states(await as_one_chart(person_charts), requester.session.clock_ms)
        base = base_of(request)
        filtered_entries = await asyncio.to_thread(
            lambda: list(_filter_entries(chart, parameters))
        )  # Filtering may parse 10,000 dates, so it runs in a thread.
        readable_entries = [entry for entry in filtered_entries if may_read(requester, entry.type)]
        if (order := parameters.single_value("_sort")) == NEWEST_FIRST:
            readable_entries.reverse()
        elif order is not None:
            raise Refused("gateway.bad_request", f"_sort={order[:100]}: only {NEWEST_FIRST} is supported")
        page, next_url = page_of(request, parameters, readable_entries)
        entries = [*(bundle_entry(entry, base) for entry in page), *ignored_entries(parameters.ignored)]
        entries += await link_warnings(request.app[GATE], requester, *person_charts)
        bundle = searchset(
            entries, self_of(request), len(readable_entries), next_url, is_incomplete=chart.is_incomplete
        )
        return await fhir_response(request, bundle)

    async def original(self, request: web.Request) -> web.StreamResponse:
        """Serve a record's original bytes, wrapped in a Binary if the client accepts only FHIR."""
        requester = await authenticate_request(request, self._token_resolver)
        request_facts.report(transaction="ITI-68")
        require_any_read_scope(requester)  # The record's type is known only after its chart is opened.
        binary_id = request.match_info["id"]
        record_hex = binary_id.partition(".")[0]
        queued_version = await _queued_version(request, requester, "Binary")
        if queued_version is not None and not documents.metadata_id(
            queued_version
        ):  # A shared document needs its chart.
            return await _binary_response(request, requester, queued_version)
        senders = request.app.get(SENDERS)
        patient = (
            None if senders is None else await senders.writes.patient_of(requester, "Binary", record_hex)
        )
        written_charts = await self._written_charts(
            request, requester, patient, partial(_has_original, record_hex)
        )
        for chart in written_charts or await self._candidate_charts(request, requester, "Binary", record_hex):
            if versions := chart.versions("Binary", binary_id):
                request_facts.report(patients=[chart.patient])
                require_scope(requester, "r", "Binary")
                if documents.metadata_id(versions[0]):
                    await _require_visible(request, versions[0])
                documents.require_current(versions[0], chart)
                return await _binary_response(request, requester, versions[0])
            for entry in _all_versions(chart):
                if entry.original and entry.record.hex() == record_hex:
                    request_facts.report(patients=[chart.patient])
                    require_scope(requester, "r", entry.type)
                    declare_entry(entry)
                    return await _original_response(request, requester, entry, binary_id)
        raise self._absence_error(requester, "Binary", binary_id)

    async def receipt(self, request: web.Request) -> web.StreamResponse:
        """Serve a state receipt. A transaction receipt could reveal other records, which the requester may not read."""
        requester = await authenticate_request(request, self._token_resolver)
        require_scope(requester, "r", PROVENANCE)
        await read_parameters(request, ())
        provenance = (await self._provenance(request, requester))[0]
        declare_entry(provenance)
        if await requester.session.state(RECORDS, provenance.record) is None:
            raise Refused("gateway.not_found", "the record is not on the ledger yet, so it has no receipt")
        receipt = await requester.session.rpc.outsiders_state_receipt(RECORDS.key(provenance.record))
        return attachment(receipt, "application/octet-stream", f"{provenance.record.hex()}.receipt")

    async def _provenance(self, request: web.Request, requester: FhirRequester) -> list[Entry]:
        """Return the versions of the requested derived Provenance, newest first. There is at least one."""
        provenance_id, senders = request.match_info["id"], request.app.get(SENDERS)
        provenances = Provenances(self._institutions, base_of(request), partial(may_read, requester))

        def has_record(chart: OpenChart) -> bool:
            return bool(provenances.versions(chart, provenance_id))

        for chart in await self._charts_with(request, requester, provenance_id, has_record):
            if versions := provenances.versions(chart, provenance_id):
                return versions
        patient = None
        if senders is not None:
            patient = await senders.writes.patient_of(
                requester, PROVENANCE, provenance_id.removeprefix(PREFIX)
            )
        for chart in await self._written_charts(request, requester, patient, has_record):
            return provenances.versions(chart, provenance_id)
        raise not_found_error(PROVENANCE, provenance_id)

    async def _written_charts(
        self,
        request: web.Request,
        requester: FhirRequester,
        patient: bytes | None,
        has_resource: Callable[[OpenChart], bool],
    ) -> list[OpenChart]:
        """Open the chart for which the queue has accepted a resource, if it shows the requester that resource."""
        charts = charts_of(request, self._charts)
        for chart in await charts.open_many(requester.for_locating(), [patient]) if patient else ():
            if has_resource(chart):
                await keep_open(charts, requester, chart.patient)
                return [chart]
        return []

    async def _versions(self, request: web.Request, requester: FhirRequester) -> list[Entry]:
        """Return all readable versions of the requested resource, newest first. There is at least one."""
        resource_type, resource_id = request.match_info["type"], request.match_info["id"]
        if resource_type == PROVENANCE and resource_id.startswith(PREFIX):
            return await self._provenance(request, requester)
        if resource_type == "Organization" and resource_id in self._organizations:
            return [self._organizations[resource_id]]
        senders = request.app.get(SENDERS)
        if resource_type == "Patient" and not any(
            chart.patient.hex() == resource_id for chart in self._charts.opened(requester)
        ):  # Another author's Patient has the id of its record, and not that of the account.
            with suppress(Refused):  # Opening the id as an account reports the error.
                for chart in await open_by_resource_ids(
                    self._charts, request.app[GATE], requester, [resource_id]
                ):
                    if versions := chart.versions(resource_type, resource_id):
                        return versions
        if senders is not None and (
            versions := await senders.writes.versions(requester, resource_type, resource_id)
        ):
            return versions
        for chart in await self._candidate_charts(request, requester, resource_type, resource_id):
            if versions := chart.versions(resource_type, resource_id):
                request_facts.report(patients=[chart.patient])
                return versions
        if resource_type == "Observation" and (source_id := panel_id(resource_id)) != resource_id:
            for chart in await self._candidate_charts(request, requester, resource_type, source_id):
                panels = (
                    chart.versions(resource_type, source_id) if chart.find(resource_type, source_id) else []
                )
                halves = [half for panel in panels for half in halves_of(panel) if half.id == resource_id]
                if halves and halves[0].version == panels[0].version:
                    request_facts.report(patients=[chart.patient])
                    return halves
        raise self._absence_error(requester, resource_type, resource_id)

    def _absence_error(self, requester: FhirRequester, resource_type: str, resource_id: str) -> Refused:
        """Return the error for a resource that no open chart has. A lost or arriving record must not seem absent."""
        if any(resource_id in chart.lost_resource_ids for chart in self._charts.opened(requester)):
            return Refused("gateway.records_missing", f"no custodian has {resource_type}/{resource_id}")
        if loading_charts := [chart for chart in self._charts.opened(requester) if chart.is_loading]:
            return loading_charts[0].incompleteness_error()
        return not_found_error(resource_type, resource_id)

    async def _candidate_charts(
        self, request: web.Request, requester: FhirRequester, resource_type: str, resource_id: str
    ) -> Sequence[OpenChart]:
        """Return the charts to look in: the requested Patient's, or those that may have the resource."""
        if resource_type == "Patient" and not any(
            open_chart.find(resource_type, resource_id) is not None
            for open_chart in self._charts.opened(requester)
        ):
            return [await self._charts.open(requester, chart_of(resource_id))]

        def has_resource(chart: OpenChart) -> bool:
            return bool(chart.versions(resource_type, resource_id))

        has_original = partial(_has_original, resource_id)
        return await self._charts_with(
            request, requester, resource_id, has_original if resource_type == "Binary" else has_resource
        )

    async def _charts_with(
        self,
        request: web.Request,
        requester: FhirRequester,
        resource_id: str,
        has_resource: Callable[[OpenChart], bool],
    ) -> Sequence[OpenChart]:
        """Open the launch patient's charts, or else the chart that has a resource."""
        charts, gate = charts_of(request, self._charts), request.app[GATE]
        if requester.patient is not None:
            chart = await charts.open(requester, requester.patient)
            return (
                [chart] if has_resource(chart) else await with_other_accounts(charts, gate, requester, chart)
            )
        if not any(map(has_resource, self._charts.opened(requester))) and (
            located_charts := await open_by_resource_ids(charts, gate, requester, [resource_id])
        ):
            return located_charts
        # This ledger does not know the records of another network's charts.
        open_charts = await opened_anywhere(self._charts, requester, has_resource)
        patients = [chart.patient for chart in open_charts if has_resource(chart)]
        return await charts.open_many(requester, patients) if patients else []


async def _queued_version(request: web.Request, requester: FhirRequester, resource_type: str) -> Entry | None:
    """Return the requester's own version of the requested resource, if it is still queued."""
    senders = request.app.get(SENDERS)
    return (
        None
        if senders is None
        else await senders.writes.own_newest(requester, resource_type, request.match_info["id"])
    )


async def _binary_response(
    request: web.Request, requester: FhirRequester, binary: Entry
) -> web.StreamResponse:
    require_scope(requester, "r", "Binary")
    declare_entry(binary)
    is_wrapped = _wants_fhir(request)
    if documents.metadata_id(binary):
        is_wrapped = documents.is_sent_as_resource(request, binary, accepts_fhir=is_wrapped)
    if binary.deleted or is_wrapped:
        return await _resource_response(request, binary)
    if record_id := downloads.streamed_record(binary):
        return await downloads.record_download(
            request, requester, binary, record_id, binary.resource, is_wrapped=False
        )
    return await _content_response((await downloads.whole(request, requester, binary)).resource)


async def _original_response(
    request: web.Request, requester: FhirRequester, entry: Entry, binary_id: str
) -> web.StreamResponse:
    """Serve a record as its author sent it, or one of its attachments if the id has the form `RECORD.NUMBER`."""
    is_wrapped = _wants_fhir(request)
    if "." in binary_id:
        file = await downloads.attached_file(request, requester, entry, binary_id)
        return await (fhir_response(request, file) if is_wrapped else _content_response(file))
    binary = {"resourceType": "Binary", "id": binary_id, "contentType": JSON}
    if entry.is_listed:
        return await downloads.record_download(
            request, requester, entry, entry.record, binary, is_wrapped=is_wrapped
        )
    if not is_wrapped:
        return attachment(entry.original, JSON)
    return await fhir_response(request, {**binary, "data": base64.b64encode(entry.original).decode()})


def _filter_entries(chart: OpenChart, parameters: OperationParameters) -> Iterator[Entry]:
    """Yield the entries that match `_type`, `_since`, `start` and `end`. Undated entries pass the care date filter."""
    types = parameters.resource_types("_type")
    since, start, end = (parameters.time(name) for name in ("_since", "start", "end"))
    for entry in chart:
        changed_ms = max(entry.recorded_ms, entry.state_changed_ms)
        if (types and entry.type not in types) or (since and changed_ms < (since.start_ms or 0)):
            continue
        if start or end:
            care_period = data_period(entry.resource, strict.date_zone()) if entry.type != "Patient" else None
            is_before = (
                start
                and care_period
                and care_period.end_ms is not None
                and care_period.end_ms <= (start.start_ms or 0)
            )
            is_after = (
                end and care_period and end.end_ms is not None and (care_period.start_ms or 0) >= end.end_ms
            )
            if is_before or is_after:
                continue
        yield entry


def _all_versions(chart: OpenChart) -> list[Entry]:
    return [*chart, *(older_version for versions in chart.older.values() for older_version in versions)]


def _has_original(record_hex: str, chart: OpenChart) -> bool:
    return bool(chart.versions("Binary", record_hex)) or any(
        entry.record.hex() == record_hex for entry in _all_versions(chart)
    )


async def _require_visible(request: web.Request, entry: Entry) -> None:
    """Ask the gate before an error that confirms a resource, because the gate does not check errors."""
    if await request.app[GATE].withheld(
        request[ADMITTED], [Disclosure(entry.type, entry.patient, entry.record)]
    ):
        request_facts.report_refusal([entry.patient])
        if entry.type == "Patient":
            raise Refused("gateway.denied")
        raise not_found_error(entry.type, request.match_info["id"])


async def _resource_response(request: web.Request, entry: Entry) -> web.StreamResponse:
    if entry.deleted:
        await _require_visible(request, entry)
        raise Refused("gateway.deleted", f"the resource was deleted in version {entry.version}")
    declare_entry(entry)  # A 304 response also reveals the version.
    headers: dict[str, str] = {hdrs.ETAG: history.etag(entry)}
    if entry.recorded_ms:
        headers[hdrs.LAST_MODIFIED] = http_date(entry.recorded_ms)
    cached_etags = [etag.strip() for etag in request.headers.get(hdrs.IF_NONE_MATCH, "").split(",")]
    is_cached = (
        "*" in cached_etags or headers[hdrs.ETAG] in cached_etags or f'"{entry.version}"' in cached_etags
    )
    if is_cached and not entry.state_changed_ms:  # A medication's state changes without a new version.
        return web.Response(status=304, headers={**headers, hdrs.CACHE_CONTROL: "no-store"})
    if request.query.get("_summary", "false") in ("false", "data"):
        if record_id := downloads.streamed_record(entry):
            return await downloads.record_download(
                request, request[ADMITTED], entry, record_id, entry.resource, is_wrapped=True
            )
        entry = await downloads.whole(request, request[ADMITTED], entry)
    entry = shown_under(entry, request[ADMITTED].patient)
    subset = request.app[SUBSET](entry, request.query.items()) if SUBSET in request.app else None
    return await fhir_response(request, subset or raw(entry), headers=headers)


async def _content_response(binary: Mapping[str, Any]) -> web.StreamResponse:
    """Serve a Binary's decoded data, which is empty if it is not valid base64."""
    try:
        content = await asyncio.to_thread(base64.b64decode, str(binary.get("data", "")))
    except ValueError:
        content = b""
    return attachment(content, str(binary.get("contentType", "")))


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
