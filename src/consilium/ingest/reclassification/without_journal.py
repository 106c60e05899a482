"""Classify a chart again for a program that has only the institution's wallet, and may have no gateway behind it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium.client.events import wait_until_visible
from consilium.client.operations.network.history import RecordLine
from consilium.client.operations.records.records import general_compartment
from consilium.client.session import Session
from consilium.client.wallet.classes import ClassMap
from consilium.ingest.classification.links import SourcedResource, names_of
from consilium.ingest.classification.table import Table
from consilium.ingest.driver import ImportDriver
from consilium.ingest.matching.chart_changes import DeduplicationResult
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.matching.reconciliation import chart_fingerprints, read_own_record
from consilium.ingest.matching.record_index import RecordIndex
from consilium.ingest.reclassification.earlier_reads import earlier_reads
from consilium.ingest.reclassification.stored_chart import StoredChart
from consilium.ingest.reclassification.versions import PASSES, VersionWriter, content_writer
from consilium.ingest.revisions import categories_of
from consilium.runtime.retry import Retry

_AFTER_CONFLICT: Final = Retry(attempts=3, first_s=0.5)
"""A gateway may be protecting the same records."""


@dataclass(slots=True)
class Protection:
    """What `protect_chart` has done.

    Attributes:
        later_ids: The new version of each record that has become sensitive.
        categories: The categories of each new version.
        findings: What the privacy officer must assess.
    """

    later_ids: dict[bytes, bytes] = field(default_factory=dict)
    categories: dict[bytes, tuple[int, ...]] = field(default_factory=dict)
    findings: list[str] = field(default_factory=list)


async def sensitive_names(
    session: Session, patient: bytes, lines: Sequence[RecordLine], class_map: ClassMap, table: Table
) -> dict[str, tuple[int, ...]]:
    """Return the categories that new records inherit from some of the institution's records, by their names."""
    general_id, _, _ = await general_compartment(session, patient)
    categories_by_name: dict[str, tuple[int, ...]] = {}
    for line in (line for line in lines if line.compartment != general_id and line.later is None):
        if (own_record := await read_own_record(session, line.record)) is not None and own_record.resource:
            for name in names_of(
                SourcedResource(own_record.header.full_url or None, own_record.resource), table
            ):
                categories = {*categories_by_name.get(name, ()), *categories_of(line, class_map)}
                categories_by_name[name] = tuple(sorted(categories))
    return categories_by_name


async def protect_chart(
    session: Session,
    patient: bytes,
    class_map: ClassMap,
    table: Table,
    earlier_classes: Mapping[str, tuple[int, ...]],
) -> Protection:
    """Protect the institution's records in a chart that have become sensitive.

    Raises:
        Refused: `rpc.*`, `vault.*` or a ledger error. Calling it again resumes.
    """
    protection, driver = Protection(), ImportDriver(session, table)

    async def record(changes: DeduplicationResult) -> None:
        if changes.payloads:
            await driver.write(patient, changes, class_map)
            protection.later_ids |= {old_id: new_id for new_id, old_id in changes.corrected.items()}
            protection.categories |= {payload.record or b"": payload.classes for payload in changes.payloads}

    async def report_unprotected(version: RecordFingerprint) -> None:
        finding = (
            f"{version.kind}/{version.record.hex()} has become sensitive, but cannot be read and protected"
        )
        if finding not in protection.findings:
            protection.findings.append(finding)

    writer = VersionWriter(
        session, table, record, content_writer(session, patient, class_map), report_unprotected
    )

    async def run_pass() -> StoredChart:
        await wait_until_visible(session.rpc)
        chart = StoredChart(session, patient, class_map, table)
        await chart.load(
            RecordIndex(await chart_fingerprints(session, patient)),
            lambda names: {name: earlier_classes[name] for name in names if name in earlier_classes},
        )
        await writer.write_versions(chart, chart.exposed_records())
        await writer.close_old_content(chart)
        return chart

    for _ in range(PASSES + 1):
        if not (chart := await _AFTER_CONFLICT.call(run_pass, "corrections.outdated")).exposed_records():
            break
    if protection.later_ids:
        new_bundle_ids = {
            line.bundle for line in chart.lines.values() if line.record in protection.categories
        }
        reads_by_bundle = await earlier_reads(session, chart)
        protection.findings += (
            f"{read.location} {read.reason} {read.value}, before it became sensitive"
            for bundle_id, reads in reads_by_bundle.items()
            if bundle_id in new_bundle_ids
            for read in reads
        )
    return protection
