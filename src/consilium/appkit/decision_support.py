"""Check draft orders against a chart that is read from the network, for commands that have no gateway."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeGuard

import msgspec

from consilium.appkit import filing
from consilium.appkit.cli.naming import NameSource
from consilium.appkit.cli.nodes import Node, folder_of
from consilium.appkit.cli.stores import LazyStore, StoreLocation
from consilium.appkit.person_chart import PersonChart
from consilium.client.content_ids import listing_id
from consilium.client.custody.record_keys import RecordKey
from consilium.client.documents.listings import listed_resource
from consilium.client.linking.person import accounts_of, describe_unreached
from consilium.client.operations.charts import charts, files, linking, own_records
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
from consilium.runtime.files import exists
from consilium.runtime.retry import Retry

PURPOSE: Final = "TREAT"
READ_TIMEOUT_S: Final = 60.0
QUEUE_WAIT_S: Final = 10.0
QUEUE_POLL_S: Final = 0.1
COPY_WAIT_S: Final = 1.0
_DELETED: Final = ("urn:consilium:written", "deleted")
_PATIENT_SUPPLIED_TYPES: Final = ("AllergyIntolerance", "Immunization", "MedicationStatement", "Observation")


async def advise(
    session: Session,
    patient: bytes,
    orders: Sequence[Resource],
    tables: Tables | None = None,
    node: Node | None = None,
) -> list[Card]:
    """Read a patient's chart and linked accounts as a practitioner, and check draft orders against them.

    The patient's access log shows the read. If the chart cannot be read, it returns a `not-checked` card.

    Args:
        session: The practitioner's session at their institution's node.
        patient: The patient's account.
        orders: MedicationRequests, and the Medications to which they refer.
        tables: The institution's tables.
        node: The command's node, which knows the institutions' names and has the entries that wait for the ledger.
    """
    try:
        person = await read_person_chart(session, patient, tables, node)
    except (Refused, TimeoutError) as error:
        return checks.unreadable(error.code if isinstance(error, Refused) else "timeout")
    if person is None:
        return checks.not_checked(checks.NO_ACCESS)
    return await asyncio.to_thread(checks.check_orders, person.chart, orders, list(person.gaps))


async def read_person_chart(
    session: Session, patient: bytes, tables: Tables | None = None, node: Node | None = None
) -> PersonChart | None:
    """Read what decision support needs from a patient's chart and linked accounts. The arguments are as in `advise`.

    Return None if the session may read nothing. Raises Refused or TimeoutError if the first account does not open.
    """
    deadline_s = asyncio.get_running_loop().time() + READ_TIMEOUT_S
    scopes: dict[bytes, Scope] = {}
    records: list[ChartRecord] = []
    gaps: list[str] = []

    async def read_account(account: bytes) -> list[bytes] | None:
        # This read comes first, so that an entry which reaches the ledger meanwhile is found at least once.
        waiting_records = await _waiting_records(session, node, account)
        is_queue_empty = await _wait_for_queue(session, node, account)
        try:
            async with asyncio.timeout_at(deadline_s):
                record_entries, scope = await asyncio.gather(
                    records_of(session.rpc, account), scope_of(session, PURPOSE, account)
                )
                opened_records, is_complete = await _read_records(session, account, record_entries, scope)
                links = await linking.found(session, opened_records)
        except Refused, TimeoutError:
            if account == patient:
                raise
            return None
        if (
            scope.denied
        ):  # A waiting entry has no compartment yet, so it could be one that the patient denies.
            waiting_records = []
        if not (opened_records or waiting_records or scope.has_all_general):
            return None
        scopes[account] = scope
        entries = {record_entry.record: record_entry for record_entry in record_entries}
        decoded_records = await asyncio.to_thread(
            lambda: _records(account, opened_records, entries, _names(node))
        )
        if waiting_records and node is not None:
            await _entries_location(session, node).log_read(session, "decision support", PURPOSE, [account])
            decoded_records = _with_waiting(decoded_records, waiting_records, entries)
        records.extend(decoded_records if account == patient else _from_linked_account(decoded_records))
        gaps.extend([checks.OWN_RECORDS_ONLY] * (not scope.has_all_general))
        gaps.extend([checks.MISSING_RECORDS] * (not (is_complete and is_queue_empty)))
        return [
            *(link.other for link in links if link.stands),
            *await _merged_accounts(session, node, account),
        ]

    person = await accounts_of(patient, read_account)
    if patient in person.unreached:
        return None
    gaps += [describe_unreached(account, "was not checked") for account in person.unreached]
    chart = await asyncio.to_thread(lambda: Chart(records, Rules(tables), dates.day_of(session.clock_ms)))
    has_all_sensitive = all(scope.has_all_sensitive for scope in scopes.values())
    return PersonChart(chart, frozenset(scopes), tuple(dict.fromkeys(gaps)), has_all_sensitive)


def _entries_location(session: Session, node: Node) -> StoreLocation:
    return StoreLocation.of(session, node, "chart_entries")


def _has_database(node: Node | None) -> TypeGuard[Node]:
    if node is None or (folder := folder_of(node)) is None:
        return False
    from consilium.database.layout import ID_FILE

    return exists(folder / ID_FILE)


async def _merged_accounts(session: Session, node: Node | None, account: bytes) -> tuple[bytes, ...]:
    """Return the accounts that the staff of the node's institution have merged with this one."""
    if not _has_database(node):
        return ()
    from consilium.database import people

    store = LazyStore(StoreLocation.of(session, node, "account_links"), people.__name__)
    return await store.run(lambda transaction: people.person_in(transaction, account).merged)


