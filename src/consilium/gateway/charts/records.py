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
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from consilium.client.operations.charts import access as reading, charts, own_records
from consilium.client.operations.charts.access import Opened
from consilium.client.operations.charts.scope import Scope, scope_of
from consilium.client.operations.network.history import RecordLine, records_of
from consilium.client.operations.records.corrections import newest_lines
from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.contracts.access.access import RELEASE_WINDOW_MS, Verdict
from consilium.contracts.records.records import BUNDLES
from consilium.contracts.writing.contributions import is_patient_supplied
from consilium.gateway.charts.assembly import AssembledChart, ChartRecord, assemble_chart, placeholder_patient
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.charts.whole_compartments import read_whole_compartments
from consilium.gateway.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_transient_error

PARSED_FACTOR: Final = 10
"""The estimated ratio of a resource's memory use, including its index, to its stored size."""
CHART_BYTES_MIN: Final = 16 * 1024
OPENING_S: Final = 20.0
"""The timeout for the access decision and the custodians' responses."""
REPAIR_WAIT_S: Final = 1.0
"""How long to wait for the repair of an older record's envelope. A new record gets longer to be copied."""
OUTAGES: Final = ("rpc.", "custodian.stale", "recovery.unconfirmed")
"""Prefixes of the errors of a custodian that may answer the next request."""
_QUOTA_FULL: Final = "the patient's apps and share links have used up their quota; try again in a few hours"

Read = tuple[Opened, tuple[bytes, int] | None]
"""A decrypted record and the decision that allowed it, or None for the institution's own."""


@dataclass(frozen=True, slots=True)
class ReadChart:
    """A chart and its source records.

    `denied` records are not requested again. `is_behind` means some may be missing. Among the denied, `failed` records
    were allowed but did not open, and `large` ones were allowed but exceed the size limit. `sensitive` lists the
    readable and large records that are not general.
    """

    chart: OpenChart
    read: Sequence[Read]
    denied: frozenset[bytes] = frozenset()
    is_behind: bool = False
    scope: Scope = field(default_factory=Scope)
    failed: frozenset[bytes] = frozenset()
    large: Sequence[RecordLine] = ()
    sensitive: frozenset[bytes] = frozenset()
    bytes: int = field(init=False)
    """The estimated memory use."""
    has_others: bool = field(init=False)
    """Whether it includes other institutions' records."""

    def __post_init__(self) -> None:
        size = CHART_BYTES_MIN + PARSED_FACTOR * sum(len(one.payload) for one, _ in self.read)
        object.__setattr__(self, "bytes", size)
        object.__setattr__(self, "has_others", any(decision is not None for _, decision in self.read))

    def without_others(self) -> ReadChart | None:
        """Return the chart with only the institution's own records, or None if there are none."""
        own = [one for one in self.read if one[1] is None]
        if not own or not self.has_others:
            return self if own else None
        patient = self.chart.patient
        entries = [entry for entry in self.chart if entry.decision is None]
        if all((entry.type, entry.id) != ("Patient", patient.hex()) for entry in entries):
            entries.insert(0, placeholder_patient(patient))
        older = {
            place: [entry for entry in versions if entry.decision is None]
            for place, versions in self.chart.older.items()
        }
        chart = OpenChart(patient, entries, self.chart.until_ms, older, is_incomplete=True)
        return replace(self, chart=chart, read=own, denied=frozenset(), is_behind=True, large=())


@dataclass(slots=True)
class _Found:
    """The result of reading other institutions' records.

    `until_ms` is the earliest expiry of the decisions, or None if nothing was allowed. `is_incomplete` is true if a
    custodian's outage kept an allowed record from opening.
    """

    opened: list[Read] = field(default_factory=list)
    until_ms: int | None = None
    denied: set[bytes] = field(default_factory=set)
    is_incomplete: bool = False
    failed: set[bytes] = field(default_factory=set)
    large: set[bytes] = field(default_factory=set)


