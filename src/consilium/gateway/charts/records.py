"""Read a patient's records and assemble them into a chart.

The institution's node decrypts its own records without a ledger decision, unless the patient has denied them to the
reader by name. Other institutions' records need decisions, and the chart expires with the earliest. Later
records get their own decisions.

Opening a chart requests its general records, so the ledger logs a refusal if the reader may not read those.
Sensitive records are requested only if the reader's scope includes them (`scope_of`).

A denial must not reveal whether records exist, so the reader requests the patient's compartments both if every
record is denied and if there are none.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

import msgspec

from consilium.client.operations.charts import access as reading, charts, own_records
from consilium.client.operations.charts.access import Fetched, Opened
from consilium.client.operations.charts.scope import Scope, scope_of
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.contracts.access.access import RELEASE_WINDOW_MS, Verdict
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.records.records import BUNDLES
from consilium.contracts.writing.contributions import is_patient_supplied
from consilium.gateway.charts.assembly import AssembledChart, ChartRecord, assemble_chart, placeholder_patient
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.charts.deferral import RECORDS_MIN, Deferral
from consilium.gateway.charts.whole_compartments import read_whole_compartments
from consilium.gateway.core.requester import FhirRequester
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.letters import SCREENED_LABEL
from consilium.ingest.classification.table import network_table
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error

PARSED_FACTOR: Final = 10
"""The estimated ratio of a resource's memory use, including its index, to its stored size."""
CHART_BYTES_MIN: Final = 16 * 1024
OPENING_S: Final = 20.0
"""The timeout for opening a chart, which covers the access decision and the custodians' responses."""
REPAIR_WAIT_S: Final = 1.0
"""How long to wait for the repair of an older record's envelope. The wait is longer for a new record, which may still
be replicating.
"""
OUTAGES: Final = ("rpc.", "custodian.stale", "recovery.unconfirmed", "vault.behind")
"""The prefixes of a custodian's transient errors, after which the next request may succeed."""
_QUOTA_FULL: Final = "the patient's apps and share links have used up their quota; try again in a few hours"

Fingerprints = Callable[[bytes], Awaitable[Sequence[RecordFingerprint]]]
"""Returns a patient's entries in the import journal. A reader without them opens every chart whole."""
Read = tuple[Opened, tuple[bytes, int] | None]
"""A decrypted record and the access decision that allowed it. The decision is None for the institution's own records.
"""


@dataclass(frozen=True, slots=True)
class ReadChart:
    """A chart and its source records.

    `denied` records are not requested again. `is_behind` means some may be missing. Among the denied, `failed` records
    were allowed but did not open, and `large` ones were allowed but exceed the size limit. `lost` lists the failed
    records that their custodians lack, and `sensitive` the readable and large records that are not general.
    """

    chart: OpenChart
    read: Sequence[Read]
    denied: frozenset[bytes] = frozenset()
    is_behind: bool = False
    scope: Scope = field(default_factory=Scope)
    failed: frozenset[bytes] = frozenset()
    large: Sequence[RecordLine] = ()
    sensitive: frozenset[bytes] = frozenset()
    lost: frozenset[bytes] = frozenset()
    bytes: int = field(init=False)
    """The estimated memory use."""
    has_others: bool = field(init=False)
    """Whether the chart includes other institutions' records."""

    def __post_init__(self) -> None:
        size = CHART_BYTES_MIN + PARSED_FACTOR * sum(len(record.payload) for record, _ in self.read)
        object.__setattr__(self, "bytes", size)
        object.__setattr__(self, "has_others", any(decision is not None for _, decision in self.read))

    def without_others(self) -> ReadChart | None:
        """Return the chart with only the institution's own records, or None if there are none."""
        own_reads = [record_read for record_read in self.read if record_read[1] is None]
        if not own_reads or not self.has_others:
            return self if own_reads else None
        patient = self.chart.patient
        entries = [entry for entry in self.chart if entry.decision is None]
        if all((entry.type, entry.id) != ("Patient", patient.hex()) for entry in entries):
            entries.insert(0, placeholder_patient(patient))
        older_versions = {
            resource_key: [entry for entry in versions if entry.decision is None]
            for resource_key, versions in self.chart.older.items()
        }
        chart = OpenChart(
            patient,
            entries,
            self.chart.until_ms,
            older_versions,
            is_incomplete=True,
            only_type=self.chart.only_type,
            deferred=self.chart.deferred,
        )
        return replace(self, chart=chart, read=own_reads, denied=frozenset(), is_behind=True, large=())


