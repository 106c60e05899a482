"""Read other institutions' records in a task that outlives the request that started it.

For example, a clinician opens a chart of 5,000 records. One access decision covers their compartments, so the ledger
stores no record ids. Unless segments make the whole chart quick, the custodians send the summary's types first.
If the opening takes longer than the request can wait, the request gets an incomplete chart, and the
next request continues with the same decision.

Records with several categories, large files without a listing, and updates of an open chart are requested by id.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from consilium.client.content_ids import listing_id
from consilium.client.operations.charts import access as reading, charts, files
from consilium.client.operations.charts.access import Asked, Fetched, Opened
from consilium.client.operations.charts.decisions import ENDED
from consilium.client.operations.network.history import RecordLine
from consilium.client.rpc import RpcClient
from consilium.client.rpc.readings import DENIED
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.contracts.access.access import RELEASE_WINDOW_MS, Verdict
from consilium.gateway.shared.charts.deferral import NEVER_DEFERRED
from consilium.gateway.shared.charts.large_records import as_listed, describe
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_node_error, is_unanswered

OPENING_S: Final = 20.0
"""How long a request waits for other institutions' records."""
AFTER_SUMMARY_S: Final = 1.0
"""How long a request that accepts an incomplete chart waits for the rest, once the summary has arrived."""
REPAIR_WAIT_S: Final = 1.0
"""How long to wait for the repair of an older record's envelope. The wait is longer for a new record, which may still
be replicating.
"""
RECORDS_MIN: Final = 16
"""The minimum number of records for a request by compartment. A request that names fewer is about as small."""
STAGED_RECORDS_MIN: Final = 256
"""The minimum number of records for which the summary's types are fetched first."""
STAGED_SEGMENT_RECORDS_MIN: Final = 8_192
"""That minimum for a chart in segments. Finding a record's type costs the custodians more than releasing it there."""
DESCRIBED_AT_ONCE: Final = 3
UNATTENDED_MAX: Final = 128
"""The number of openings that are kept although no request waits for them."""
SUMMARY_TYPES: Final = frozenset(
    {"AllergyIntolerance", "Condition", "Device", "Flag", "Immunization", "Patient"}
    | {"Medication", "MedicationRequest", "MedicationStatement"}
)
_QUOTA_FULL: Final = "this app has used up its part of the patient's quota; try again in a few hours"

Read = tuple[Opened, tuple[bytes, int] | None]
"""A decrypted record and the access decision that allowed it. The decision is None for the institution's own records.
"""


@dataclass(slots=True)
class ExternalRead:
    """The result of reading other institutions' records.

    `until_ms` is the earliest expiry of the decisions, or None if nothing was allowed. `is_incomplete` is true if a
    custodian's outage kept an allowed record from opening, `is_loading` if records are still arriving, and
    `is_excerpt` if only the requested types were fetched.
    """

    reads: list[Read] = field(default_factory=list)
    until_ms: int | None = None
    denied: set[bytes] = field(default_factory=set)
    is_incomplete: bool = False
    failed: set[bytes] = field(default_factory=set)
    lost: set[bytes] = field(default_factory=set)
    is_loading: bool = False
    is_excerpt: bool = False


@dataclass(frozen=True, slots=True)
class WantedRecords:
    """What a request needs from other institutions.

    Attributes:
        lines: The records to read.
        named_compartments: The compartments whose records are requested by id, such as those that the chart has.
        fallback_compartments: The compartments to request if no record is allowed, so that the attempt is logged
            whether or not records exist.
        permitted_compartments: The compartments that the reader is predicted to be allowed.
    """

    lines: Sequence[RecordLine]
    named_compartments: Collection[bytes]
    fallback_compartments: Sequence[bytes]
    permitted_compartments: frozenset[bytes] = frozenset()
    grantors: frozenset[bytes] = frozenset()


