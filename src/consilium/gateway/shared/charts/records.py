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

from consilium.client.crypto.listing_types import described_type
from consilium.client.documents.listings import facts_of, parse_object
from consilium.client.operations.charts import access as reading
from consilium.client.operations.charts.access import Fetched, Opened
from consilium.client.operations.charts.scope import Scope, scope_of
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.rpc import RpcClient
from consilium.client.rpc.quorum import outage_since_ms
from consilium.client.session import Session
from consilium.contracts.access.access import RELEASE_WINDOW_MS
from consilium.contracts.access.accounting import RELEASED_RECORDS_MAX
from consilium.contracts.kernel.classes import GENERAL
from consilium.contracts.records.records import BUNDLES
from consilium.contracts.writing.contributions import is_patient_supplied
from consilium.database.errors import is_database_failure
from consilium.gateway.shared.charts import listing
from consilium.gateway.shared.charts.acceptance import with_accepted
from consilium.gateway.shared.charts.assembly import (
    AssembledChart,
    ChartRecord,
    assemble_chart,
    placeholder_patient,
)
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.deferral import RECORDS_MIN, Deferral, with_versions
from consilium.gateway.shared.charts.large_records import read_own_listed
from consilium.gateway.shared.charts.openings import (
    ExternalRead,
    Openings,
    Read,
    WantedRecords,
    lost_ids_of,
)
from consilium.gateway.shared.charts.overrides import confirm_own_override, hidden_overrides
from consilium.gateway.shared.charts.scheduled_changes import next_change_ms
from consilium.gateway.shared.charts.successors import successors
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.letters import SCREENED_LABEL
from consilium.ingest.classification.table import network_table
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.payloads import FHIR_JSON, repair_label
from consilium.ingest.withdrawn_versions import IN_ERROR
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_unanswered

PARSED_FACTOR: Final = 10
"""The estimated ratio of a resource's memory use, including its index, to its stored size."""
CHART_BYTES_MIN: Final = 16 * 1024

Fingerprints = Callable[[bytes, Sequence[bytes]], Awaitable[Mapping[bytes, Sequence[RecordFingerprint]]]]
"""Returns a patient's entries in the import journal, grouped by the given bundles. A reader without them opens every
chart whole.
"""


@dataclass(frozen=True, slots=True)
class ReadChart:
    """A chart and its source records.

    `denied` records are not requested again until the reader's `scope` changes. `is_behind` means some may be missing.
    Among the denied, `failed` records were allowed but did not open. `lost` lists the failed records that their
    custodians lack, and `sensitive` the readable records that are not general.
    """

    chart: OpenChart
    read: Sequence[Read]
    denied: frozenset[bytes] = frozenset()
    is_behind: bool = False
    scope: Scope = field(default_factory=Scope)
    failed: frozenset[bytes] = frozenset()
    sensitive: frozenset[bytes] = frozenset()
    lost: frozenset[bytes] = frozenset()
    is_excerpt: bool = False
    """Whether other institutions' records were fetched only for the chart's `only_types`."""
    changes_ms: int | None = None
    """When the reader's permissions next change without an event, such as at the end of a block."""
    missing_authors: frozenset[bytes] = frozenset()
    """The authors of the general records that the reader may read, but that did not load."""
    bytes: int = field(init=False)
    """The estimated memory use."""
    has_others: bool = field(init=False)
    """Whether the chart includes other institutions' records."""

    def __post_init__(self) -> None:
        size = CHART_BYTES_MIN + PARSED_FACTOR * sum(len(record.payload) for record, _ in self.read)
        object.__setattr__(self, "bytes", size)
        object.__setattr__(self, "has_others", any(decision is not None for _, decision in self.read))

    def serves(self, requester: FhirRequester) -> bool:
        """Return whether the chart was opened for all the types that a requester needs."""
        types, only_types = requester.searched_types, self.chart.only_types
        has_types = bool(types) and types <= only_types | {"Patient"}
        return not only_types or (has_types and (requester.accepts_excerpt or not self.is_excerpt))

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
            only_types=self.chart.only_types,
            deferred=self.chart.deferred,
        )
        dropped = (entry for entry in self.chart if entry.decision is not None)
        authors = self.missing_authors | {
            entry.author for entry in dropped if entry.record not in self.sensitive
        }
        return replace(
            self, chart=chart, read=own_reads, denied=frozenset(), is_behind=True, missing_authors=authors
        )