@dataclass(slots=True)
class _ExternalRead:
    """The result of reading other institutions' records.

    `until_ms` is the earliest expiry of the decisions, or None if nothing was allowed. `is_incomplete` is true if a
    custodian's outage kept an allowed record from opening.
    """

    reads: list[Read] = field(default_factory=list)
    until_ms: int | None = None
    denied: set[bytes] = field(default_factory=set)
    is_incomplete: bool = False
    failed: set[bytes] = field(default_factory=set)
    lost: set[bytes] = field(default_factory=set)
    large: set[bytes] = field(default_factory=set)


class ChartReader:
    """Reads charts. `custodians` are the nodes that decrypt other institutions' records, including the local node."""

    def __init__(
        self,
        custodians: Sequence[RpcClient],
        clock_ms: Callable[[], int],
        fingerprints_of: Fingerprints | None = None,
    ) -> None:
        self._custodians = custodians
        self._clock_ms = clock_ms
        self._fingerprints_of = fingerprints_of

    async def read(
        self,
        requester: FhirRequester,
        patient: bytes,
        institution: bytes,
        previous_chart: ReadChart | None,
        *,
        is_receiving_events: bool,
        permitted_only: bool = False,
        served_as: bytes | None = None,
        only_type: str = "",
    ) -> ReadChart:
        """Read a chart, reusing the records in `previous_chart`.

        Other institutions' records are read only if `is_receiving_events` is true.

        With `permitted_only`, not even general records are requested outside the reader's scope. `served_as`
        replaces the patient's id in the chart. With `only_type`, a large chart may defer its records of other types.

        Raises:
            Refused: `gateway.denied` or `gateway.unreachable`.
        """
        session = requester.session
        record_lines, scope = await asyncio.gather(
            records_of(session.rpc, patient),
            scope_of(session, requester.purpose, patient, wait=is_receiving_events),
        )
        uncertified_ids = await _uncertified_corrections(session, record_lines, institution, previous_chart)
        if uncertified_ids:
            record_lines = [
                replace(record_line, later=None) if record_line.later in uncertified_ids else record_line
                for record_line in record_lines
                if record_line.record not in uncertified_ids
            ]
        shown_lines = [
            record_line
            for record_line in record_lines
            if record_line.visible and (record_line.written is None or not record_line.written.is_hidden)
        ]
        shown_lines = [record_line for record_line in shown_lines if not record_line.is_placeholder]
        reads_sensitive = requester.access.reads_sensitive_records
        if not reads_sensitive:  # What the roles hide is neither requested nor decrypted.
            scope = replace(scope, permitted=scope.permitted.intersection(scope.general))
        visible_ids = {
            record_line.record
            for record_line in shown_lines
            if not (record_line.author == institution and scope.denies(record_line))
            and (reads_sensitive or record_line.compartment in scope.general)
        }
        reused_reads = [
            record_read
            for record_read in (previous_chart.read if previous_chart is not None else ())
            if record_read[0].record in visible_ids
        ]
        denied_ids = frozenset() if previous_chart is None else previous_chart.denied & visible_ids
        new_ids = visible_ids - {record.record for record, _ in reused_reads} - denied_ids
        own_ids = [
            record_line.record
            for record_line in shown_lines
            if record_line.record in new_ids and record_line.author == institution
        ]
        external_lines = [
            record_line
            for record_line in shown_lines
            if record_line.record in new_ids and record_line.author != institution
        ]
        requested_scope = (
            scope if permitted_only else replace(scope, permitted=scope.permitted.union(scope.general))
        )
        requested_lines = [
            record_line for record_line in external_lines if requested_scope.permits(record_line)
        ]
        # Without records of its own, only a decision can open the chart.
        compartments = sorted(requested_scope.permitted) if not own_ids and previous_chart is None else []
        deferral = None
        if only_type:
            all_own_ids = {
                *own_ids,
                *(record.record for record, decision in reused_reads if decision is None),
            }
            deferral = await self._deferral(patient, only_type, record_lines, all_own_ids)
        (own_opened, own_ids, deferred_types), external_read = await asyncio.gather(
            _read_needed(requester, patient, own_ids, reused_reads, deferral),
            self._read_external(
                requester, requested_lines, compartments, is_receiving_events=is_receiving_events
            ),
        )
        own_withheld = own_opened.withheld if isinstance(own_opened, Fetched) else ()
        own_lost_ids = _lost_ids(own_withheld)
        own_outages = [record.refusal for record in own_withheld if record.refusal.code.startswith(OUTAGES)]
        is_behind = (
            isinstance(external_read, Refused)
            or external_read.is_incomplete
            or bool(uncertified_ids or own_outages)
        )
        # A record outside the reader's scope must not show that it exists, even during an outage.
        unreached_ids = (
            {record_line.record for record_line in external_lines if scope.permits(record_line)}
            if isinstance(external_read, Refused)
            else set()
        )
        if isinstance(external_read, Refused):
            if not own_opened and previous_chart is None:
                raise external_read
            external_read = _ExternalRead()
        elif not (own_opened or own_lost_ids) and external_read.until_ms is None and previous_chart is None:
            raise own_outages[0] if own_outages else Refused("gateway.denied")
        reads = [*reused_reads, *((record, None) for record in own_opened), *external_read.reads]

        def assemble() -> tuple[AssembledChart, set[bytes]]:
            current_ids = {record_line.record for record_line in newest_lines(record_lines, shown_lines)}
            # Only a role that hides something needs the records' categories.
            general_compartments = () if requester.access.is_unlimited else scope.general
            chart_records = _chart_records(record_lines, current_ids, reads, general_compartments)
            assembled = assemble_chart(session.chain_id, served_as or patient, institution, chart_records)
            return _without(assembled, deferred_types) if deferred_types else assembled, current_ids

        assembled_chart, current_ids = await asyncio.to_thread(assemble)
        until_ms = (
            self._clock_ms() + RELEASE_WINDOW_MS if previous_chart is None else previous_chart.chart.until_ms
        )
        # A lost record that a newer version has replaced leaves no gap in the chart.
        failed_ids = current_ids & (
            external_read.failed
            | (set(own_ids) - {record.record for record in own_opened})
            | (denied_ids & previous_chart.failed if previous_chart else set())
        )
        until_ms = min(until_ms, external_read.until_ms or until_ms)
        large_ids = external_read.large | denied_ids.intersection(
            record_line.record for record_line in (previous_chart.large if previous_chart else ())
        )
        is_incomplete = bool(failed_ids or unreached_ids or large_ids & current_ids)
        lost_ids = failed_ids & (
            own_lost_ids
            | external_read.lost
            | (denied_ids & previous_chart.lost if previous_chart else set())
        )
        chart = OpenChart(
            served_as or patient,
            assembled_chart.entries,
            until_ms,
            assembled_chart.older,
            is_incomplete=is_incomplete,
            has_lost_records=bool(lost_ids) and lost_ids == failed_ids and not is_behind,
            lost_resource_ids=_resource_ids(
                lost_ids,
                record_lines,
                {*own_ids, *external_read.lost, *(record.record for record, _ in reads)},
            ),
            only_type=only_type if deferred_types else "",
            deferred={record_id.hex(): record_type for record_id, record_type in deferred_types.items()},
        )
        readable_ids = large_ids.union(record.record for record, _ in reads)
        return ReadChart(
            chart,
            reads,
            denied_ids
            | external_read.denied
            | {
                record_line.record
                for record_line in external_lines
                if not requested_scope.permits(record_line)
            },
            is_behind,
            scope,
            frozenset(failed_ids),
            [
                record_line
                for record_line in newest_lines(record_lines, shown_lines)
                if record_line.record in large_ids
            ]
            if large_ids
            else (),
            frozenset(
                record_line.record
                for record_line in shown_lines
                if record_line.record in readable_ids and record_line.compartment in scope.sensitive
            ),
            frozenset(lost_ids),
        )

    async def _deferral(
        self, patient: bytes, only_type: str, record_lines: Sequence[RecordLine], own_ids: Collection[bytes]
    ) -> Deferral | None:
        """Return the records that a search can defer, or None if the chart is small or the journal is unavailable."""
        if self._fingerprints_of is None or len(own_ids) < RECORDS_MIN:
            return None
        try:
            fingerprints = await self._fingerprints_of(patient)
        except Refused as refusal:
            if not refusal.code.startswith("database."):
                raise
            return None
        return await asyncio.to_thread(Deferral, only_type, record_lines, own_ids, fingerprints)

    async def _read_external(
        self,
        requester: FhirRequester,
        requested_lines: Sequence[RecordLine],
        compartments: Sequence[bytes],
        *,
        is_receiving_events: bool,
    ) -> _ExternalRead | Refused:
        """Read other institutions' records. If the network is unavailable, return the error instead of raising it.

        If none is allowed, request the `compartments`.
        """
        external_read = _ExternalRead()
        if not is_receiving_events and (requested_lines or compartments):
            return Refused("gateway.unreachable", "revocations cannot be detected at present")
        try:
            async with asyncio.timeout(OPENING_S):
                if requester.is_patient_app:
                    requested_lines = await self._read_by_compartment(
                        requester, requested_lines, external_read
                    )
                if requested_lines:
                    await self._read_by_id(
                        requester, [line.record for line in requested_lines], external_read
                    )
                if external_read.until_ms is None and compartments:
                    await _request_compartments(requester, compartments, external_read)
        except TimeoutError:
            return Refused("gateway.unreachable", f"no access decision within {OPENING_S:g} s")
        except Refused as refusal:
            if refusal.code == "quota.patient_full":
                return Refused("gateway.too_often", _QUOTA_FULL)
            if not is_node_error(refusal):
                raise
            return Refused("gateway.unreachable", str(refusal))
        return external_read

    async def _read_by_compartment(
        self, requester: FhirRequester, requested_lines: Sequence[RecordLine], external_read: _ExternalRead
    ) -> Sequence[RecordLine]:
        """Read records with one access request for their whole compartments, and return those that must still be
        requested by id.
        """
        if (part := await read_whole_compartments(requester, self._custodians, requested_lines)) is None:
            return requested_lines
        _update_expiry(external_read, part.asked.decision.verdicts)
        external_read.reads += [(record, (part.asked.transaction, 0)) for record in part.opened]
        opened_ids = {record.record for record in part.opened}
        return [line for line in requested_lines if line.record not in opened_ids]

    async def _read_by_id(
        self, requester: FhirRequester, record_ids: Sequence[bytes], external_read: _ExternalRead
    ) -> None:
        """Request decisions for the records in batches, and decrypt the allowed ones.

        A record that does not open counts as denied, unless a custodian was unavailable. In that case the next request
        tries again. If nothing opened during such an outage, this raises the custodian's error.
        """
        errors: list[Refused] = []
        undecided_ids = set(record_ids)
        request_origin = charts.Asker(requester.application, requester.automated)
        parts = charts.read_records(
            requester.session,
            self._custodians,
            requester.purpose,
            record_ids,
            request_origin,
            patience_s=REPAIR_WAIT_S,
            with_files=True,
        )
        try:
            async for part in parts:
                _update_expiry(external_read, part.asked.decision.verdicts)
                external_read.reads += [(record, (part.asked.transaction, 0)) for record in part.opened]
                errors += [withheld_record.refusal for withheld_record in part.withheld]
                external_read.failed.update(
                    withheld_record.record
                    for withheld_record in part.withheld
                    if withheld_record.record is not None
                )
                external_read.lost |= _lost_ids(part.withheld)
                external_read.large.update(part.files)
                undecided_ids.difference_update(
                    *(verdict.records or () for verdict in part.asked.decision.verdicts)
                )
        except Refused as refusal:
            if external_read.until_ms is None:
                raise
            errors.append(refusal)
        external_read.failed |= undecided_ids
        outages = [error for error in errors if error.code.startswith(OUTAGES)]
        if outages and not external_read.reads:
            raise outages[0]
        external_read.is_incomplete = bool(outages)
        if not outages:
            external_read.denied = set(record_ids).difference(
                record.record for record, _ in external_read.reads
            )