async def _wait_for_queue(session: Session, node: Node | None, patient: bytes) -> bool:
    """Return True once the ledger has the patient's records from the ingestion queue, or False after a short wait."""
    if not _has_database(node):
        return True
    from consilium.database import queued_patients

    store = LazyStore(StoreLocation.of(session, node, "queued_patients"), queued_patients.__name__)
    return not await Retry(first_s=QUEUE_POLL_S, within_s=QUEUE_WAIT_S).poll(
        lambda: store.run(lambda transaction: queued_patients.has_queued_parts(transaction, patient)),
        until=lambda is_queued: not is_queued,
    )


async def _waiting_records(session: Session, node: Node | None, patient: bytes) -> list[ChartRecord]:
    """Return the newest version of each entry that the node's institution has filed, and that waits for its batch."""
    if not _has_database(node):
        return []
    from consilium.database import chart_entries

    waiting_entries = await LazyStore(_entries_location(session, node), filing.STORE).run(
        lambda transaction: chart_entries.waiting_for(transaction, patient)
    )
    newest_entries = {entry.first_record: entry for entry in waiting_entries if not entry.problem}
    return [
        ChartRecord(
            _decoded(entry.content) | {"id": entry.first_record.hex()},
            "this institution",
            entry.first_record.hex(),
            entry.filed_ms,
            True,
        )
        for entry in newest_entries.values()
        if entry.name.resource_type in RESOURCE_TYPES
    ]


def _with_waiting(
    records: Sequence[ChartRecord],
    waiting_records: Sequence[ChartRecord],
    entries_by_record: Mapping[bytes, RecordLine],
) -> list[ChartRecord]:
    """Add the waiting records, and remove their earlier versions."""
    replaced_ids: set[str] = set()
    for waiting_record in waiting_records:
        entry = entries_by_record.get(bytes.fromhex(waiting_record.resource["id"]))
        while entry is not None and entry.record.hex() not in replaced_ids:
            replaced_ids.add(entry.record.hex())
            entry = entries_by_record.get(entry.later or b"")
    return [*(record for record in records if record.resource["id"] not in replaced_ids), *waiting_records]


def _from_linked_account(records: Sequence[ChartRecord]) -> list[ChartRecord]:
    """Mark records as those of a linked account. Its Patient is left out, because the first account supplies one."""
    return [
        replace(record, institution=f"{record.institution} (in a linked account)")
        for record in records
        if record.resource.get("resourceType") != "Patient"
    ]


