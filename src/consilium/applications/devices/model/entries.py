"""The entries of a gateway's log, and the Merkle tree over the entries of each minute.

Readings, clock comparisons, assignments, revocations and monitoring changes share one log in arrival order, so an
assignment is as tamper-evident as a reading. Each entry has its own salt, so one can be disclosed while the others
remain unguessable.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final, TypeAlias

import msgspec

from consilium.applications.devices.errors import BAD_MEMBER
from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.contracts.api import ClassCode
from consilium.ledger.api import Digest, Refused, Tag, codec, merkle

ENTRY_BYTES_MAX: Final = 64 * 1024
SALT_BYTES: Final = 16

_SALT: Final = Tag("devices/salt")
_ENTRY: Final = Tag("devices/entry")
_OPENING: Final = Tag("devices/opening")


class Came(codec.Wire, frozen=True, tag="reading"):
    """A log entry for a received reading, including its arrival time."""

    reading: Reading


class Compared(codec.Wire, frozen=True, tag="clock"):
    """A log entry for a comparison of a device's clock with the gateway's."""

    note: ClockNote


class Bound(codec.Wire, frozen=True, tag="bound"):
    """A log entry that assigns a device to a patient. When the assignment ends, a second entry of this type records its
    exclusive end time.
    """

    device: Names
    person: codec.Bytes16
    since_ms: codec.Uint
    until_ms: codec.Uint | None
    is_cleared: bool
    sensitivity: ClassCode


class Revoked(codec.Wire, frozen=True, tag="revoked"):
    """A log entry that revokes a device from `since_ms`, or reinstates it if that is None."""

    device: Names
    since_ms: codec.Uint | None


class Watched(codec.Wire, frozen=True, tag="watched"):
    """A log entry that starts or stops monitoring a patient under a plan."""

    person: codec.Bytes16
    plan: codec.Bytes16
    is_on: bool


Entry: TypeAlias = Came | Compared | Bound | Revoked | Watched


class Minutes(codec.Wire, frozen=True):
    """A range of minutes, `first` to `last` inclusive, that a gateway anchors with one root.

    It covers the entries after the previous range, up to entry number `end`.
    """

    first: codec.Uint
    last: codec.Uint
    root: codec.Bytes32
    end: codec.Uint


class Shown(codec.Wire, frozen=True):
    """A disclosed log entry with its salt and its Merkle inclusion proof."""

    entry: Annotated[bytes, msgspec.Meta(max_length=ENTRY_BYTES_MAX)]
    salt: Annotated[bytes, msgspec.Meta(min_length=SALT_BYTES, max_length=SALT_BYTES)]
    path: merkle.InclusionProof


def read_entry(raw: bytes) -> Entry:
    """Decode a stored log entry."""
    entry: Entry = codec.decode(raw, Entry, ENTRY_BYTES_MAX)  # type: ignore[arg-type]
    return entry


def require_readable(message: Reading | ClockNote) -> None:
    """Raise `devices.bad_member` if the input names no device, or exceeds the limits for decoding it after storage."""
    if not any(name.strip() for name in message.device):
        raise BAD_MEMBER("the message does not name its device")
    try:
        read_entry(codec.encode(Came(message) if isinstance(message, Reading) else Compared(message)))
    except Refused as refusal:
        reason = refusal.detail.rpartition(": ")[2].partition(" - at ")[0]
        raise BAD_MEMBER(f"a name is too long, or there are too many: {reason}") from None


def reading_of(raw: bytes) -> Reading:
    """Decode a log entry that must be a reading."""
    entry = read_entry(raw)
    if not isinstance(entry, Came):
        raise Refused("codec.malformed", "this entry is not a reading")
    return entry.reading


def leaves(secret: bytes, first_minute: int, last_minute: int, hashes: Sequence[bytes]) -> list[bytes]:
    """Return a batch's leaves from its entries' hashes. An extra first leaf hides whether there are any entries."""
    padding_digest = _OPENING.digest(secret, first_minute.to_bytes(8, "big"), last_minute.to_bytes(8, "big"))
    return [merkle.leaf_hash(padding_digest), *hashes]


def root_of(hashes: Sequence[bytes]) -> Digest:
    """Return the Merkle root of the leaf hashes."""
    return merkle.merkle_root_of_hashes(hashes)


def is_included_in(disclosed_entry: Shown, root: bytes) -> bool:
    """Verify that a disclosed entry is included under a root."""
    leaf, path = leaf_of(disclosed_entry.entry, disclosed_entry.salt), disclosed_entry.path
    return merkle.verify_inclusion(leaf, path.index, path.size, path.path, root)


def derived_salt(secret: bytes, entry_number: int) -> bytes:
    """Return the salt that earlier releases used for an entry. New entries have random salts."""
    return _SALT.digest(secret, entry_number.to_bytes(8, "big"))[:SALT_BYTES]


def leaf_of(raw: bytes, salt: bytes) -> bytes:
    """Return the leaf hash of an encoded entry."""
    return merkle.leaf_hash(_ENTRY.digest(salt, raw))
