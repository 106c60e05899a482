"""The routes with which staff move misfiled records from a chart to the right patient.

    GET  /staff/moves/PATIENT/RECORD    list the records that belong to a record
    POST /staff/moves/PATIENT           {"records": [RECORD, ...], "to": PATIENT, "reason": "..."}

A move is one transaction of the FHIR endpoint's writer, like an update that changes a resource's subject. The queue
stores it atomically. It then replaces each record in the wrong chart by a deleted version, which the ledger announces
as a correction, and requests the erasure of the earlier versions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web

from consilium.client.documents.listings import facts_of
from consilium.client.operations.charts import moving
from consilium.client.operations.charts.parts import family_of
from consilium.client.operations.records.records import general_compartment
from consilium.client.session import Session
from consilium.contracts.kernel.classes import RESTRICTED
from consilium.contracts.records.records import RECORDS
from consilium.gateway.protocols.ihe.wiring import ExchangeProfiles
from consilium.gateway.protocols.rest.addresses import base_of
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.outcomes import HttpError
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.protocols.writes.errors import CONFLICT, INVALID
from consilium.gateway.protocols.writes.misfiled import destination_of
from consilium.gateway.protocols.writes.pending_writes import PendingWrites
from consilium.gateway.protocols.writes.references import links_in
from consilium.gateway.protocols.writes.requests import WriteRequest
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.merged import with_other_accounts
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.workflows.moves.moved_content import ContentRewriter, names_patient
from consilium.gateway.workflows.moves.related_records import RelatedRecords, reference_to
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.ingest.classification.institution_table import network_table_of
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.fingerprints import holds_original
from consilium.ingest.matching.moved_copies import STAFF_CLIENT
from consilium.ingest.queue.inbox import schedule_erasure
from consilium.ledger.errors import Refused

RECORDS_MAX: Final = 500
REASON_CHARS_MAX: Final = 200
PATH: Final = f"{ROOT}/moves/{{patient:[0-9a-f]{{32}}}}"
_RESTRICTED_LABEL: Final = {"system": "urn:consilium:category", "code": "restricted"}
"""The classifier restricts a resource with this label even if it has other categories, unlike one with the label R."""

_Id = Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{32}\Z")]
_Labels = list[dict[str, str]]


class MoveRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The ids of the current versions to move, the right patient's account, and the reason for the audit log."""

    records: Annotated[list[_Id], msgspec.Meta(min_length=1, max_length=RECORDS_MAX)]
    to: _Id
    reason: Annotated[str, msgspec.Meta(max_length=REASON_CHARS_MAX, pattern=r"\S")]


class MoveResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """`withdrawn` lists the originals that have left the wrong chart without a copy, because they name its patient,
    have records that stay with her, or are closed to the requester.

    `left` lists the parts that stay in her chart, such as a specimen that other results need.
    """

    withdrawn: list[str]
    left: list[str] = []