class Opening:
    """One requester's reading of one patient's records at other institutions.

    `on_progress` is called when records arrive while no request waits.
    """

    def __init__(
        self,
        requester: FhirRequester,
        patient: bytes,
        institution: bytes,
        custodians: Sequence[RpcClient],
        started_ms: int,
        on_progress: Callable[[bytes], None],
    ) -> None:
        self.parties: Final = (patient, requester.session.identity, institution)
        self.grantors: set[bytes] = set()
        self.is_attended = False
        self._requester = requester
        self._patient = patient
        self._institution = institution
        self._custodians = custodians
        self._started_ms = started_ms
        self._on_progress = on_progress
        self._wanted = WantedRecords((), (), ())
        self._result = ExternalRead()
        self._error: Refused | None = None
        self._task: asyncio.Task[None] | None = None
        self._has_summary = asyncio.Event()
        self._request: Asked | None = None
        """The decision on whole compartments."""
        self._covered_ids: set[bytes] = set()
        """The records that this decision covers, and that the custodians have yet to release."""
        self._settled_ids: set[bytes] = set()
        self._tried_types: set[str] = set()
        self._complete_types: set[str] = set()

    @property
    def until_ms(self) -> int:
        """The block time at which the records must be discarded."""
        return self._result.until_ms or self._started_ms + RELEASE_WINDOW_MS

    @property
    def can_continue(self) -> bool:
        """Whether a later request can use this opening's task or decision."""
        has_ended = self._error is not None and not is_node_error(self._error)
        return self.is_running or (bool(self._covered_ids) and not has_ended)

    @property
    def is_running(self) -> bool:
        """Whether records are being fetched."""
        return self._task is not None and not self._task.done()

    @property
    def _has_excerpt(self) -> bool:
        requester = self._requester
        return requester.accepts_excerpt and requester.searched_types <= self._complete_types

    def is_outdated_for(self, wanted: WantedRecords) -> bool:
        """Return whether the reader's permissions have changed, so that this opening's denials may no longer hold."""
        return wanted.permitted_compartments != self._wanted.permitted_compartments

    def cancel(self) -> None:
        """Stop reading. A waiting request then asks for a new decision."""
        if self._task is not None:
            self._task.cancel()

    async def read(self, requester: FhirRequester, wanted: WantedRecords) -> ExternalRead | Refused:
        """Start or continue reading, and return what has opened in time. Return an outage's error if nothing has.

        Raises:
            Refused: any error other than an outage.
        """
        self._requester, self._wanted = requester, wanted
        if self._task is None or self._task.done():
            if self._result.is_incomplete or self._error is not None:
                self._settled_ids -= self._result.failed
                self._result.failed.clear()
            self._error, self._result.is_incomplete = None, False
            self._task = asyncio.create_task(self._run())
        self.is_attended = True
        try:
            await self._wait(self._task, requester.accepts_incomplete)
        finally:
            self.is_attended = False
        if self._task.cancelled():
            raise Refused("access.not_allowed", "the permissions changed while the chart was opened")
        if self._task.done():
            self._task.result()
        return self._outcome()

    async def _wait(self, task: asyncio.Task[None], accepts_incomplete: bool) -> None:
        if not accepts_incomplete:
            await asyncio.wait([task], timeout=OPENING_S)
            return
        summary = asyncio.ensure_future(self._has_summary.wait())
        try:
            await asyncio.wait([task, summary], timeout=OPENING_S, return_when=asyncio.FIRST_COMPLETED)
            if summary.done():
                await asyncio.wait([task], timeout=AFTER_SUMMARY_S)
        finally:
            summary.cancel()

    def _outcome(self) -> ExternalRead | Refused:
        result, error = self._result, self._error
        if error is not None and error.code == "quota.patient_full":
            return Refused("gateway.too_often", _QUOTA_FULL)
        if error is not None and not is_node_error(error):
            # The node can know of a pending restriction a second longer, or sooner, than the gate.
            raise Refused("gateway.denied") if error.code == DENIED else error
        if error is not None and not result.reads:
            return Refused("gateway.unreachable", str(error))
        shows_progress = self._requester.accepts_incomplete and result.until_ms is not None
        if self.is_running and not result.reads and not shows_progress:
            return Refused("gateway.unreachable", f"no record has opened within {OPENING_S:g} s")
        wanted_ids = {line.record for line in self._wanted.lines}
        missing_ids = set() if error is None else wanted_ids - self._settled_ids
        return ExternalRead(
            [record_read for record_read in result.reads if record_read[0].record in wanted_ids],
            result.until_ms,
            result.denied & wanted_ids,
            result.is_incomplete or error is not None,
            (result.failed & wanted_ids) | missing_ids,
            result.lost & wanted_ids,
            is_loading=self.is_running,
            is_excerpt=bool(self._covered_ids) and self._has_excerpt,
        )

    async def _run(self) -> None:
        try:
            if self._request is None and not self._settled_ids:
                await self._decide_compartments()
            while True:  # Each step settles some records or types. A later request may add more.
                if self._request and self._covered_ids and not self._has_excerpt and self._error is None:
                    await self._read_covered(self._request)
                elif record_ids := self._ids_to_name():
                    await self._read_by_id(record_ids)
                else:
                    break
            if self._result.until_ms is None and self._wanted.fallback_compartments:
                await self._request_compartments(self._wanted.fallback_compartments)
        except Refused as refusal:
            self._error = refusal
        self._report_progress()

    def _report_progress(self) -> None:
        if not self.is_attended:
            self._on_progress(self._patient)

    def _ids_to_name(self) -> list[bytes]:
        return [
            line.record
            for line in self._wanted.lines
            if line.record not in self._settled_ids and line.record not in self._covered_ids
        ]

    async def _request_compartments(self, compartments: Sequence[bytes]) -> Asked:
        requester = self._requester
        request = await reading.request(
            requester.session,
            requester.purpose,
            compartments=compartments,
            application=requester.application,
            automated=requester.automated,
        )
        self._update_expiry(request.decision.verdicts)
        return request

    async def _decide_compartments(self) -> None:
        """Request one decision for all records that have a single category, unless they are few."""
        wanted = self._wanted
        lines = [
            line
            for line in wanted.lines
            if not line.also and line.compartment not in wanted.named_compartments
        ]
        if len(lines) < RECORDS_MIN:
            return
        self._request = await self._request_compartments(sorted({line.compartment for line in lines}))
        allowed = {verdict.compartment for verdict in self._request.decision.verdicts if verdict.allow}
        self._covered_ids = {line.record for line in lines if line.compartment in allowed}
        self._deny(line.record for line in lines if line.compartment not in allowed)

    async def _read_covered(self, request: Asked) -> None:
        """Fetch the types that are needed first, or else all records that the decision covers."""
        requester = self._requester
        first_types = requester.searched_types if requester.accepts_excerpt else SUMMARY_TYPES
        types = (first_types | NEVER_DEFERRED) - self._tried_types
        if not self._is_staged():
            types = frozenset()
        only = ReleaseFilter(types, self._institution)
        try:
            fetched = await reading.collect(
                requester.session,
                replace(request, wanted_ids=frozenset(self._covered_ids), only=only),
                *self._custodians,
                envelope_bytes_max=charts.WHOLE_BYTES_MAX,
            )
        except Refused as refusal:
            is_too_large = refusal.code == "custodian.release_too_large"
            if (is_node_error(refusal) and not is_too_large) or refusal.code in ENDED:
                raise
            self._covered_ids.clear()  # A request by id reports what is wrong with each record.
            return
        failures = self._accept(request, fetched)
        if types:
            self._tried_types |= types
            self._complete_types |= set() if failures else types
            self._has_summary.set()
            self._report_progress()
        elif outages := [failure.refusal for failure in failures if is_node_error(failure.refusal)]:
            self._error = outages[0]
        else:
            self._deny(self._excluded_by_conditions(request, failures))
            self._covered_ids.clear()

    def _is_staged(self) -> bool:
        """Return whether the custodians should select some types, because sending everything would take too long."""
        record_count = len(self._covered_ids)
        if self._requester.accepts_excerpt or record_count >= STAGED_SEGMENT_RECORDS_MIN:
            return record_count >= STAGED_RECORDS_MIN
        single_count = sum(
            not line.is_in_segment and line.record in self._covered_ids for line in self._wanted.lines
        )
        return single_count >= max(STAGED_RECORDS_MIN, record_count // 2)

    def _accept(self, request: Asked, fetched: Fetched) -> list[reading.Withheld]:
        """Keep the opened records, and return the failures. A large file is left to a request by id."""
        self._result.reads += [(record, (request.transaction, 0)) for record in fetched.opened]
        self._settled_ids.update(record.record for record in fetched.opened)
        self._covered_ids -= self._settled_ids
        for withheld in fetched.withheld:
            if withheld.refusal.code in ENDED:
                raise withheld.refusal
            if withheld.record is not None and withheld.refusal.code == reading.LARGE:
                self._covered_ids.discard(withheld.record)
        return [
            withheld
            for withheld in fetched.withheld
            if withheld.record is None or withheld.record in self._covered_ids
        ]

    def _excluded_by_conditions(self, request: Asked, failures: Sequence[reading.Withheld]) -> list[bytes]:
        """Return the records that the custodians have omitted because of a consent's conditions or a later version."""
        failed_verdicts = {failure.verdict for failure in failures if failure.record is None}
        omitted_ids = self._covered_ids.difference(failure.record for failure in failures)
        conditional_compartments = {
            verdict.compartment
            for index, verdict in enumerate(request.decision.verdicts)
            if verdict.obligations and index not in failed_verdicts
        }
        return [
            line.record
            for line in self._wanted.lines
            if line.record in omitted_ids and (line.later or line.compartment in conditional_compartments)
        ]

    def _deny(self, record_ids: Iterable[bytes]) -> None:
        self._result.denied.update(record_ids)
        self._settled_ids |= self._result.denied

    async def _read_by_id(self, record_ids: Sequence[bytes]) -> None:
        """Request decisions for the records in batches, and decrypt the allowed ones.

        A record that does not open counts as denied, unless a custodian was unavailable. In that case the next request
        tries again. If nothing opened during such an outage, this raises the custodian's error.
        """
        requester, result = self._requester, self._result
        errors: list[Refused] = []
        undecided_ids = set(record_ids)
        parts = charts.read_records(
            requester.session,
            self._custodians,
            requester.purpose,
            record_ids,
            charts.Asker(requester.application, requester.automated),
            patience_s=REPAIR_WAIT_S,
            with_files=True,
        )
        try:
            async for part in parts:
                self._update_expiry(part.asked.decision.verdicts)
                result.reads += [(record, (part.asked.transaction, 0)) for record in part.opened]
                self._settled_ids.update(record.record for record in part.opened)
                errors += [withheld.refusal for withheld in part.withheld]
                result.failed.update(
                    withheld.record for withheld in part.withheld if withheld.record is not None
                )
                result.lost |= lost_ids_of(part.withheld)
                for start in range(0, len(part.files), DESCRIBED_AT_ONCE):
                    file_ids = part.files[start : start + DESCRIBED_AT_ONCE]
                    errors += filter(
                        None, await asyncio.gather(*map(partial(self._describe, part.asked), file_ids))
                    )
                undecided_ids.difference_update(
                    *(verdict.records or () for verdict in part.asked.decision.verdicts)
                )
        except Refused as refusal:
            if result.until_ms is None:
                raise
            errors.append(refusal)
        unopened_ids = set(record_ids) - self._settled_ids
        result.failed |= undecided_ids
        self._settled_ids |= unopened_ids
        outages = [error for error in errors if is_unanswered(error)]
        if not outages:
            self._deny(unopened_ids)
        elif not result.reads:
            raise outages[0]
        result.is_incomplete |= bool(outages)

    async def _describe(self, request: Asked, record_id: bytes) -> Refused | None:
        """Add a large record that has no listing to the result, or return the error."""
        try:
            released = await files.release(self._requester.session, request, self._custodians, record_id)
            record = await describe(released.key, released.sources(request), is_own=False)
        except Refused as refusal:
            self._result.failed.add(record_id)
            # One custodian has the record, so the others are still copying it.
            return Refused("vault.behind", refusal.detail) if refusal.code == reading.NOT_COPIED else refusal
        self._result.reads.append((record, (request.transaction, 0)))
        self._settled_ids.add(record_id)
        return None

    def _update_expiry(self, verdicts: Iterable[Verdict]) -> None:
        expiry_times = [verdict.valid_until for verdict in verdicts if verdict.allow]
        if expiry_times:
            self._result.until_ms = min(*expiry_times, self._result.until_ms or expiry_times[0])


class Openings:
    """The unfinished openings. As the cache's `EvictionListener`, it ends them with the decisions that they hold."""

    def __init__(self, custodians: Sequence[RpcClient], clock_ms: Callable[[], int]) -> None:
        self._custodians = custodians
        self._clock_ms = clock_ms
        self._openings: dict[Hashable, Opening] = {}
        self.on_progress: Callable[[bytes], None] = lambda patient: None
        """Receives the patient whose records have arrived in the background."""

    async def read(
        self, requester: FhirRequester, patient: bytes, institution: bytes, wanted: WantedRecords
    ) -> ExternalRead | Refused:
        """Read like `Opening.read`, and continue the requester's unfinished opening if there is one."""
        self.close_ended()
        key = (requester.cache_key, patient)
        earlier_opening = self._openings.pop(key, None)
        if earlier_opening is not None and earlier_opening.is_outdated_for(wanted):
            earlier_opening.cancel()
            earlier_opening = None
        opening = self._openings[key] = earlier_opening or Opening(
            requester, patient, institution, self._custodians, self._clock_ms(), self.on_progress
        )
        opening.grantors.update(wanted.grantors)
        try:
            return await _read_with_listings(opening, requester, wanted)
        finally:
            unattended = [other for other in self._openings.values() if not other.is_attended]
            # The idle openings of worklist rows go first.
            oldest = sorted(unattended, key=lambda other: other.is_running)[:-UNATTENDED_MAX]
            for other in oldest:
                if other.is_running:  # Otherwise its chart would wait for records that never arrive.
                    self.on_progress(other.parties[0])
            self._close(lambda other: other in oldest or (other is opening and not opening.can_continue))

    @property
    def has_others(self) -> bool:
        """Whether an opening holds other institutions' records although no request waits for it."""
        return any(not opening.is_attended for opening in self._openings.values())

    def close_ended(self) -> None:
        """Discard the openings whose decisions have expired."""
        now_ms = self._clock_ms()
        self._close(lambda opening: opening.until_ms <= now_ms)

    def close_of(self, ledger_id: bytes, *, erased: bool) -> None:
        """Discard the openings of a patient, reader, institution or grantor."""
        self._close(lambda opening: ledger_id in opening.parties or ledger_id in opening.grantors)

    def close_others(self) -> None:
        """Discard all openings."""
        self._close(lambda opening: True)

    def _close(self, is_affected: Callable[[Opening], bool]) -> None:
        for key in [key for key, opening in self._openings.items() if is_affected(opening)]:
            self._openings.pop(key).cancel()


async def _read_with_listings(
    opening: Opening, requester: FhirRequester, wanted: WantedRecords
) -> ExternalRead | Refused:
    """Read the listing in place of each large record that has one."""
    listed_ids = {listing_id(line.record): line.record for line in wanted.lines if line.has_listing}
    lines = [
        replace(line, record=listing_id(line.record)) if line.has_listing else line for line in wanted.lines
    ]
    outcome = await opening.read(requester, replace(wanted, lines=lines))
    if isinstance(outcome, Refused) or not listed_ids:
        return outcome
    reads = [
        (as_listed(listed_ids[record.record], record) if record.record in listed_ids else record, decision)
        for record, decision in outcome.reads
    ]
    denied, failed, lost = (
        {listed_ids.get(record_id, record_id) for record_id in record_ids}
        for record_ids in (outcome.denied, outcome.failed, outcome.lost)
    )
    return replace(outcome, reads=reads, denied=denied, failed=failed, lost=lost)


def lost_ids_of(withheld: Iterable[reading.Withheld]) -> set[bytes]:
    """Return the records that a working custodian lacks."""
    return {
        withheld_record.record
        for withheld_record in withheld
        if withheld_record.record is not None and withheld_record.refusal.code in reading.LOST
    }
