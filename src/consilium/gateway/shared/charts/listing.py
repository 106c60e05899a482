"""List a few of a patient's records without replaying an event for every record in the chart.

For example, a name needs only the Patient record. Its id comes from the import journal, and its versions, basis for
writing and erasure come from the ledger's certified state.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from consilium.client.certified_state import judge_in_rounds
from consilium.client.content_ids import listing_id
from consilium.client.continuations import counterpart, next_chain, standings
from consilium.client.events import events_of
from consilium.client.operations.network.history import RecordLine, in_parts, without_parts
from consilium.client.rpc import Cursor, RpcClient
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.records import records, tombstones
from consilium.contracts.writing import corrections, writing
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import StateReader

LISTED_RECORDS_MAX: Final = 1_024
"""The most records that are looked up in the state. More are cheaper to list from the events."""
UNKNOWN_RECORDS_MAX: Final = 64
"""The most records that the journal may lack before the whole chart is listed."""


class CompleteBundle(NamedTuple):
    """A bundle whose last record was anchored in the block at `height`."""

    author: bytes
    bundle_id: bytes
    record_count: int
    height: int


async def lines_of(rpc: RpcClient, patient: bytes, record_ids: Collection[bytes]) -> list[RecordLine] | None:
    """Return these records and all their versions like `records_of`, but without their transactions.

    Return None if the caller must list the whole chart, because the records are many or one is not certified.
    """
    if len(record_ids) > LISTED_RECORDS_MAX:
        return None
    lines = await judge_in_rounds(rpc.states, partial(_lines, patient, record_ids))
    return None if lines is None else without_parts(lines)


async def existing_lines_of(
    rpc: RpcClient, patient: bytes, record_ids: Collection[bytes]
) -> list[RecordLine] | None:
    """Do what `lines_of` does, but leave out the ids that the state lacks, and find the records' listings."""

    def existing_lines(state: StateReader) -> list[RecordLine] | None:
        def exists(record_id: bytes) -> bool:
            return len(record_id) == ID_BYTES and records.RECORDS.get(state, record_id) is not None

        version_ids = [
            version for record_id in filter(exists, record_ids) for version in _versions(state, record_id)
        ]
        return _lines(patient, [*version_ids, *filter(exists, map(listing_id, version_ids))], state)

    if len(record_ids) > LISTED_RECORDS_MAX:
        return None
    lines = await judge_in_rounds(rpc.states, existing_lines)
    return None if lines is None else without_parts(lines)


async def bundles_of(rpc: RpcClient, patient: bytes) -> list[CompleteBundle]:
    """Return a patient's complete bundles, oldest first."""
    bundles = []
    async for event_entry in events_of(rpc, (records.COMPLETED.name,), patient):
        event = event_entry.event
        completion = codec.decode(event.data, records.Completed, EVENT_BYTES_MAX)
        bundles.append(
            CompleteBundle(event.subjects[1], completion.bundle, completion.count, event_entry.cursor.height)
        )
    return bundles


async def record_ids_of(
    rpc: RpcClient,
    patient: bytes,
    institution: bytes,
    bundles: Sequence[CompleteBundle],
    fingerprints_by_bundle: Mapping[bytes, Sequence[RecordFingerprint]],
) -> tuple[set[bytes], set[bytes]] | None:
    """Return the ids of the records in the bundles that the journal knows completely, and the ids of all others.

    Return None if the caller must list the whole chart to find the others.
    """
    known_ids: set[bytes] = set()
    unknown_bundles = []
    for bundle in bundles:
        journal_ids = {fingerprint.record for fingerprint in fingerprints_by_bundle.get(bundle.bundle_id, ())}
        journal_ids.discard(b"")
        if bundle.author == institution and len(journal_ids) == bundle.record_count:
            known_ids |= journal_ids
        else:
            unknown_bundles.append(bundle)
    unknown_count = sum(bundle.record_count for bundle in unknown_bundles)
    if unknown_count > UNKNOWN_RECORDS_MAX:
        return None
    unknown_ids = set[bytes]().union(*await in_parts(unknown_bundles, partial(_anchored_last, rpc, patient)))
    return (known_ids, unknown_ids) if len(unknown_ids) == unknown_count else None


async def _anchored_last(rpc: RpcClient, patient: bytes, bundle: CompleteBundle) -> set[bytes]:
    """Return a bundle's records among the first ones that were anchored in its last block."""
    events = await rpc.events(
        Cursor(bundle.height, -1), UNKNOWN_RECORDS_MAX, (records.ANCHORED.name,), patient
    )
    anchored_records = [
        codec.decode(event_entry.event.data, records.Anchored, EVENT_BYTES_MAX)
        for event_entry in events
        if event_entry.event.subjects[1] == bundle.author
    ]
    return {anchored.record for anchored in anchored_records if anchored.bundle == bundle.bundle_id}


def _lines(patient: bytes, record_ids: Collection[bytes], state: StateReader) -> list[RecordLine] | None:
    later_by_record: dict[bytes, bytes | None] = {}
    for record_id in record_ids:
        if record_id not in later_by_record:
            versions = _versions(state, record_id)
            later_by_record.update(zip(versions, (*versions[1:], None), strict=True))
    stored_records = {record_id: records.RECORDS.get(state, record_id) for record_id in later_by_record}
    records_by_id = {record_id: record for record_id, record in stored_records.items() if record is not None}
    bundle_keys = {(record.author, record.bundle) for record in records_by_id.values()}
    bundles = {key: bundle for key in bundle_keys if (bundle := records.BUNDLES.get(state, *key)) is not None}
    bases = {key: writing.WRITTEN.get(state, *key) for key in bundle_keys}
    erased_ids = {
        record_id for record_id, record in records_by_id.items() if records.is_erased(state, record)
    }
    # A legal hold keeps an erased patient's records, but no chart shows them.
    is_patient_erased = tombstones.ERASED_PATIENTS.get(state, patient) is not None
    is_certified = len(records_by_id) == len(stored_records) and len(bundles) == len(bundle_keys)
    if not is_certified or not all(
        bundle.complete and bundle.patient == patient for bundle in bundles.values()
    ):
        return None
    standing_by_record = standings(
        {record_id: bases[record.author, record.bundle] for record_id, record in records_by_id.items()},
        {record_id: later_id for record_id, later_id in later_by_record.items() if later_id is not None},
    )
    return [
        RecordLine(
            record_id,
            record.compartment,
            record.bundle,
            record.position,
            bundles[record.author, record.bundle].count,
            record.author,
            record.anchored_ms,
            transaction=b"",
            visible=record_id not in erased_ids and not is_patient_erased,
            erased=record_id in erased_ids,
            kept=is_patient_erased and record_id not in erased_ids,
            written=standing_by_record[record_id],
            later=later_by_record[record_id],
            also=tuple(record.also),
            is_placeholder=later_by_record[record_id] == counterpart(record_id)
            and records_by_id[counterpart(record_id)].bundle == record.bundle,
        )
        for record_id, record in records_by_id.items()
    ]


def _versions(state: StateReader, record_id: bytes) -> list[bytes]:
    """Return all versions of a record, oldest first, across the ledger's chains of versions."""
    versions = corrections.versions_of(state, record_id)
    while (last_id := counterpart(versions[0])) not in versions and next_chain(state, last_id, ()):
        versions = corrections.versions_of(state, last_id) + versions
    while (first_id := next_chain(state, versions[-1], versions)) is not None:
        versions += corrections.versions_of(state, first_id)
    return versions