class RecordMoves:
    """Handles the routes. `institution` is the institution's session."""

    def __init__(self, exchange: ExchangeProfiles, writes: PendingWrites, institution: Session) -> None:
        self._directory = exchange.directory
        self._writer = exchange.writer
        self._writes = writes
        self._institution = institution
        self._database = writes.store.database
        self._table = network_table_of(self._database.config)
        self._earlier_classes = EarlierClasses(exchange.journal, institution.wallet)

    def routes(self, token_resolver: TokenResolver) -> list[web.RouteDef]:
        """Return the routes."""

        async def list_related(request: web.Request) -> web.Response:
            requester = await person(request, token_resolver)
            chart, related = await self._open(request, requester, request.match_info["record"])
            (record,) = _find(chart, related, [request.match_info["record"]])
            group = await asyncio.to_thread(related.group_of, record)
            request_facts.report_read([chart.patient])
            return private_json_response({"related": [entry.record.hex() for entry in group]})

        async def move(request: web.Request) -> web.Response:
            requester = await person(request, token_resolver)
            body = await read_value(request, MoveRequest)
            chart, related = await self._open(request, requester, body.records[0])
            return private_json_response(await self._move(requester, chart, related, body, base_of(request)))

        return [web.get(f"{PATH}/{{record:[0-9a-f]{{32}}}}", list_related), web.post(PATH, move)]

    async def _open(
        self, request: web.Request, requester: FhirRequester, record_id: str
    ) -> tuple[OpenChart, RelatedRecords]:
        """Open the chart that has a record. The portal shows the records of merged accounts under one patient."""
        patient = bytes.fromhex(request.match_info["patient"])
        request_facts.report(patients=[patient])
        if not await self._directory.findable(requester, [patient]):
            raise Refused("gateway.denied")
        chart = await self._writes.open(requester, patient)
        for account_chart in await with_other_accounts(self._writes, request.app[GATE], requester, chart):
            versions = chain(account_chart, *account_chart.older.values())
            if any(version.record.hex() == record_id for version in versions):
                chart = account_chart
        return chart, await asyncio.to_thread(RelatedRecords, chart, self._institution.identity)

    async def _move(
        self,
        requester: FhirRequester,
        chart: OpenChart,
        related: RelatedRecords,
        body: MoveRequest,
        base: str,
    ) -> MoveResult:
        right_patient = bytes.fromhex(body.to)
        if right_patient == chart.patient:
            raise Refused("gateway.bad_request", "to: the records are in this patient's chart already")
        if not await self._directory.own_accounts(requester, [right_patient]):
            raise Refused("gateway.denied")
        request_facts.report_change_reason(chart.patient, body.reason.strip())
        if (earlier_result := await self._earlier_result(chart, body)) is not None:
            # The first request may have failed after its write.
            family = await family_of(self._institution, chart.patient, list(map(bytes.fromhex, body.records)))
            await self._withdraw_originals(
                original_id
                for original_id in family.originals
                if family.chart.lines[original_id].later is None and family.chart.links[original_id].converted
            )
            return earlier_result
        records = _find(chart, related, body.records)
        record_ids = [record.record for record in records]
        family = await family_of(self._institution, chart.patient, record_ids)
        selection = await asyncio.to_thread(family.select, "move")
        records += related.among((selection.taken | selection.left & family.originals).difference(record_ids))
        # A part stays if other records need it, or if the requester may not read it.
        left_ids = {
            part_id
            for part_id in (family.results | family.files | family.originals)
            & (selection.left | selection.taken)
            if family.chart.lines[part_id].later is None
        }.difference(record.record for record in records)
        labels = {
            await self._writes.whole(requester, record): await self._labels(record) for record in records
        }
        right_details = [
            entry.resource
            for details in await self._directory.demographics(requester, [right_patient], current_only=True)
            for entry in details
        ]
        requests = await asyncio.to_thread(
            _requests, chart, related, labels, right_patient, right_details, selection.left
        )
        await self._writer.write(replace(requester, client=STAFF_CLIENT), requests, base)
        withdrawn_ids = {request.id for request in requests if request.method == "DELETE"}
        closed_ids = sorted(left_ids & family.originals)
        await self._withdraw_originals(closed_ids)
        return MoveResult(
            [record.record.hex() for record in records if record.id in withdrawn_ids]
            + [*map(bytes.hex, closed_ids)],
            sorted(part_id.hex() for part_id in left_ids - family.originals),
        )

    async def _withdraw_originals(self, original_ids: Iterable[bytes]) -> None:
        for original_id in original_ids:
            verdict = await moving.withdraw(self._institution, original_id)
            if verdict.outcome == "pending":
                await self._database.run(schedule_erasure, self._database, verdict.erasure, verdict.due_ms)

    async def _earlier_result(self, chart: OpenChart, body: MoveRequest) -> MoveResult | None:
        """Return the result of the same move, if an earlier request has carried it out."""
        former_versions = {
            entry.record.hex(): entry
            for key, versions in chart.older.items()
            if chart.find(*key) is None
            for entry in versions
        }
        withdrawn = []
        for record_id in body.records:
            if (entry := former_versions.get(record_id)) is None:
                return None
            destination = await self._database.query(destination_of, self._writes.store, entry)
            if destination not in (b"", bytes.fromhex(body.to)):
                return None
            withdrawn += [] if destination else [record_id]
        return MoveResult(withdrawn)

    async def _labels(self, entry: Entry) -> _Labels:
        """Return the labels that keep a record's sensitive categories, which its content alone may not explain."""
        record = await self._institution.state(RECORDS, entry.record)
        if record is None:
            raise HttpError(
                "gateway.stale", "the record is still being saved; try again in a moment", CONFLICT
            )
        if record.compartment == (await general_compartment(self._institution, entry.patient))[0]:
            # A file from `records send` has no label, without which the classifier would restrict it.
            is_unlabelled_file = facts_of(entry.resource).title and not entry.resource["meta"].get("security")
            return [{"system": self._table.confidentiality_system, "code": "N"}] if is_unlabelled_file else []
        name = f"{entry.type}/{entry.record.hex()}"
        noted = await self._database.query(self._earlier_classes.by_reference, entry.patient, [name])
        return [
            {"system": self._table.sensitivity_system, "code": label}
            if category != RESTRICTED and (label := self._table.label_of(category))
            else _RESTRICTED_LABEL
            for category in noted.get(name) or sorted(entry.categories or [RESTRICTED])
        ]


