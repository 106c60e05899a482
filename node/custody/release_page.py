"""One page of a custodian's release for a committed access decision.

A decision may cover more than fits in memory or in one response, so releases are paginated. Positions run through
the verdicts in order, and within each through its named records or its compartment's records, oldest first. An
expired verdict or unreleasable record is reported with its reason, and the rest is released. The journal is synced
before a page is sent.

A custodian first checks each record alone. It helps with a segment's key only if every record of that segment has
passed those checks for this page (`Page.take_permitted`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from consilium.client.crypto.release import (
    RELEASE_VERSION,
    RecordPartial,
    Release,
    ReleaseWithSegments,
    SegmentPartial,
)
from consilium.client.crypto.sharing import ShareParcel
from consilium.client.custody.anchoring import SEGMENT_BYTES_MAX
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.rpc.results import Withheld
from consilium.contracts.access.access import Decision
from consilium.contracts.access.accounting import RELEASED_RECORDS_MAX
from consilium.contracts.records.records import RECORDS, Record, known_record
from consilium.contracts.records.tombstones import BLANK
from consilium.contracts.writing.segments import SEGMENTS, Segment
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.storage.releases import ReleaseKey, ReleaseNote
from consilium.storage.vault.port import ENVELOPE_BYTES_MAX

PAGE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The limit of envelope bytes in a page. A larger envelope gets a page of its own."""
PAGE_PARTIALS_MAX: Final = 512
PAGE_POSITIONS_MAX: Final = 4_096
"""The number of positions examined per page. A page can therefore be empty without being the last."""


PAGE_RECORDS_MAX: Final = 2_048
"""The limit of records in a page. Each needs its own partial decryption if its segment turns out to be incomplete."""
SEGMENT_ROOM_BYTES: Final = 2 * SEGMENT_BYTES_MAX
"""The free space that a page needs to begin a segment, whose envelopes are larger than its payloads."""


class PermittedRecord(NamedTuple):
    """A record that the reader may have, with its position in the verdict. `envelope` is empty if it was not read."""

    record_id: bytes
    position: int
    entry: Record
    envelope: bytes


def encode_position(verdict_index: int, offset: int) -> int:
    """Encode a verdict index and a record offset as one position."""
    return verdict_index * RELEASED_RECORDS_MAX + offset


def decode_position(position: int) -> tuple[int, int]:
    """Decode a position into its verdict index and record offset."""
    return divmod(position, RELEASED_RECORDS_MAX)