class ChartReader:
    """Reads charts. `custodians` are the nodes that decrypt other institutions' records, including the local node."""

    def __init__(self, custodians: Sequence[RpcClient], clock_ms: Callable[[], int]) -> None:
        self._custodians = custodians
        self._clock_ms = clock_ms

    async def read(
        self,
        asker: FhirRequester,
        patient: bytes,
        institution: bytes,
        before: ReadChart | None,
        *,
        is_told: bool,
        permitted_only: bool = False,
        served_as: bytes | None = None,
    ) -> ReadChart:
        """Read a chart, reusing the records in `before`. Other institutions' records are read only if `is_told`.

        With `permitted_only`, not even general records are requested outside the reader's scope. `served_as`
        replaces the patient's id in the chart.

        Raises:
            Refused: `gateway.denied` or `gateway.unreachable`.
        """
        session = asker.session
        lines, scope = await asyncio.gather(
            records_of(session.rpc, patient), scope_of(session, asker.purpose, patient, wait=is_told)
        )
        early = await _uncertified_corrections(session, lines, institution, before)
        if early:
            lines = [
                replace(one, later=None) if one.later in early else one
                for one in lines
                if one.record not in early
            ]
        shown = [one for one in lines if one.visible and (one.written is None or not one.written.is_hidden)]
        shown = [one for one in shown if not one.is_placeholder]
        visible = {one.record for one in shown if not (one.author == institution and scope.denies(one))}
        known = [one for one in (before.read if before is not None else ()) if one[0].record in visible]
        denied = frozenset() if before is None else before.denied & visible
        new = visible - {one.record for one, _ in known} - denied
        own = [one.record for one in shown if one.record in new and one.author == institution]
        others = [one for one in shown if one.record in new and one.author != institution]
        requested = (
            scope if permitted_only else replace(scope, permitted=scope.permitted.union(scope.general))
        )
        wanted = [one for one in others if requested.permits(one)]
        # Without records of its own, only a decision can open the chart.
        compartments = sorted(requested.permitted) if not own and before is None else []
        ours, theirs = await asyncio.gather(
            _own(asker, patient, own), self._others(asker, wanted, compartments, is_told=is_told)
        )
        is_behind = isinstance(theirs, Refused) or theirs.is_incomplete or bool(early)
        # A record outside the reader's scope must not show that it exists, even during an outage.
        unreached = (
            {one.record for one in others if scope.permits(one)} if isinstance(theirs, Refused) else set()
        )
        if isinstance(theirs, Refused):
            if not ours and before is None:
                raise theirs
            theirs = _Found()
        elif not ours and theirs.until_ms is None and before is None:
            raise Refused("gateway.denied")
        read = [*known, *((one, None) for one in ours), *theirs.opened]

        def arranged() -> tuple[AssembledChart, set[bytes]]:
            standing = {one.record for one in newest_lines(lines, shown)}
            written = _written(lines, standing, read)
            return assemble_chart(session.chain_id, served_as or patient, institution, written), standing

        made, standing = await asyncio.to_thread(arranged)
        until_ms = self._clock_ms() + RELEASE_WINDOW_MS if before is None else before.chart.until_ms
        # A lost record that a newer version has replaced leaves no gap in the chart.
        failed = standing & (
            theirs.failed
            | (set(own) - {one.record for one in ours})
            | (denied & before.failed if before else set())
        )
        until_ms = min(until_ms, theirs.until_ms or until_ms)
        large = theirs.large | denied.intersection(one.record for one in (before.large if before else ()))
        is_incomplete = bool(failed or unreached or large & standing)
        chart = OpenChart(
            served_as or patient, made.entries, until_ms, made.older, is_incomplete=is_incomplete
        )
        readable = large.union(one.record for one, _ in read)
        return ReadChart(
            chart,
            read,
            denied | theirs.denied | {one.record for one in others if not requested.permits(one)},
            is_behind,
            scope,
            frozenset(failed),
            [one for one in newest_lines(lines, shown) if one.record in large] if large else (),
            frozenset(
                one.record for one in shown if one.record in readable and one.compartment in scope.sensitive
            ),
        )

    async def _others(
        self,
        asker: FhirRequester,
        wanted: Sequence[RecordLine],
        compartments: Sequence[bytes],
        *,
        is_told: bool,
    ) -> _Found | Refused:
        """Read other institutions' records. If the network is unavailable, return the error instead of raising it.

        If none is allowed, request the `compartments`.
        """
        found = _Found()
        if not is_told and (wanted or compartments):
            return Refused("gateway.unreachable", "revocations cannot be detected at present")
        try:
            async with asyncio.timeout(OPENING_S):
                if asker.is_patient_app:
                    wanted = await self._by_compartment(asker, wanted, found)
                if wanted:
                    await self._decided(asker, [one.record for one in wanted], found)
                if found.until_ms is None and compartments:
                    await _ask_for_compartments(asker, compartments, found)
        except TimeoutError:
            return Refused("gateway.unreachable", f"no access decision within {OPENING_S:g} s")
        except Refused as refusal:
            if refusal.code == "quota.patient_full":
                return Refused("gateway.too_often", _QUOTA_FULL)
            if not is_transient_error(refusal):
                raise
            return Refused("gateway.unreachable", str(refusal))
        return found

    async def _by_compartment(
        self, asker: FhirRequester, wanted: Sequence[RecordLine], found: _Found
    ) -> Sequence[RecordLine]:
        """Read whole compartments, and return the records that must still be requested by id."""
        if (part := await read_whole_compartments(asker, self._custodians, wanted)) is None:
            return wanted
        _note_end(found, part.asked.decision.verdicts)
        found.opened += [(one, (part.asked.transaction, 0)) for one in part.opened]
        opened = {one.record for one in part.opened}
        return [one for one in wanted if one.record not in opened]

    async def _decided(self, asker: FhirRequester, wanted: Sequence[bytes], found: _Found) -> None:
        """Read slice by slice. A record that does not open counts as denied, unless a custodian was unavailable: the
        next request then asks again. If nothing opened during such an outage, this raises the custodian's error."""
        errors: list[Refused] = []
        unanswered = set(wanted)
        about = charts.Asker(asker.application, asker.automated)
        parts = charts.read_records(
            asker.session,
            self._custodians,
            asker.purpose,
            wanted,
            about,
            patience_s=REPAIR_WAIT_S,
            with_files=True,
        )
        try:
            async for part in parts:
                _note_end(found, part.asked.decision.verdicts)
                found.opened += [(one, (part.asked.transaction, 0)) for one in part.opened]
                errors += [one.refusal for one in part.withheld]
                found.failed.update(one.record for one in part.withheld if one.record is not None)
                found.large.update(part.files)
                unanswered.difference_update(*(one.records or () for one in part.asked.decision.verdicts))
        except Refused as refusal:
            if found.until_ms is None:
                raise
            errors.append(refusal)
        found.failed |= unanswered
        outages = [one for one in errors if one.code.startswith(OUTAGES)]
        if outages and not found.opened:
            raise outages[0]
        found.is_incomplete = bool(outages)
        if not outages:
            found.denied = set(wanted).difference(one.record for one, _ in found.opened)