def _find(chart: OpenChart, related: RelatedRecords, record_ids: Sequence[str]) -> list[Entry]:
    """Return the entries with these record ids. Raises Refused unless staff here may move all of them."""
    entries_by_record = {entry.record.hex(): entry for entry in chart if not entry.is_generated}
    entries = []
    for record_id in dict.fromkeys(record_ids):
        if (entry := entries_by_record.get(record_id)) is None:
            raise HttpError("gateway.stale", f"record {record_id} is no longer in this chart", CONFLICT)
        if not related.is_movable(entry):
            detail = f"record {record_id} is not one of this institution's clinical records"
            raise Refused("gateway.bad_request", detail)
        entries.append(entry)
    return entries


def _requests(
    chart: OpenChart,
    related: RelatedRecords,
    labels: Mapping[Entry, _Labels],
    right_patient: bytes,
    right_details: Sequence[Mapping[str, Any]],
    shared_ids: Collection[bytes],
) -> list[WriteRequest]:
    """Return the writes that move the records in `labels`, and copy the shared resources that they need."""
    wrong_details = [entry.resource for entry in chart.of_types(["Patient"]) if entry.record]
    withdrawn = [
        entry
        for entry in labels
        if holds_original(entry.resource)
        and (
            entry.record in shared_ids
            or not wrong_details
            or names_patient({"content": entry.resource["content"]}, wrong_details, right_details)
        )
    ]
    moved = [entry for entry in labels if entry not in withdrawn]
    shared = related.shared_by(moved)
    carried = set(map(reference_to, [*moved, *shared]))
    for link in (link for entry in moved for link in links_in(entry.resource)):
        if link.is_url and link.text.startswith("Binary/") and link.text not in carried:
            raise Refused(
                "gateway.bad_request", f"the attached file {link.text} is too large or cannot be read"
            )
    rewriter = ContentRewriter(chart.patient, right_patient, carried)
    requests = [WriteRequest("DELETE", entry.type, entry.id, version=entry.version) for entry in withdrawn]
    for entry in (*moved, *shared):
        resource = rewriter.rewrite(entry.resource, labels.get(entry, ()))
        if entry in shared:
            request = WriteRequest("POST", entry.type)
        elif names_patient(resource, wrong_details, right_details):
            raise HttpError("records.names_wrong_patient", f"{entry.type} {entry.record.hex()}", INVALID)
        else:
            request = WriteRequest("PUT", entry.type, entry.id, version=entry.version)
        requests.append(replace(request, raw=encode(resource), value=resource))
    return [
        replace(request, index=index, right_patient=right_patient, returns_resource=False)
        for index, request in enumerate(requests)
    ]
