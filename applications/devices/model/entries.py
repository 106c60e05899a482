"""What a gateway took in, entry by entry, and the tree over the entries of a minute.

Readings, clocks, who has which device, which devices are revoked, and for whom something is watched: all stand in one
list, in the order in which they came. So a binding is fixed as a reading is, and nobody says afterwards that it was
another. Each entry has a salt of its own, so that one can be shown without the others, and nobody guesses them.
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
    """A reading, with the time at which it arrived."""

    reading: Reading


class Compared(codec.Wire, frozen=True, tag="clock"):
    """A gateway compared a device's clock with its own."""

    note: ClockNote


class Bound(codec.Wire, frozen=True, tag="bound"):
    """Somebody has a device from then until then (exclusive); said again with an end."""

    device: Names
    person: codec.Bytes16
    since_ms: codec.Uint
    until_ms: codec.Uint | None
    is_cleared: bool
    sensitivity: ClassCode


class Revoked(codec.Wire, frozen=True, tag="revoked"):
    """What a device sends from then on counts for nothing. None: it was found, and counts again."""

    device: Names
    since_ms: codec.Uint | None


class Watched(codec.Wire, frozen=True, tag="watched"):
    """Somebody's readings are held against a plan's rules, or not any more."""

    person: codec.Bytes16
    plan: codec.Bytes16
    is_on: bool


Entry: TypeAlias = Came | Compared | Bound | Revoked | Watched


class Minutes(codec.Wire, frozen=True):
    """Some minutes of a gateway, which it anchors together: from `first` to `last`, both included. They have the
    entries up to number `end` that none before them has."""

    first: codec.Uint
    last: codec.Uint
    root: codec.Bytes32
    end: codec.Uint


class Shown(codec.Wire, frozen=True):
    """An entry that is shown to somebody, and how it hangs in the tree of its minutes."""

    entry: Annotated[bytes, msgspec.Meta(max_length=ENTRY_BYTES_MAX)]
    salt: Annotated[bytes, msgspec.Meta(min_length=SALT_BYTES, max_length=SALT_BYTES)]
    path: merkle.InclusionProof


def read_entry(raw: bytes) -> Entry:
    """An entry as it was kept."""
    entry: Entry = codec.decode(raw, Entry, ENTRY_BYTES_MAX)  # type: ignore[arg-type]
    return entry


def require_readable(came: Reading | ClockNote) -> None:
    """Raises Refused `devices.bad_member` where something could be kept and not be read again, for a name is too long;
    or where nobody could tell what sent it."""
    if not any(name.strip() for name in came.device):
        raise BAD_MEMBER("it does not say of which device it is")
    try:
        read_entry(codec.encode(Came(came) if isinstance(came, Reading) else Compared(came)))
    except Refused as refusal:
        why = refusal.detail.rpartition(": ")[2].partition(" - at ")[0]
        raise BAD_MEMBER(f"a name is too long, or there are too many: {why}") from None


def reading_of(raw: bytes) -> Reading:
    """The reading of an entry that is one."""
    entry = read_entry(raw)
    if not isinstance(entry, Came):
        raise Refused("codec.malformed", "this entry is no reading")
    return entry.reading


def leaves(secret: bytes, first: int, last: int, numbered: Sequence[tuple[int, bytes]]) -> list[bytes]:
    """The hashes of the leaves over entries, by their numbers. One comes first that hides whether there are any."""
    opening = _OPENING.digest(secret, first.to_bytes(8, "big"), last.to_bytes(8, "big"))
    return [merkle.leaf_hash(opening), *(_leaf(raw, _salt(secret, number)) for number, raw in numbered)]


def root_of(hashes: Sequence[bytes]) -> Digest:
    """The root over leaves."""
    return merkle.merkle_root_of_hashes(hashes)


def show(secret: bytes, first: int, last: int, numbered: Sequence[tuple[int, bytes]], number: int) -> Shown:
    """The entry of a number, for somebody who has the root. Raises ValueError where it is not among them."""
    place = [one for one, _ in numbered].index(number)
    path = merkle.inclusion_proof_of_hashes(leaves(secret, first, last, numbered), place + 1)
    return Shown(numbered[place][1], _salt(secret, number), path)


def hangs_under(shown: Shown, root: bytes) -> bool:
    """Whether an entry came in within the minutes that have this root."""
    leaf, path = _leaf(shown.entry, shown.salt), shown.path
    return merkle.verify_inclusion(leaf, path.index, path.size, path.path, root)


def _salt(secret: bytes, number: int) -> bytes:
    return _SALT.digest(secret, number.to_bytes(8, "big"))[:SALT_BYTES]


def _leaf(raw: bytes, salt: bytes) -> bytes:
    return merkle.leaf_hash(_ENTRY.digest(salt, raw))