async def read_own_records(
    asker: FhirRequester, patient: bytes, institution: bytes, wanted: Collection[bytes]
) -> OpenChart:
    """Return a chart with only some of the institution's own records and their later versions.

    The chart is not cached, and the node logs the read. It is incomplete if a current record did not open, also if the
    patient has denied it to the reader.
    """
    session = asker.session
    lines = await records_of(session.rpc, patient) if wanted else []
    shown = [one for one in lines if one.visible and (one.written is None or not one.written.is_hidden)]
    shown = [one for one in shown if not one.is_placeholder]
    later = {one.record: one.later for one in lines}
    wanted = {version for one in wanted for version in _chain(one, later)}
    own = [one.record for one in shown if one.record in wanted and one.author == institution]
    read = [(one, None) for one in await _own(asker, patient, own)]

    def assembled() -> OpenChart:
        standing = {one.record for one in newest_lines(lines, shown)}
        made = assemble_chart(session.chain_id, patient, institution, _written(lines, standing, read))
        unread = standing.intersection(own).difference(one.record for one, _ in read)
        return OpenChart(patient, made.entries, session.clock_ms, made.older, is_incomplete=bool(unread))

    return await asyncio.to_thread(assembled)


async def _uncertified_corrections(
    session: Session, lines: Sequence[RecordLine], institution: bytes, before: ReadChart | None
) -> set[bytes]:
    """Return the records of the institution's bundles that replace others, but that cannot be opened yet.

    Events appear one block before their state. Until then the chart keeps the old versions, so that it never has
    neither version.
    """
    unread = {one.later for one in lines}.difference(one.record for one, _ in (before.read if before else ()))
    corrections = [one for one in lines if one.record in unread and one.author == institution and one.visible]
    waiting = set()
    for bundle in dict.fromkeys(one.bundle for one in sorted(corrections, key=lambda one: -one.anchored_ms)):
        certified = await session.state(BUNDLES, institution, bundle)
        if certified is not None and certified.complete:
            break
        waiting.add(bundle)
    return {one.record for one in lines if one.author == institution and one.bundle in waiting}