async def read_own_records(
    requester: FhirRequester,
    patient: bytes,
    institution: bytes,
    record_ids: Collection[bytes],
    *,
    current_only: bool = False,
) -> OpenChart:
    """Return a chart with only some of the institution's own records and their later versions.

    The chart is not cached, and the node logs the read. It is incomplete if a current record did not open, also if the
    patient has denied it to the reader. With `current_only`, no earlier version is read, so each resource is version 1.
    """
    session = requester.session
    record_lines = await records_of(session.rpc, patient) if record_ids else []
    shown_lines = [
        record_line
        for record_line in record_lines
        if record_line.visible and (record_line.written is None or not record_line.written.is_hidden)
    ]
    shown_lines = [record_line for record_line in shown_lines if not record_line.is_placeholder]
    successor_by_record = {record_line.record: record_line.later for record_line in record_lines}
    record_ids = {
        version for record_id in record_ids for version in _version_chain(record_id, successor_by_record)
    }
    current_ids = {record_line.record for record_line in newest_lines(record_lines, shown_lines)}
    if current_only:
        record_ids &= current_ids
    own_ids = [
        record_line.record
        for record_line in shown_lines
        if record_line.record in record_ids and record_line.author == institution
    ]
    own_opened = await _read_own(requester, patient, own_ids)
    lost_ids = _lost_ids(own_opened.withheld if isinstance(own_opened, Fetched) else ())
    reads = [(record, None) for record in own_opened]

    def assemble() -> OpenChart:
        assembled_chart = assemble_chart(
            session.chain_id, patient, institution, _chart_records(record_lines, current_ids, reads)
        )
        unread_ids = current_ids.intersection(own_ids).difference(record.record for record, _ in reads)
        return OpenChart(
            patient,
            assembled_chart.entries,
            session.clock_ms,
            assembled_chart.older,
            is_incomplete=bool(unread_ids),
            has_lost_records=bool(unread_ids) and unread_ids <= lost_ids,
        )

    return await asyncio.to_thread(assemble)