@dataclass(frozen=True, slots=True)
class _Task:
    """One reading of a chart. `scope` excludes what the reader's roles hide."""

    requester: FhirRequester
    patient: bytes
    institution: bytes
    previous: ReadChart | None
    scope: Scope
    changes_ms: int | None = None


@dataclass(frozen=True, slots=True)
class _Plan:
    """A chart's listed records, divided by what the reader does with them.

    `shown_lines` belong in the chart. `reused_reads` and `denied_ids` come from the previous chart, and `own_ids` and
    `external_lines` remain to be read. `is_behind` is true if a correction is left out because it is not certified.
    """

    lines: Sequence[RecordLine]
    shown_lines: Sequence[RecordLine]
    reused_reads: Sequence[Read]
    denied_ids: frozenset[bytes]
    own_ids: Sequence[bytes]
    external_lines: Sequence[RecordLine]
    is_behind: bool


class _OwnRead(NamedTuple):
    """The own records that were requested, opened and withheld, and the types of those that the chart defers.

    `plan` also lists the records to which they refer.
    """

    plan: _Plan
    requested_ids: Sequence[bytes]
    opened: Sequence[Opened]
    withheld: Sequence[reading.Withheld]
    deferred_types: Mapping[bytes, str]

    @property
    def outages(self) -> list[Refused]:
        return [record.refusal for record in self.withheld if is_unanswered(record.refusal)]


