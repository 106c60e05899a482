"""Check draft orders against a chart that is read from the network, for commands that have no gateway."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from consilium.appkit.cli.naming import NameSource
from consilium.appkit.cli.nodes import Node
from consilium.client.operations.charts import charts, own_records
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.charts.scope import Scope, scope_of
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.session import Session
from consilium.formats import dates
from consilium.formats.decision_support import RESOURCE_TYPES, Card, Chart, ChartRecord, Rules, checks
from consilium.formats.fhir import values
from consilium.formats.fhir.urn_targets import UrnTargets
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import Tables
from consilium.ledger.errors import Refused

PURPOSE: Final = "TREAT"
READ_TIMEOUT_S: Final = 60.0
COPY_WAIT_S: Final = 1.0
_DELETED: Final = ("urn:consilium:written", "deleted")
_PATIENT_SUPPLIED_TYPES: Final = ("Immunization", "Observation")


async def advise(
    session: Session,
    patient: bytes,
    orders: Sequence[Resource],
    tables: Tables | None = None,
    node: Node | None = None,
) -> list[Card]:
    """Read a patient's chart as a practitioner, and check draft orders against it.

    The patient's access log shows the read. If the chart cannot be read, it returns a `not-checked` card.

    Args:
        session: The practitioner's session at their institution's node.
        patient: The patient's account.
        orders: MedicationRequests, and the Medications to which they refer.
        tables: The institution's tables.
        node: The command's node, which knows the institutions' names.
    """
    try:
        async with asyncio.timeout(READ_TIMEOUT_S):
            record_lines, scope = await asyncio.gather(
                records_of(session.rpc, patient), scope_of(session, PURPOSE, patient)
            )
            opened_records, is_complete = await _read_records(session, patient, record_lines, scope)
    except (Refused, TimeoutError) as error:
        return checks.unreadable(error.code if isinstance(error, Refused) else "timeout")
    if not opened_records and not scope.has_all_general:
        return checks.not_checked(checks.NO_ACCESS)
    gaps = [checks.OWN_RECORDS_ONLY] * (not scope.has_all_general) + [checks.MISSING_RECORDS] * (
        not is_complete
    )

    def check() -> list[Card]:
        records = _records(
            patient, opened_records, {line.record: line for line in record_lines}, _names(node)
        )
        return checks.check_orders(
            Chart(records, Rules(tables), dates.day_of(session.clock_ms)), orders, gaps
        )

    return await asyncio.to_thread(check)


async def _read_records(
    session: Session, patient: bytes, lines: Sequence[RecordLine], scope: Scope
) -> tuple[list[Opened], bool]:
    """Return the current records that the reader may see, and whether all of them could be retrieved."""
    institution = (await session.identity_of(session.identity)).sponsor or session.identity
    visible_lines = [
        line for line in lines if line.visible and not (line.written is not None and line.written.is_hidden)
    ]
    current_lines = newest_lines(lines, [line for line in visible_lines if not line.is_placeholder])
    own_record_ids = [
        line.record for line in current_lines if line.author == institution and not scope.denies(line)
    ]
    other_record_ids = [
        line.record for line in current_lines if line.author != institution and scope.permits(line)
    ]
    try:
        own_read = await own_records.read_own(session, PURPOSE, patient, own_record_ids, partial=True)
        opened_records, is_complete = list(own_read.opened), not own_read.withheld
    except Refused:  # The other institutions' records are still worth checking.
        opened_records, is_complete = [], False
    requester = charts.Asker(automated=True)
    try:
        async for part in charts.read_records(
            session,
            session.rpc,
            PURPOSE,
            other_record_ids,
            requester,
            patience_s=COPY_WAIT_S,
            with_files=True,
        ):
            opened_records += part.opened
            is_complete &= not part.files
    except Refused:
        is_complete = False
    return opened_records, is_complete


def _records(
    patient: bytes,
    opened_records: Sequence[Opened],
    lines: Mapping[bytes, RecordLine],
    names: Mapping[bytes, str],
) -> list[ChartRecord]:
    """Decode the records. Authors' ids may collide, so each resource and each reference gets the record's id."""
    decoded_records = []
    targets: defaultdict[bytes, dict[str, str]] = defaultdict(dict)
    urns: defaultdict[bytes, UrnTargets] = defaultdict(UrnTargets)
    lines_by_correction = {line.later: line for line in lines.values() if line.later is not None}
    for opened_record in opened_records:
        line, resource = lines[opened_record.record], _decoded(opened_record.payload)
        kind, tags = (
            resource.get("resourceType"),
            [meta.get("tag") for meta in values.parts(resource.get("meta"))],
        )
        is_deleted = any(_DELETED in values.codes({"coding": codings}) for codings in tags)
        if is_deleted or kind not in (_PATIENT_SUPPLIED_TYPES if line.author == patient else RESOURCE_TYPES):
            continue
        target = f"{kind}/{opened_record.record.hex()}"
        for alias in filter(None, (f"{kind}/{resource.get('id')}", opened_record.header.fields.full_url)):
            if alias.startswith("urn:"):
                for version in _versions(line, lines_by_correction):
                    urns[line.author].add(version.bundle, alias, target, target, version.anchored_ms)
            else:
                targets[line.author][alias] = target
        resource["id"] = opened_record.record.hex()
        author = "the patient" if line.author == patient else names.get(line.author, line.author.hex())
        is_confirmed = line.author != patient and (line.written is None or line.written.is_confirmed)
        record = ChartRecord(
            resource,
            author,
            opened_record.record.hex(),
            line.anchored_ms,
            is_confirmed,
            opened_record.notice or "",
        )
        decoded_records.append((line, record))
    for line, record in decoded_records:
        _rewrite_references(record.resource, targets[line.author], urns[line.author], line)
    return [record for _, record in decoded_records]


def _versions(line: RecordLine, lines_by_correction: Mapping[bytes, RecordLine]) -> list[RecordLine]:
    """Return a record and the versions that it corrects, newest first."""
    versions = [line]
    while (previous := lines_by_correction.get(versions[-1].record)) is not None and previous not in versions:
        versions.append(previous)
    return versions


def _names(node: Node | None) -> dict[bytes, str]:
    try:
        return (
            {institution.id: institution.name for institution in node.acquaintances()}
            if isinstance(node, NameSource)
            else {}
        )
    except Refused:  # The cards then show the institutions' ids.
        return {}


def _decoded(payload: bytes) -> dict[str, Any]:
    try:
        return msgspec.json.decode(payload, type=dict[str, Any])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):  # The record is a document or a file.
        return {}


def _rewrite_references(
    resource: Resource, targets: Mapping[str, str], urns: UrnTargets, line: RecordLine
) -> None:
    pending_nodes: list[Any] = [resource]
    while pending_nodes:
        if isinstance(json_node := pending_nodes.pop(), dict):
            reference = values.text(json_node.get("reference"))
            if target := targets.get(reference) or urns.resolve(reference, [line.bundle], line.anchored_ms):
                json_node["reference"] = target
            pending_nodes += json_node.values()
        elif isinstance(json_node, list):
            pending_nodes += json_node