async def _uncertified_corrections(
    session: Session, record_lines: Sequence[RecordLine], institution: bytes, previous_chart: ReadChart | None
) -> set[bytes]:
    """Return the records in the institution's correction bundles that cannot be opened yet, because they are not
    certified.

    An event appears one block before its state is certified. Until then the chart keeps the old versions, so that a
    corrected record never disappears.
    """
    unread_ids = {record_line.later for record_line in record_lines}.difference(
        record.record for record, _ in (previous_chart.read if previous_chart else ())
    )
    corrections = [
        record_line
        for record_line in record_lines
        if record_line.record in unread_ids and record_line.author == institution and record_line.visible
    ]
    uncertified_bundles = set()
    for bundle_id in dict.fromkeys(
        record_line.bundle
        for record_line in sorted(corrections, key=lambda record_line: -record_line.anchored_ms)
    ):
        certified_bundle = await session.state(BUNDLES, institution, bundle_id)
        if certified_bundle is not None and certified_bundle.complete:
            break
        uncertified_bundles.add(bundle_id)
    return {
        record_line.record
        for record_line in record_lines
        if record_line.author == institution and record_line.bundle in uncertified_bundles
    }


class _OwnRead(NamedTuple):
    """The own records that were opened, those that were requested, and the types of those that the chart defers."""

    opened: Sequence[Opened]
    requested_ids: list[bytes]
    deferred_types: Mapping[bytes, str]


