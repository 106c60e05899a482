"""One page of a custodian's release for a committed access decision.

A decision may cover more than fits in memory or in one response, so releases are paginated. Positions run through
the verdicts in order, and within each through its named records or its compartment's records, oldest first. An
expired verdict or unreleasable record is reported with its reason, and the rest is released. The journal is synced
before a page is sent.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from consilium.client.crypto.release import RecordPartial
from consilium.client.crypto.sharing import ShareParcel
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.rpc.results import Withheld
from consilium.contracts.access.access import Decision
from consilium.contracts.access.accounting import RELEASED_RECORDS_MAX
from consilium.ledger.errors import Refused
from consilium.storage.releases import ReleaseKey, ReleaseNote
from consilium.storage.vault.port import ENVELOPE_BYTES_MAX

PAGE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The limit of envelope bytes in a page. A larger envelope gets a page of its own."""
PAGE_PARTIALS_MAX: Final = 512
PAGE_POSITIONS_MAX: Final = 4_096
"""The number of positions examined per page. A page can therefore be empty without being the last."""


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

    def is_full(self) -> bool:
        """Return whether the page has reached any of its limits."""
        return (
            len(self.partials) >= PAGE_PARTIALS_MAX
            or self.examined_count >= PAGE_POSITIONS_MAX
            or self._bytes >= PAGE_BYTES_MAX
        )

    def has_room(self, size: int) -> bool:
        """Return whether an envelope of this size fits. The first always does."""
        return not self.envelopes or self._bytes + size <= PAGE_BYTES_MAX

    def add(
        self, verdict_index: int, offset: int, epoch: int, partial_decryption: RecordPartial, envelope: bytes
    ) -> None:
        """Add a record's partial decryption and envelope to the page."""
        self.partials.append(partial_decryption)
        self.envelopes.append(envelope)
        self._bytes += len(envelope)
        self._offsets_by_verdict.setdefault(verdict_index, (epoch, []))[1].append(offset)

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
            )

    def refuse_empty(self, start: int) -> None:
        """Raise Refused if the whole release is empty and all of its records were withheld for the same reason.

        Oversized records are listed instead, so that the reader can stream them.
        """
        if start or self.next is not None or self.partials:
            return
        codes = {withheld_record.code for withheld_record in self.withheld}
        if len(codes) == 1 and codes != {"vault.oversized"}:
            raise Refused(self.withheld[0].code, self.withheld[0].detail)
        if not codes and self.custody_by_epoch and not any(self.custody_by_epoch.values()):
            raise Refused("custodian.not_ours", "this institution is not a custodian of any of the records")