class ChartReader:
    """Reads charts. `custodians` are the nodes that decrypt other institutions' records, including the local node."""

    def __init__(
        self,
        custodians: Sequence[RpcClient],
        clock_ms: Callable[[], int],
        fingerprints_of: Fingerprints | None = None,
    ) -> None:
        self.openings: Final = Openings(custodians, clock_ms)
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
        only_types: frozenset[str] = frozenset(),
    ) -> ReadChart:
        """Read a chart, reusing the records in `previous_chart`.

        Other institutions' records are read only if `is_receiving_events` is true.

        With `permitted_only`, not even general records are requested outside the reader's scope. `served_as`
        replaces the patient's id in the chart. With `only_types`, a large chart may defer its records of other types.

        Raises:
            Refused: `gateway.denied` or `gateway.unreachable`.
        """
        requester = replace(
            requester,
            searched_types=only_types,
            accepts_excerpt=requester.accepts_excerpt and bool(only_types),
        )
        began_ms = requester.session.clock_ms
        is_receiving_events = is_receiving_events and outage_since_ms() is None
        scope = await scope_of(requester.session, requester.purpose, patient, wait=is_receiving_events)
        if (
            not requester.access.reads_sensitive_records
        ):  # What the roles hide is neither requested nor decrypted.
            scope = replace(scope, permitted=scope.permitted.intersection(scope.general))
        task = _Task(requester, patient, institution, previous_chart, scope)
        plan, deferral = await self._list(task)
        # The gate applies a block that begins later to the institution's own records.
        if scope.denied or any(line.author != institution for line in plan.shown_lines):
            task = replace(task, changes_ms=await next_change_ms(requester.session, patient, began_ms))
        requested_scope = (
            scope if permitted_only else replace(scope, permitted=scope.permitted.union(scope.general))
        )
        # Without records of its own, only a decision can open the chart.
        needs_decision = not (plan.own_ids or (deferral and deferral.types_by_record) or previous_chart)
        own_read, outcome = await asyncio.gather(
            _read_needed(task, plan, deferral),
            self._read_external(
                task,
                plan,
                requested_scope,
                record_count=len(plan.lines) + len(deferral.types_by_record if deferral else ()),
                needs_decision=needs_decision,
                is_receiving_events=is_receiving_events,
            ),
        )
        external_read = _require_access(task, own_read, outcome)
        external_read.denied.update(
            line.record for line in plan.external_lines if not requested_scope.permits(line)
        )
        until_ms = (
            self._clock_ms() + RELEASE_WINDOW_MS if previous_chart is None else previous_chart.chart.until_ms
        )
        until_ms = min(until_ms, external_read.until_ms or until_ms)
        is_unreached = isinstance(outcome, Refused)
        return await asyncio.to_thread(
            _build_chart, task, own_read, external_read, served_as or patient, until_ms, is_unreached
        )

    async def read_some(
        self,
        requester: FhirRequester,
        patient: bytes,
        institution: bytes,
        record_lines: Sequence[RecordLine],
        record_ids: Collection[bytes],
    ) -> dict[bytes, Entry]:
        """Read only some records of a chart, and return those that were allowed, by record id.

        Each is an entry of its own, even if it is an earlier version of another. The caller predicts the decision.

        Raises:
            Refused: `gateway.unreachable` if an allowed record did not open, or `rpc.*`.
        """
        lines = [line for line in record_lines if line.record in record_ids]
        own_ids = [line.record for line in lines if line.author == institution]
        own_opened = await _read_own(requester, patient, own_ids)
        external_read = await self._read_named(
            requester, patient, institution, [line for line in lines if line.author != institution]
        )
        withheld = own_opened.withheld if isinstance(own_opened, Fetched) else ()
        if external_read.failed - external_read.lost or any(
            is_unanswered(record.refusal) for record in withheld
        ):
            raise Refused("gateway.unreachable", "some records cannot be retrieved at present")
        reads = [*((record, None) for record in own_opened), *external_read.reads]

        def assemble() -> dict[bytes, Entry]:
            records = _chart_records([replace(line, later=None) for line in lines], record_ids, reads)
            chart = assemble_chart(requester.session.chain_id, patient, institution, records)
            older_entries = (entry for versions in chart.older.values() for entry in versions)
            return {entry.record: entry for entry in (*older_entries, *chart.entries) if entry.record}

        return await asyncio.to_thread(assemble)

    async def withheld_among(
        self, requester: FhirRequester, patient: bytes, institution: bytes, record_ids: Collection[bytes]
    ) -> set[bytes]:
        """Request some of other institutions' records, and return those that the ledger or the custodians withhold."""
        lines = await _lines_of(requester.session, patient, record_ids)
        external_read = await self._read_named(
            requester, patient, institution, [line for line in lines if line.record in record_ids]
        )
        opened_ids = {record.record for record, _ in external_read.reads}
        return set(record_ids) - opened_ids - external_read.failed

    async def _read_named(
        self, requester: FhirRequester, patient: bytes, institution: bytes, lines: Sequence[RecordLine]
    ) -> ExternalRead:
        if not lines:
            return ExternalRead()
        wanted = WantedRecords(lines, {line.compartment for line in lines}, ())
        openings = Openings(self._custodians, self._clock_ms)  # No later read may reuse this decision.
        try:
            outcome = await openings.read(requester, patient, institution, wanted)
        finally:
            openings.close_others()
        if isinstance(outcome, Refused):
            raise outcome
        if outcome.is_incomplete or outcome.is_loading:
            raise Refused("gateway.unreachable", "some records cannot be retrieved at present")
        return outcome

    async def _list(self, task: _Task) -> tuple[_Plan, Deferral | None]:
        """List the chart, and choose the records to defer. A long chart is listed only as far as it is needed."""
        rpc, types = task.requester.session.rpc, task.requester.searched_types
        bundles, by_bundle = await self._journal_entries(task) if types else ((), {})
        fingerprints = [fingerprint for bundle in by_bundle.values() for fingerprint in bundle]
        if fingerprints and (
            record_ids := await listing.record_ids_of(rpc, task.patient, task.institution, bundles, by_bundle)
        ):
            known_ids, unknown_ids = record_ids
            deferral = Deferral(types, known_ids, fingerprints)
            needed_ids = unknown_ids.union(
                known_ids.difference(deferral.types_by_record),
                (record.record for record, _ in (task.previous.read if task.previous else ())),
            )
            if (lines := await listing.lines_of(rpc, task.patient, needed_ids)) is not None:
                deferral.keep_versions_together(lines)
                plan = await _plan(task, lines)
                # Otherwise only the whole list shows whether the reader may read any own record.
                if plan.own_ids or any(decision is None for _, decision in plan.reused_reads):
                    return plan, deferral
        plan = await _plan(task, await records_of(rpc, task.patient))
        own_ids = {
            *plan.own_ids,
            *(record.record for record, decision in plan.reused_reads if decision is None),
        }
        if not fingerprints or len(own_ids) < RECORDS_MIN:
            return plan, None
        deferral = await asyncio.to_thread(Deferral, types, own_ids, fingerprints)
        deferral.keep_versions_together(plan.lines)
        return plan, deferral

    async def _journal_entries(
        self, task: _Task
    ) -> tuple[Sequence[listing.CompleteBundle], Mapping[bytes, Sequence[RecordFingerprint]]]:
        """Return the chart's bundles and fingerprints, or nothing if it is small or the journal is unavailable."""
        if self._fingerprints_of is None:
            return (), {}
        bundles = await listing.bundles_of(task.requester.session.rpc, task.patient)
        own_bundles = [bundle for bundle in bundles if bundle.author == task.institution]
        if sum(bundle.record_count for bundle in own_bundles) < RECORDS_MIN:
            return (), {}
        try:
            return bundles, await self._fingerprints_of(
                task.patient, [bundle.bundle_id for bundle in own_bundles]
            )
        except Refused as refusal:
            if not is_database_failure(refusal) and refusal.code != "database.erased":
                raise
            return (), {}

    async def _read_external(
        self,
        task: _Task,
        plan: _Plan,
        requested_scope: Scope,
        *,
        record_count: int,
        needs_decision: bool,
        is_receiving_events: bool,
    ) -> ExternalRead | Refused:
        """Read other institutions' records. If the network is unavailable, return the error instead of raising it."""
        lines = [line for line in plan.external_lines if requested_scope.permits(line)]
        if outdated_ids := [line.record for line in lines if line.later]:
            # The ledger would deny an earlier version whose current one is closed to the reader.
            closed_ids = {line.record for line in plan.lines if not requested_scope.permits(line)}
            current_ids = successors(plan.lines, outdated_ids) if closed_ids else {}
            lines = [line for line in lines if current_ids.get(line.record) not in closed_ids]
        compartments = sorted(requested_scope.permitted) if needs_decision else []
        if not is_receiving_events and (lines or compartments):
            return Refused("gateway.unreachable", "revocations cannot be detected at present")
        is_unfinished = task.previous is not None and (
            task.previous.chart.is_loading or task.previous.is_excerpt
        )
        # Every record that an app names counts against the patient's quota.
        avoids_ids = is_unfinished or task.requester.is_patient_app
        read_ids = {record.record for record, decision in plan.reused_reads if decision and not avoids_ids}
        named_compartments = {line.compartment for line in plan.shown_lines if line.record in read_ids}
        if record_count > RELEASED_RECORDS_MAX:  # Custodians silently end a compartment's release there.
            named_compartments = {line.compartment for line in lines}
        return await self.openings.read(
            task.requester,
            task.patient,
            task.institution,
            WantedRecords(lines, named_compartments, compartments, task.scope.permitted, task.scope.grantors),
        )


