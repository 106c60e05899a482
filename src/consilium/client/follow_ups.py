"""Find an erasure's *follow-ups*: further erasures of the parts that the erasure itself did not include.

For example, a client of release 0.4.0 erases a study without its images. The hospital that wrote the study then
requests a follow-up for them. A follow-up's id derives from the erasure's id and its requester, so any client can
find it in the ledger's state. `web/client/follow-ups.ts` is this module's twin.
"""

from __future__ import annotations

import hashlib
import secrets
from typing import Final, Literal

from consilium.client.content_ids import listing_id, with_checksum
from consilium.contracts.erasure.erasure_types import ERASURES, Erasure, ErasureBasis
from consilium.contracts.records import records
from consilium.ledger.state import StateReader

CERTAIN: Final[ErasureBasis] = "erasure-ordered"
"""The basis of a follow-up for parts that no other record needs. Custodians withhold them while it waits."""
CONDITIONAL: Final[ErasureBasis] = "no-longer-needed"
"""The basis of a follow-up for a file that another record may need. The file stays readable while it waits."""
SUSPECTED: Final[ErasureBasis] = "consent-withdrawn"
"""The basis of a follow-up for records that only may be parts. They stay readable until the patient decides."""
FOLLOW_UPS_MAX: Final = 1_024

Coverage = Literal["all-parts", "known-parts"]
"""What a client says about its request: that it names all parts, or only those that the client could find."""

_ID_BYTES: Final = 16
_STEP: Final = b"consilium/erasure-follow-up/1"


def new_erasure_id(coverage: Coverage) -> bytes:
    """Generate an erasure's id, whose checksum tells the records' authors what the request covers."""
    return with_coverage(secrets.token_bytes(_ID_BYTES), coverage)


def with_coverage(erasure_id: bytes, coverage: Coverage) -> bytes:
    """Return an id that ends with the checksum for this coverage."""
    return with_checksum(f"consilium/erasure-id/{coverage}".encode(), erasure_id)


def has_coverage(erasure_id: bytes, coverage: Coverage) -> bool:
    """Return whether `new_erasure_id` has generated an id for this coverage."""
    return erasure_id == with_coverage(erasure_id, coverage)


def follow_up_id(erasure_id: bytes, requester: bytes, number: int) -> bytes:
    """Return the id of a requester's follow-up. They are numbered from 1, and a negative number counts backwards."""
    step = int.from_bytes(hashlib.sha256(_STEP + requester).digest()[:_ID_BYTES], "big")
    return ((int.from_bytes(erasure_id, "big") + number * step) % 256**_ID_BYTES).to_bytes(_ID_BYTES, "big")


def follow_ups_of(
    state: StateReader, erasure_id: bytes, patient: bytes, requester: bytes
) -> tuple[dict[bytes, Erasure], bytes]:
    """Return a requester's follow-ups by id, and the next free id. Another account may have taken some of the ids."""
    follow_ups = {}
    for number in range(1, FOLLOW_UPS_MAX + 1):
        next_id = follow_up_id(erasure_id, requester, number)
        if (follow_up := ERASURES.get(state, next_id)) is None:
            break
        if (follow_up.patient, follow_up.requested_by) == (patient, requester) and follow_up.records:
            follow_ups[next_id] = follow_up
    return follow_ups, next_id


def parent_of(state: StateReader, erasure_id: bytes, erasure: Erasure) -> Erasure | None:
    """Return the erasure that another one follows up, or None if that is not a follow-up."""
    parent = None
    for number in range(1, FOLLOW_UPS_MAX + 1):
        if (earlier := ERASURES.get(state, follow_up_id(erasure_id, erasure.requested_by, -number))) is None:
            break
        parent = earlier if earlier.patient == erasure.patient else parent
    return parent


def is_living(state: StateReader, record_id: bytes) -> bool:
    """Return whether a record is anchored and not erased."""
    record, is_erased = records.known_record(state, record_id)
    return record is not None and not is_erased


def remaining_parts(state: StateReader, erasure_id: bytes) -> dict[bytes, bytes | None]:
    """Return the parts that an executed erasure has left, each with the follow-up that waits to erase it, if any."""
    erasure = ERASURES.get(state, erasure_id)
    if erasure is None or erasure.carried_out_ms is None:
        return {}
    remaining: dict[bytes, bytes | None] = {}
    for record_id in erasure.records or ():
        record, is_erased = records.known_record(state, record_id)
        listing = records.RECORDS.get(state, listing_id(record_id))
        if is_erased and record is not None and listing is not None and listing.author == record.author:
            remaining[listing_id(record_id)] = None
    for requester in dict.fromkeys([erasure.requested_by, *erasure.holders]):
        for waiting_id, follow_up in follow_ups_of(state, erasure_id, erasure.patient, requester)[0].items():
            # An author attests despite a conditional follow-up only if another record does need the file.
            if follow_up.outcome == "pending" and (follow_up.basis != CONDITIONAL or not erasure.complete):
                remaining |= dict.fromkeys(follow_up.records or (), waiting_id)
    return {part_id: waiting_id for part_id, waiting_id in remaining.items() if is_living(state, part_id)}