async def _read_needed(
    requester: FhirRequester,
    patient: bytes,
    record_ids: list[bytes],
    reused_reads: Sequence[Read],
    deferral: Deferral | None,
) -> _OwnRead:
    """Read the own records that are not deferred, and then the deferred ones to which they refer."""
    if deferral is None:
        return _OwnRead(await _read_own(requester, patient, record_ids), record_ids, {})
    deferred_types = deferral.types_by_record
    needed_ids = [record_id for record_id in record_ids if record_id not in deferred_types]
    needed = await _read_own(requester, patient, needed_ids)
    reused = (record for record, decision in reused_reads if decision is None)
    payloads = [record.payload for record in (*reused, *needed) if record.record not in deferred_types]
    if payloads:
        referenced_ids = await asyncio.to_thread(deferral.referenced_by, payloads)
    else:  # The reader may open the chart only if the node releases and logs some record.
        referenced_ids, deferred_types = set(deferred_types), {}
    further_ids = [record_id for record_id in record_ids if record_id in referenced_ids]
    further = await _read_own(requester, patient, further_ids)
    withheld = [record for part in (needed, further) if isinstance(part, Fetched) for record in part.withheld]
    return _OwnRead(Fetched((*needed, *further), tuple(withheld)), needed_ids + further_ids, deferred_types)