async def _plan(task: _Task, lines: Sequence[RecordLine]) -> _Plan:
    scope, institution, previous = task.scope, task.institution, task.previous
    uncertified_ids = await _uncertified_corrections(task.requester.session, lines, institution, previous)
    if uncertified_ids:
        lines = [
            replace(line, later=None) if line.later in uncertified_ids else line
            for line in lines
            if line.record not in uncertified_ids
        ]
    shown_lines = _shown(lines)
    reads_sensitive = task.requester.access.reads_sensitive_records
    visible_ids = {
        line.record
        for line in shown_lines
        if not (line.author == institution and scope.denies(line))
        and (reads_sensitive or line.compartment in scope.general)
    }
    reused_reads = [
        record_read
        for record_read in (previous.read if previous else ())
        if record_read[0].record in visible_ids
    ]
    denied_ids = frozenset() if previous is None else previous.denied & visible_ids
    if previous is not None and previous.scope != scope:
        # An emergency, a new treatment or a vetoed death may have permitted them since.
        denied_ids -= {line.record for line in shown_lines if scope.permits(line)}
    new_ids = visible_ids - {record.record for record, _ in reused_reads} - denied_ids
    new_lines = [line for line in shown_lines if line.record in new_ids]
    return _Plan(
        lines,
        shown_lines,
        reused_reads,
        denied_ids,
        [line.record for line in new_lines if line.author == institution],
        [line for line in new_lines if line.author != institution],
        bool(uncertified_ids),
    )