@dataclass
class Page:
    """A release page under construction. `next` is the position to continue from, or None on the last page."""

    partials: list[RecordPartial] = field(default_factory=list)
    segment_partials: list[SegmentPartial] = field(default_factory=list)
    envelopes: list[bytes] = field(default_factory=list)
    withheld: list[Withheld] = field(default_factory=list)
    next: int | None = None
    custody_by_epoch: dict[tuple[bytes, int], bool] = field(default_factory=dict)
    """A cache of whether this institution is the custodian of each (compartment, epoch)."""
    envelope_bytes_max: int = ENVELOPE_BYTES_MAX
    """The size limit of an envelope in the page. A larger envelope is only listed, and the reader streams it."""
    proofs: bool = True
    """Whether the partial decryptions carry proofs."""
    only: ReleaseFilter = field(default_factory=ReleaseFilter)
    shares: dict[tuple[bytes, int], ShareParcel] = field(default_factory=dict)
    """The key share of each (compartment, epoch), which is looked up once for a page."""
    examined_count: int = 0
    _bytes: int = 0
    _offsets_by_verdict: dict[int, tuple[int, list[int]]] = field(default_factory=dict)

    _permitted: dict[bytes, PermittedRecord] = field(default_factory=dict)
    _segment_by_record: dict[bytes, Segment] = field(default_factory=dict)
    _visible_kind: tuple[object, ...] = ()
    _record_count: int = 0
    _partial_count: int = 0

    def ends_before(self, record_id: bytes) -> bool:
        """Return whether the page has reached a limit. A segment that it has begun may exceed the limits of counts."""
        return record_id not in self._segment_by_record and (
            self._partial_count >= PAGE_PARTIALS_MAX
            or self._record_count >= PAGE_RECORDS_MAX
            or self.examined_count >= PAGE_POSITIONS_MAX
            or self._bytes >= PAGE_BYTES_MAX
        )

    def needs_envelope(self, record_id: bytes) -> bool:
        """Return whether to read a record's envelope. The first of a segment shows that the vault may serve at all."""
        return self.only.envelopes or record_id not in self._segment_by_record

    def known_record(self, state: StateReader, record_id: bytes) -> tuple[Record | None, bool]:
        """Return what `records.known_record` does. Records that were anchored together differ only if one is blank."""
        record = RECORDS.get(state, record_id)
        if record is None:
            return None, False
        kind = (
            record.author,
            record.bundle,
            record.compartment,
            *record.also,
            record.epoch,
            record.anchored_ms,
        )
        if kind == self._visible_kind and record.envelope != BLANK:
            return record, False
        record, is_erased = known_record(state, record_id)
        if record is not None and not is_erased:
            self._visible_kind = kind
        return record, is_erased

    def has_room(self, size: int) -> bool:
        """Return whether an envelope of this size fits. The first always does."""
        return not self._bytes or self._bytes + size <= PAGE_BYTES_MAX

    def permit(self, record: PermittedRecord, size: int, state: StateReader) -> bool:
        """Reserve space for a record. Return False if it, or the segment that it begins, needs the next page."""
        if not self.has_room(size):
            return False
        if record.record_id not in self._segment_by_record:
            if self.only.segments and (segment := SEGMENTS.get(state, record.record_id)):
                if not self.has_room(SEGMENT_ROOM_BYTES):
                    return False
                self._segment_by_record.update(dict.fromkeys(segment.records, segment))
            self._partial_count += 1
        self._permitted[record.record_id] = record
        self._record_count += 1
        self._bytes += size
        return True

    def take_permitted(self) -> Iterator[tuple[Segment | None, list[PermittedRecord]]]:
        """Yield each segment whose records are all permitted, and every other permitted record alone."""
        permitted, self._permitted = self._permitted, {}
        for record_id in list(permitted):
            if record_id not in permitted:
                continue
            segment = self._segment_by_record.get(record_id)
            if segment is not None and all(map(permitted.__contains__, segment.records)):
                yield segment, [permitted.pop(member_id) for member_id in segment.records]
            else:
                yield None, [permitted.pop(record_id)]

    def add(
        self,
        verdict_index: int,
        partial_decryption: RecordPartial | SegmentPartial,
        released: Sequence[PermittedRecord],
    ) -> None:
        """Add a partial decryption to the page, with the records that it opens."""
        if isinstance(partial_decryption, SegmentPartial):
            self.segment_partials.append(partial_decryption)
        else:
            self.partials.append(partial_decryption)
        if self.only.envelopes:
            self.envelopes += [record.envelope for record in released]
        _, offsets = self._offsets_by_verdict.setdefault(verdict_index, (released[0].entry.epoch, []))
        offsets += [record.position for record in released]

    def release(self, transaction_id: bytes) -> Release:
        """Return the page's partial decryptions."""
        if not self.segment_partials:
            return Release(RELEASE_VERSION, transaction_id, tuple(self.partials))
        return ReleaseWithSegments(
            RELEASE_VERSION, transaction_id, tuple(self.partials), tuple(self.segment_partials)
        )

    def withhold(self, verdict_index: int, record_id: bytes | None, refusal: Refused) -> None:
        """Record why a verdict, or one of its records, is not released."""
        self.withheld.append(Withheld(verdict_index, record_id, refusal.code, refusal.detail))

    def notes(
        self, transaction_id: bytes, operation_index: int, decision: Decision, now_ms: int
    ) -> Iterator[ReleaseNote]:
        """Yield the journal entries to write before the page is sent."""
        for verdict_index, (epoch, offsets) in self._offsets_by_verdict.items():
            yield ReleaseNote(
                ReleaseKey(transaction_id, operation_index, verdict_index),
                epoch,
                tuple(offsets),
                now_ms,
                decision.verdicts[verdict_index].valid_until,
                decision.automated,
            )

    def refuse_empty(self, start: int) -> None:
        """Raise Refused if the whole release is empty and all of its records were withheld for the same reason.

        Oversized records are listed instead, so that the reader can stream them.
        """
        if start or self.next is not None or self._offsets_by_verdict:
            return
        codes = {withheld_record.code for withheld_record in self.withheld}
        if len(codes) == 1 and codes != {"vault.oversized"}:
            raise Refused(self.withheld[0].code, self.withheld[0].detail)
        if not codes and self.custody_by_epoch and not any(self.custody_by_epoch.values()):
            raise Refused("custodian.not_ours", "this institution is not a custodian of any of the records")
