"""Read a chart's stored originals, convert them again, and plan the repair."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from itertools import dropwhile, pairwise

from consilium.client.events import wait_until_visible
from consilium.client.operations.network.history import records_of
from consilium.client.session import Session
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.catching_up import require_recent_block
from consilium.ingest.matching.fingerprints import (
    Fingerprinter,
    Withdrawal,
    original_bytes,
)
from consilium.ingest.matching.reconciliation import (
    read_versions,
)
from consilium.ingest.matching.record_index import RecordIndex, Versions
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.input_files import read_chart
from consilium.ingest.repair.documents import may_be_portal_note, missing_elements
from consilium.ingest.repair.plan import RepairPlan, RepairPlanner
from consilium.ingest.repair.replay import Replay
from consilium.ingest.revisions import is_manual_correction
from consilium.ledger.errors import Refused


async def plan_repair(
    session: Session,
    patient: bytes,
    index: RecordIndex,
    classifier: ImportClassifier,
    senders: SenderProfiles,
) -> RepairPlan:
    """Compare the institution's records in a chart with a new conversion of their originals.

    Raises:
        Refused: `rpc.*`, `vault.*` or `database.*`.
    """
    await wait_until_visible(session.rpc)
    await require_recent_block(session)
    lines = [line for line in await records_of(session.rpc, patient) if line.author == session.identity]
    positions = {line.record: position for position, line in enumerate(lines) if line.visible}
    fingerprinter = Fingerprinter(session.wallet.root, patient)
    replay, plan = Replay(fingerprinter), RepairPlan(patient)
    # An original that a later message has only replaced still counts, but one that was entered in error does not.
    originals = [
        version
        for versions in index.resources
        if all(version.withdrawal is not Withdrawal.ERASED for version in versions)
        for version in versions
        if version.is_original and version.record in positions
    ]
    originals.sort(key=lambda original: positions[original.record])
    # An earlier repair may have given an original a second version, which holds the same message.
    first_versions = {original.source: original for original in reversed(originals)}
    originals = [original for original in originals if first_versions[original.source] is original]
    unusable_sources = set()
    async for original, own_record in read_versions(session, originals):
        try:
            if own_record is None:
                raise Refused("vault.unknown")
            raw = original_bytes(own_record.resource)
            bundle = await asyncio.to_thread(read_chart, _terminated(raw), None, senders)
            prepared = await classifier.prepare(bundle, patient, index.birth_date)
        except Refused as refusal:
            if not refusal.code.startswith(("bundle.", "vault.")):
                raise
            plan.unreadable.append((original.record, refusal.code))
            unusable_sources.add(original.source)
            continue
        classifier.remember(bundle, patient, prepared)
        await asyncio.to_thread(replay.add, prepared.payloads, bundle.entries, original.source)
        plan.originals += 1
    sources = {source for source, _ in replay.converted_types}
    later_ids = {line.record: line.later for line in lines if line.later}
    converted = [
        version
        for versions in index.resources
        # A later message may have kept details from an original that the replay lacks.
        if unusable_sources.isdisjoint(version.source for version in versions)
        and not _has_manual_correction(session, versions, later_ids, index)
        for version in versions[-1:]
        if version.record in positions and (version.source in sources or may_be_portal_note(version))
    ]
    stored, documents = {}, []
    async for version, own_record in read_versions(session, converted):
        if own_record is None:
            continue
        if version.source and not version.is_original:
            stored[version.record] = own_record
        elif elements := missing_elements(version, own_record, replay):
            documents.append((version, own_record, elements))
    erased_ids = {line.record for line in lines if line.erased}
    planner = RepairPlanner(fingerprinter, index, replay, stored, erased_ids)
    await asyncio.to_thread(planner.fill, plan)
    for document in documents:
        await asyncio.to_thread(planner.complete_document, plan, *document)
    return plan


def _has_manual_correction(
    session: Session, versions: Versions, later_ids: Mapping[bytes, bytes], index: RecordIndex
) -> bool:
    """Return whether something other than a message has replaced a version, so that later ones may have its details."""
    if versions and versions[-1].source:
        pairs = pairwise(dropwhile(lambda version: not version.source, versions))
        if any(is_manual_correction(session, old, new) for old, new in pairs):
            return True
    replacements = (
        index.find(later_ids[version.record]) for version in versions if version.record in later_ids
    )
    # A withdrawn placeholder ends a history that has reached the limit of versions.
    return any(other is not versions and not (other and other[0].withdrawal) for other in replacements)


def _terminated(raw: bytes) -> bytes:
    """End an HL7 v2 message's last segment, which a sender need not do inside an MLLP frame."""
    return raw + b"\r" if raw.startswith(b"MSH") and not raw.endswith((b"\r", b"\n")) else raw