def _shown(lines: Iterable[RecordLine]) -> list[RecordLine]:
    return [
        line
        for line in lines
        if line.visible and not line.is_placeholder and (line.written is None or not line.written.is_hidden)
    ]


def _require_access(task: _Task, own_read: _OwnRead, outcome: ExternalRead | Refused) -> ExternalRead:
    """Return what was read from other institutions. Raises Refused if nothing has opened the chart."""
    if isinstance(outcome, Refused):
        if not own_read.opened and task.previous is None:
            raise outcome
        return ExternalRead()
    has_own_records = own_read.opened or lost_ids_of(own_read.withheld)
    if not has_own_records and outcome.until_ms is None and task.previous is None:
        raise own_read.outages[0] if own_read.outages else Refused("gateway.denied")
    return outcome


def _missing_records(
    task: _Task, own_read: _OwnRead, external_read: ExternalRead, current_ids: set[bytes]
) -> tuple[set[bytes], set[bytes]]:
    """Return the records that failed to open, and those among them that are lost."""
    previous, denied_ids = task.previous, own_read.plan.denied_ids
    # A lost record that a newer version has replaced leaves no gap in the chart.
    failed_ids = current_ids & (
        external_read.failed
        | {record.record for record in own_read.withheld if record.record}
        | (denied_ids & previous.failed if previous else set())
    )
    lost_ids = failed_ids & (
        lost_ids_of(own_read.withheld)
        | external_read.lost
        | (denied_ids & previous.lost if previous else set())
    )
    return failed_ids, lost_ids