def _without(chart: AssembledChart, record_ids: Collection[bytes]) -> AssembledChart:
    """Leave out the deferred records that were decrypted only to resolve references. Their own are unresolved."""
    return AssembledChart(
        [entry for entry in chart.entries if entry.record not in record_ids],
        {key: versions for key, versions in chart.older.items() if versions[0].record not in record_ids},
    )


async def _read_own(
    requester: FhirRequester, patient: bytes, record_ids: Sequence[bytes]
) -> Sequence[Opened]:
    if not record_ids:
        return ()
    return await own_records.read_own(requester.session, requester.purpose, patient, record_ids, partial=True)


def _lost_ids(withheld: Iterable[reading.Withheld]) -> set[bytes]:
    return {
        withheld_record.record
        for withheld_record in withheld
        if withheld_record.record is not None and withheld_record.refusal.code in reading.LOST
    }


def _resource_ids(
    record_ids: Collection[bytes], record_lines: Sequence[RecordLine], allowed_ids: Collection[bytes]
) -> frozenset[str]:
    """Return the ids that these records may have as resources: their own, and those of their allowed older versions."""
    if not record_ids:
        return frozenset()
    predecessor_by_record = {
        record_line.later: record_line.record for record_line in record_lines if record_line.later is not None
    }
    return frozenset(
        version_id.hex()
        for record_id in record_ids
        for version_id in _version_chain(record_id, predecessor_by_record)
        if version_id == record_id or version_id in allowed_ids
    )


async def _request_compartments(
    requester: FhirRequester, compartments: Sequence[bytes], external_read: _ExternalRead
) -> None:
    """Submit an access request for a patient's compartments, so that the attempt is logged whether or not records
    exist.
    """
    access_request = await reading.request(
        requester.session,
        requester.purpose,
        compartments=compartments,
        application=requester.application,
        automated=requester.automated,
    )
    _update_expiry(external_read, access_request.decision.verdicts)


