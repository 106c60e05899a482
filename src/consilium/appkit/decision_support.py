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
            lines, scope = await asyncio.gather(
                records_of(session.rpc, patient), scope_of(session, PURPOSE, patient)
            )
            opened, is_complete = await _read(session, patient, lines, scope)
    except (Refused, TimeoutError) as error:
        return checks.unreadable(error.code if isinstance(error, Refused) else "timeout")
    if not opened and not scope.has_all_general:
        return checks.not_checked(checks.NO_ACCESS)
    gaps = [checks.OWN_RECORDS_ONLY] * (not scope.has_all_general) + [checks.MISSING_RECORDS] * (
        not is_complete
    )

    def check() -> list[Card]:
        records = _records(patient, opened, {one.record: one for one in lines}, _names(node))
        return checks.check_orders(
            Chart(records, Rules(tables), dates.day_of(session.clock_ms)), orders, gaps
        )

    return await asyncio.to_thread(check)


async def _read(
    session: Session, patient: bytes, lines: Sequence[RecordLine], scope: Scope
) -> tuple[list[Opened], bool]:
    """Return the current records that the reader may see, and whether all of them could be retrieved."""
    institution = (await session.identity_of(session.identity)).sponsor or session.identity
    shown = [one for one in lines if one.visible and not (one.written is not None and one.written.is_hidden)]
    current = newest_lines(lines, [one for one in shown if not one.is_placeholder])
    own = [one.record for one in current if one.author == institution and not scope.denies(one)]
    others = [one.record for one in current if one.author != institution and scope.permits(one)]
    try:
        read = await own_records.read_own(session, PURPOSE, patient, own, partial=True)
        opened, is_complete = list(read.opened), not read.withheld
    except Refused:  # The other institutions' records are still worth checking.
        opened, is_complete = [], False
    asker = charts.Asker(automated=True)
    try:
        async for part in charts.read_records(
            session, session.rpc, PURPOSE, others, asker, patience_s=COPY_WAIT_S, with_files=True
        ):
            opened += part.opened
            is_complete &= not part.files
    except Refused:
        is_complete = False
    return opened, is_complete


def _records(
    patient: bytes, opened: Sequence[Opened], lines: Mapping[bytes, RecordLine], names: Mapping[bytes, str]
) -> list[ChartRecord]:
    """Decode the records. Authors' ids may collide, so each resource and each reference gets the record's id."""
    found = []
    targets: defaultdict[bytes, dict[str, str]] = defaultdict(dict)
    urns: defaultdict[bytes, UrnTargets] = defaultdict(UrnTargets)
    earlier = {line.later: line for line in lines.values() if line.later is not None}
    for one in opened:
        line, resource = lines[one.record], _decoded(one.payload)
        kind, tags = (
            resource.get("resourceType"),
            [meta.get("tag") for meta in values.parts(resource.get("meta"))],
        )
        is_deleted = any(_DELETED in values.codes({"coding": each}) for each in tags)
        if is_deleted or kind not in (_PATIENT_SUPPLIED_TYPES if line.author == patient else RESOURCE_TYPES):
            continue
        target = f"{kind}/{one.record.hex()}"
        for alias in filter(None, (f"{kind}/{resource.get('id')}", one.header.fields.full_url)):
            if alias.startswith("urn:"):
                for version in _versions(line, earlier):
                    urns[line.author].add(version.bundle, alias, target, target, version.anchored_ms)
            else:
                targets[line.author][alias] = target
        resource["id"] = one.record.hex()
        author = "the patient" if line.author == patient else names.get(line.author, line.author.hex())
        is_confirmed = line.author != patient and (line.written is None or line.written.is_confirmed)
        record = ChartRecord(
            resource, author, one.record.hex(), line.anchored_ms, is_confirmed, one.notice or ""
        )
        found.append((line, record))
    for line, record in found:
        _redirect(record.resource, targets[line.author], urns[line.author], line)
    return [record for _, record in found]


def _versions(line: RecordLine, earlier: Mapping[bytes, RecordLine]) -> list[RecordLine]:
    """Return a record and the versions that it corrects, newest first."""
    versions = [line]
    while (previous := earlier.get(versions[-1].record)) is not None and previous not in versions:
        versions.append(previous)
    return versions


def _names(node: Node | None) -> dict[bytes, str]:
    try:
        return {one.id: one.name for one in node.acquaintances()} if isinstance(node, NameSource) else {}
    except Refused:  # The cards then show the institutions' ids.
        return {}


def _decoded(payload: bytes) -> dict[str, Any]:
    try:
        return msgspec.json.decode(payload, type=dict[str, Any])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):  # The record is a document or a file.
        return {}


def _redirect(resource: Resource, targets: Mapping[str, str], urns: UrnTargets, line: RecordLine) -> None:
    waiting: list[Any] = [resource]
    while waiting:
        if isinstance(one := waiting.pop(), dict):
            reference = values.text(one.get("reference"))
            if target := targets.get(reference) or urns.resolve(reference, [line.bundle], line.anchored_ms):
                one["reference"] = target
            waiting += one.values()
        elif isinstance(one, list):
            waiting += one