def _build_chart(
    task: _Task,
    own_read: _OwnRead,
    external_read: ExternalRead,
    served_as: bytes,
    until_ms: int,
    is_unreached: bool,
) -> ReadChart:
    """Assemble the records, and note what is missing. `is_unreached` means that no other institution was reached."""
    requester, scope, plan, deferred_types = (
        task.requester,
        task.scope,
        own_read.plan,
        own_read.deferred_types,
    )
    reads = [*plan.reused_reads, *((record, None) for record in own_read.opened), *external_read.reads]
    current_lines = newest_lines(plan.lines, plan.shown_lines)
    current_ids = {line.record for line in current_lines}
    # Only a role that hides something needs the records' categories.
    general_compartments = () if requester.access.is_unlimited else scope.general
    chart_records = [
        confirm_own_override(record, task.institution)
        for record in _chart_records(plan.lines, current_ids, reads, general_compartments)
    ]
    chart_records = with_accepted(chart_records, task.institution)
    assembled = assemble_chart(requester.session.chain_id, served_as, task.institution, chart_records)
    reader = requester.session.identity
    hidden_ids = hidden_overrides(assembled.entries, plan.lines, scope, reader, task.institution)
    if left_out_ids := hidden_ids.union(deferred_types):
        assembled = _without(assembled, left_out_ids)
    failed_ids, lost_ids = _missing_records(task, own_read, external_read, current_ids)
    is_loading = external_read.is_loading
    is_behind = (
        is_unreached or is_loading or external_read.is_incomplete or plan.is_behind or bool(own_read.outages)
    )
    # A record outside the reader's scope must not show that it exists, even during an outage.
    lacks_external = is_unreached and any(map(scope.permits, plan.external_lines))
    read_ids = {record.record for record, _ in reads}
    unreached_ids = {line.record for line in plan.external_lines} - read_ids if is_unreached else set()
    chart = OpenChart(
        served_as,
        assembled.entries,
        until_ms,
        assembled.older,
        is_incomplete=is_loading or lacks_external or bool(failed_ids),
        is_loading=is_loading,
        has_lost_records=bool(lost_ids) and lost_ids == failed_ids and not is_behind,
        lost_resource_ids=_resource_ids(
            lost_ids, plan.lines, {*own_read.requested_ids, *external_read.lost, *read_ids}
        ),
        only_types=requester.searched_types if deferred_types or external_read.is_excerpt else frozenset(),
        deferred={record_id.hex(): record_type for record_id, record_type in deferred_types.items()},
    )
    return ReadChart(
        chart,
        reads,
        plan.denied_ids | external_read.denied,
        is_behind,
        scope,
        frozenset(failed_ids),
        frozenset(
            line.record
            for line in plan.shown_lines
            if line.record in read_ids and line.compartment in scope.sensitive
        ),
        frozenset(lost_ids),
        external_read.is_excerpt,
        task.changes_ms,
        _missing_authors(scope, current_lines, failed_ids, unreached_ids)
        if chart.is_incomplete
        else frozenset(),
    )