async def _read_records(
    session: Session, patient: bytes, record_entries: Sequence[RecordLine], scope: Scope
) -> tuple[list[Opened], bool]:
    """Return the current records that the reader may see, and whether all of them could be retrieved."""
    institution = (await session.identity_of(session.identity)).sponsor or session.identity
    visible_entries = [
        record_entry
        for record_entry in record_entries
        if record_entry.visible and not (record_entry.written is not None and record_entry.written.is_hidden)
    ]
    current_entries = newest_lines(
        record_entries, [record_entry for record_entry in visible_entries if not record_entry.is_placeholder]
    )
    entries_by_id = {
        listing_id(entry.record) if entry.has_listing else entry.record: entry for entry in current_entries
    }
    own_record_ids = [
        record_id
        for record_id, record_entry in entries_by_id.items()
        if record_entry.author == institution and not scope.denies(record_entry)
    ]
    other_record_ids = [
        record_id
        for record_id, record_entry in entries_by_id.items()
        if record_entry.author != institution and scope.permits(record_entry)
    ]
    try:
        large_keys: list[RecordKey] = []
        read_own = partial(own_records.read_own, session, PURPOSE, patient, partial=True)
        own_reads = [await read_own(own_record_ids, large_keys=large_keys)]
        if needed_ids := [
            key.context.record for key in large_keys if key.header.fields.resource_type in RESOURCE_TYPES
        ]:
            own_reads.append(await read_own(needed_ids))
        opened_records = [record for own_read in own_reads for record in own_read.opened]
        is_complete = not any(own_read.withheld for own_read in own_reads)
    except Refused:  # The other institutions' records are still worth checking.
        opened_records, is_complete = [], False
    requester = charts.Asker(automated=True)
    try:
        async for part in charts.read_records(
            session,
            (),  # This institution need not be a custodian.
            PURPOSE,
            other_record_ids,
            requester,
            patience_s=COPY_WAIT_S,
            with_files=True,
        ):
            opened_records += part.opened
            for record_id in part.files:
                released = await files.release(session, part.asked, (), record_id)
                is_complete &= released.key.header.fields.resource_type not in RESOURCE_TYPES
    except Refused:
        is_complete = False
    return [
        replace(record, record=entry.record, payload=listed_resource(record.payload))
        if (entry := entries_by_id[record.record]).has_listing
        else record
        for record in opened_records
    ], is_complete


def _records(
    patient: bytes,
    opened_records: Sequence[Opened],
    entries_by_record: Mapping[bytes, RecordLine],
    institution_names: Mapping[bytes, str],
) -> list[ChartRecord]:
    """Decode the records. Authors' ids may collide, so each resource and each reference gets the record's id."""
    decoded_records = []
    references_by_author: defaultdict[bytes, dict[str, str]] = defaultdict(dict)
    urns_by_author: defaultdict[bytes, UrnTargets] = defaultdict(UrnTargets)
    entries_by_correction = {
        record_entry.later: record_entry
        for record_entry in entries_by_record.values()
        if record_entry.later is not None
    }
    for opened_record in opened_records:
        record_entry, resource = entries_by_record[opened_record.record], _decoded(opened_record.payload)
        resource_type, tags = (
            resource.get("resourceType"),
            [meta.get("tag") for meta in values.parts(resource.get("meta"))],
        )
        is_deleted = any(_DELETED in values.codes({"coding": codings}) for codings in tags)
        if is_deleted or resource_type not in (
            _PATIENT_SUPPLIED_TYPES if record_entry.author == patient else RESOURCE_TYPES
        ):
            continue
        new_reference = f"{resource_type}/{opened_record.record.hex()}"
        for alias in filter(
            None, (f"{resource_type}/{resource.get('id')}", opened_record.header.fields.full_url)
        ):
            if alias.startswith("urn:"):
                for version in _versions(record_entry, entries_by_correction):
                    urns_by_author[record_entry.author].add(
                        version.bundle, alias, new_reference, new_reference, version.anchored_ms
                    )
            else:
                references_by_author[record_entry.author][alias] = new_reference
        resource["id"] = opened_record.record.hex()
        author = (
            "the patient"
            if record_entry.author == patient
            else institution_names.get(record_entry.author, record_entry.author.hex())
        )
        is_confirmed = record_entry.author != patient and (
            record_entry.written is None or record_entry.written.is_confirmed
        )
        record = ChartRecord(
            resource,
            author,
            opened_record.record.hex(),
            record_entry.anchored_ms,
            is_confirmed,
            opened_record.notice or "",
            is_patient_supplied=record_entry.author == patient,
        )
        decoded_records.append((record_entry, record))
    for record_entry, record in decoded_records:
        _rewrite_references(
            record.resource,
            references_by_author[record_entry.author],
            urns_by_author[record_entry.author],
            record_entry,
        )
    return [record for _, record in decoded_records]


def _versions(
    record_entry: RecordLine, entries_by_correction: Mapping[bytes, RecordLine]
) -> list[RecordLine]:
    """Return a record and the versions that it corrects, newest first."""
    versions = [record_entry]
    while (
        previous_version := entries_by_correction.get(versions[-1].record)
    ) is not None and previous_version not in versions:
        versions.append(previous_version)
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
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:  # The record is a document or a file.
        return {}


def _rewrite_references(
    resource: Resource, references_by_alias: Mapping[str, str], urns: UrnTargets, record_entry: RecordLine
) -> None:
    for element in values.objects(resource):
        reference = values.text(element.get("reference"))
        if new_reference := references_by_alias.get(reference) or urns.resolve(
            reference, [record_entry.bundle], record_entry.anchored_ms
        ):
            element["reference"] = new_reference