async def _own(asker: FhirRequester, patient: bytes, wanted: Sequence[bytes]) -> Sequence[Opened]:
    if not wanted:
        return ()
    read = await own_records.read_own(asker.session, asker.purpose, patient, wanted, partial=True)
    return read.opened


async def _ask_for_compartments(asker: FhirRequester, compartments: Sequence[bytes], found: _Found) -> None:
    """Request compartments, so that the attempt is logged whether or not records exist."""
    asked = await reading.request(
        asker.session,
        asker.purpose,
        compartments=compartments,
        application=asker.application,
        automated=asker.automated,
    )
    _note_end(found, asked.decision.verdicts)


def _note_end(found: _Found, verdicts: Iterable[Verdict]) -> None:
    ends = [one.valid_until for one in verdicts if one.allow]
    if ends:
        found.until_ms = min(*ends, found.until_ms or ends[0])


def _written(
    lines: Sequence[RecordLine],
    standing: Collection[bytes],
    opened: Iterable[Read],
) -> list[ChartRecord]:
    """Combine decrypted records with their ledger metadata, in recording order.

    Only readable versions are numbered, and a record is omitted if its current version is hidden. Otherwise version
    numbers and ids would reveal records that the requester may not see.
    """
    read = {one.record: (one, decision) for one, decision in opened}
    later = {one.record: one.later for one in lines}
    earlier = {after: record for record, after in later.items() if after is not None}
    bundles = {line.record: line.bundle for line in lines}
    found = []
    for line in sorted(lines, key=lambda one: (one.anchored_ms, one.bundle, one.position)):
        if line.record not in read or _is_hidden_by(line.record, later, standing, read):
            continue
        one, decision = read[line.record]
        versions = [before for before in _chain(line.record, earlier) if before in read]
        header = one.header.fields
        found.append(
            ChartRecord(
                record=one.record,
                author=line.author,
                recorded_ms=line.anchored_ms,
                payload=one.payload,
                type=header.resource_type,
                media_type=header.media_type,
                full_url=header.full_url,
                decision=decision,
                confirmed=line.written is None or line.written.is_confirmed,
                first=versions[-1],
                number=len(versions),
                standing=one.record in standing,
                notice=one.notice,
                is_patient_supplied=is_patient_supplied(line.written),
                bundles=tuple(bundles[version] for version in versions),
            )
        )
    return found


def _is_hidden_by(
    record: bytes, later: Mapping[bytes, bytes | None], standing: Collection[bytes], read: Collection[bytes]
) -> bool:
    """Return whether a record was superseded and no current version of it is readable."""
    return record not in standing and not any(
        one in standing and one in read for one in _chain(record, later)
    )


def _chain(record: bytes, following: Mapping[bytes, bytes | None]) -> Iterator[bytes]:
    """Yield a record and the versions that `following` links to it."""
    found: bytes | None = record
    while found is not None:
        yield found
        found = following.get(found)