def _missing_authors(
    scope: Scope, lines: Iterable[RecordLine], failed_ids: set[bytes], unreached_ids: set[bytes]
) -> frozenset[bytes]:
    """Return who wrote the missing general records. Only the custodians know what a consent's conditions exclude."""
    return frozenset(
        line.author
        for line in lines
        if line.compartment in scope.general
        and (
            line.record in failed_ids
            or (
                line.record in unreached_ids
                and scope.permits(line)
                and line.compartment not in scope.conditional
            )
        )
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
    record_lines = await _lines_of(session, patient, record_ids)
    shown_lines = _shown(record_lines)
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
    lost_ids = lost_ids_of(own_opened.withheld if isinstance(own_opened, Fetched) else ())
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
    if outage_since_ms() is not None:
        return set()  # No block will certify them soon, and the node opens its own records without one.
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


async def _lines_of(session: Session, patient: bytes, record_ids: Collection[bytes]) -> list[RecordLine]:
    """List at least these records and their versions."""
    lines = await listing.lines_of(session.rpc, patient, record_ids)
    return await records_of(session.rpc, patient) if lines is None else lines


async def _read_needed(task: _Task, plan: _Plan, deferral: Deferral | None) -> _OwnRead:
    """Read the own records that are not deferred, and then the deferred ones to which they refer."""
    deferred_types = deferral.types_by_record if deferral else {}
    needed_ids = [record_id for record_id in plan.own_ids if record_id not in deferred_types]
    needed = await _read_own(task.requester, task.patient, needed_ids)
    reused = (record for record, decision in plan.reused_reads if decision is None)
    payloads = [record.payload for record in (*reused, *needed) if record.record not in deferred_types]
    if deferral is not None and payloads:
        referenced_ids = await asyncio.to_thread(deferral.referenced_by, payloads)
    else:  # The reader may open the chart only if the node releases and logs some record.
        referenced_ids, deferred_types = set(deferred_types), {}
    if unlisted_ids := referenced_ids.difference(line.record for line in plan.lines):
        further_lines = await _lines_of(task.requester.session, task.patient, unlisted_ids)
        lines_by_id = {line.record: line for line in (*further_lines, *plan.lines)}
        further_plan = await _plan(task, list(lines_by_id.values()))
        plan = replace(further_plan, is_behind=plan.is_behind or further_plan.is_behind)
    referenced_ids = with_versions(referenced_ids, plan.lines).difference(needed_ids)
    further_ids = [record_id for record_id in plan.own_ids if record_id in referenced_ids]
    further = await _read_own(task.requester, task.patient, further_ids)
    withheld = [record for part in (needed, further) if isinstance(part, Fetched) for record in part.withheld]
    return _OwnRead(plan, needed_ids + further_ids, (*needed, *further), withheld, deferred_types)


def _without(chart: AssembledChart, record_ids: Collection[bytes]) -> AssembledChart:
    """Leave out records, such as the deferred ones that were decrypted only to resolve references."""
    return AssembledChart(
        [entry for entry in chart.entries if entry.record not in record_ids],
        {key: versions for key, versions in chart.older.items() if versions[0].record not in record_ids},
    )


async def _read_own(
    requester: FhirRequester, patient: bytes, record_ids: Sequence[bytes]
) -> Sequence[Opened]:
    if not record_ids:
        return ()
    return await read_own_listed(requester, patient, record_ids)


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
    lines_by_id = {record_line.record: record_line for record_line in record_lines}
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
        earlier_id = predecessor_by_record.get(versions[-1])
        if earlier_id and _is_withdrawal(record_line, lines_by_id[earlier_id], opened_record):
            versions = list(_version_chain(record_line.record, predecessor_by_record))
        header = opened_record.header.fields
        chart_records.append(
            ChartRecord(
                record=opened_record.record,
                author=record_line.author,
                recorded_ms=record_line.anchored_ms,
                payload=opened_record.payload,
                type=described_type(header),
                media_type=header.media_type,
                full_url=header.full_url,
                decision=decision,
                confirmed=record_line.written is None or record_line.written.is_confirmed,
                first_record=versions[-1],
                version_number=len(versions),
                is_current=opened_record.record in current_ids,
                is_listed=opened_record.is_listed,
                file_name=_file_name(record_line, opened_record),
                notice=opened_record.notice,
                is_repair=repair_label(opened_record.record) in header.labels,
                is_patient_supplied=is_patient_supplied(record_line.written),
                bundles=tuple(lines_by_id[version].bundle for version in versions),
                categories=record_categories(
                    record_line,
                    b"" if opened_record.is_listed else opened_record.payload,
                    general_compartments,
                    header.labels,
                )
                if general_compartments
                else None,
            )
        )
    return chart_records


def _is_withdrawal(line: RecordLine, earlier_line: RecordLine, record: Opened) -> bool:
    """Return whether a version withdraws its record. It keeps the record's id, although custodians refuse the rest."""
    is_in_same_place = (line.compartment, line.also) == (earlier_line.compartment, earlier_line.also)
    return is_in_same_place and (
        IN_ERROR.encode() in record.payload or b'"code": "deleted"' in record.payload
    )


def _file_name(line: RecordLine, record: Opened) -> str:
    """Return the name of a file that is alone in its bundle, apart from its listing, as `records send` stores it."""
    header = record.header.fields
    is_file = header.resource_type == "Binary" and not header.full_url and header.media_type != FHIR_JSON
    if is_file and record.is_listed:
        is_file = facts_of(parse_object(record.payload)).source == f"Binary/{record.record.hex()}"
    return header.resource_id if is_file and line.count <= 1 + record.is_listed else ""


def record_categories(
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
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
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