def _update_expiry(external_read: _ExternalRead, verdicts: Iterable[Verdict]) -> None:
    expiry_times = [verdict.valid_until for verdict in verdicts if verdict.allow]
    if expiry_times:
        external_read.until_ms = min(*expiry_times, external_read.until_ms or expiry_times[0])


def _chart_records(
    record_lines: Sequence[RecordLine],
    current_ids: Collection[bytes],
    reads: Iterable[Read],
    general_compartments: Collection[bytes] = (),
) -> list[ChartRecord]:
    """Combine decrypted records with their ledger metadata, in recording order. Their categories stay unknown unless
    the patient's `general_compartments` are given.

    Only readable versions are numbered, and a record is omitted if its current version is hidden. Otherwise version
    numbers and ids would reveal records that the requester may not see.
    """
    reads_by_id = {opened_record.record: (opened_record, decision) for opened_record, decision in reads}
    successor_by_record = {record_line.record: record_line.later for record_line in record_lines}
    predecessor_by_record = {
        successor_id: record_id
        for record_id, successor_id in successor_by_record.items()
        if successor_id is not None
    }
    bundles = {record_line.record: record_line.bundle for record_line in record_lines}
    chart_records = []
    for record_line in sorted(
        record_lines,
        key=lambda record_line: (record_line.anchored_ms, record_line.bundle, record_line.position),
    ):
        if record_line.record not in reads_by_id or _is_hidden_by(
            record_line.record, successor_by_record, current_ids, reads_by_id
        ):
            continue
        opened_record, decision = reads_by_id[record_line.record]
        versions = [
            version
            for version in _version_chain(record_line.record, predecessor_by_record)
            if version in reads_by_id
        ]
        header = opened_record.header.fields
        chart_records.append(
            ChartRecord(
                record=opened_record.record,
                author=record_line.author,
                recorded_ms=record_line.anchored_ms,
                payload=opened_record.payload,
                type=header.resource_type,
                media_type=header.media_type,
                full_url=header.full_url,
                decision=decision,
                confirmed=record_line.written is None or record_line.written.is_confirmed,
                first_record=versions[-1],
                version_number=len(versions),
                is_current=opened_record.record in current_ids,
                notice=opened_record.notice,
                is_patient_supplied=is_patient_supplied(record_line.written),
                bundles=tuple(bundles[version] for version in versions),
                categories=_categories(
                    record_line, opened_record.payload, general_compartments, header.labels
                )
                if general_compartments
                else None,
            )
        )
    return chart_records


def _categories(
    record_line: RecordLine, payload: bytes, general_compartments: Collection[bytes], labels: Collection[str]
) -> frozenset[int] | None:
    """Return a record's sensitivity categories, or None if its content does not explain each of its compartments.

    The ledger does not say which category a sensitive compartment has, so the record is classified again.
    """
    if record_line.compartment in general_compartments:
        return frozenset({GENERAL})
    try:
        resource = msgspec.json.decode(payload, type=dict[str, Any])
        table = network_table().with_screening(SCREENED_LABEL in labels)
        (classification,) = classify([SourcedResource(None, resource)], table)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None
    categories = frozenset(classification.classes) - {GENERAL}
    return categories if len(categories) == 1 + len(record_line.also) else None


def _is_hidden_by(
    record_id: bytes,
    successor_by_record: Mapping[bytes, bytes | None],
    current_ids: Collection[bytes],
    read_ids: Collection[bytes],
) -> bool:
    """Return whether a record was superseded and no current version of it is readable."""
    return record_id not in current_ids and not any(
        version_id in current_ids and version_id in read_ids
        for version_id in _version_chain(record_id, successor_by_record)
    )


def _version_chain(record_id: bytes, next_versions: Mapping[bytes, bytes | None]) -> Iterator[bytes]:
    """Yield a record and the versions that `next_versions` links to it."""
    version_id: bytes | None = record_id
    while version_id is not None:
        yield version_id
        version_id = next_versions.get(version_id)
