"""Private data: encrypted off-chain documents that nodes serve to the readers that a state object names.

A prescription, visit or claim has content that only some parties may read. The client encrypts it, and the state
object holds its digest. A contract declares the relevant fields:

    LETTER: Final = LetterKind(SLIPS, digest="sealed", readers=("clinic", "pharmacy"), until="until_ms")

and lists the kind in its `Contract`. Every node then stores such data, serves it only to those readers, and deletes
it once the object is gone, has expired or names other data. A reader is an identity or the object's own signing
key, so a patient without an account can read with the key on the printout. None of this is part of consensus.

A *guarded* reader also needs a passcode, because its key may come from a link that others have seen. Such data
starts with a check value, and a node allows only a few attempts.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Protocol

from consilium.ledger.state import StateReader


class Things(Protocol):
    """The subset of `operation.Slot` that private data and signaling channels need."""

    @property
    def prefix(self) -> bytes: ...

    @property
    def parts(self) -> tuple[int, ...]: ...

    @property
    def kind(self) -> type[Any]: ...

    def get(self, state: StateReader, *parts: bytes) -> Any: ...

    def decode(self, raw: bytes) -> Any: ...


@dataclass(frozen=True, slots=True)
class LetterKind:
    """Declares the private data of one slot's state objects. Each attribute names a field of the object.

    `digest` holds the data's digest, or None. `readers` hold an identity, a signing key, a list of them or None;
    `last.pharmacy` selects a nested field. `until` holds the expiry in block time, or None. `guarded` are readers that
    also need the passcode. Unguarded readers keep access for `kept_ms` after expiry. `patient` holds the patient whose
    erasure also deletes the data.
    """

    slot: Things
    digest: str
    readers: tuple[str, ...]
    until: str | None = None
    guarded: tuple[str, ...] = ()
    kept_ms: int = 0
    patient: str | None = None

    def __post_init__(self) -> None:
        outer = (reader.partition(".")[0] for reader in (*self.readers, *self.guarded))
        named = {self.digest, *outer, *(one for one in (self.until, self.patient) if one)}
        missing = sorted(named.difference(self.slot.kind.__struct_fields__))
        if missing or not self.readers:
            raise ValueError(f"{self.slot.kind.__name__} has no {', '.join(missing) or 'readers'}")

    def key(self, place: bytes) -> bytes:
        """Return the state key for `place`, the object's joined key parts.

        Raises ValueError if its length is wrong.
        """
        if len(place) != sum(self.slot.parts):
            raise ValueError(f"a key of {self.slot.kind.__name__} must have {sum(self.slot.parts)} bytes")
        return self.slot.prefix + place

    def named_by(self, thing: Any, time_ms: int) -> bytes | None:
        """Return the private data digest in a state object at `time_ms`, or None if it has none or has expired."""
        until = getattr(thing, self.until) if self.until else None
        digest: bytes | None = getattr(thing, self.digest)
        return digest if until is None or time_ms < until + self.kept_ms else None

    def named(self, state: StateReader, place: bytes, time_ms: int) -> bytes | None:
        """Return the private data digest of the object at `place` at `time_ms`, or None."""
        thing = self._at(state, place)
        return None if thing is None else self.named_by(thing, time_ms)

    def may_read(self, state: StateReader, place: bytes, who: bytes, time_ms: int) -> bool:
        """Return whether the object at `place` has private data and names `who` (an identity or key) as a reader."""
        return self._names(state, place, self.readers, who, time_ms)

    def readers_of(self, state: StateReader, place: bytes) -> tuple[bytes, ...]:
        """Return the identities and keys that the object at `place` names as readers, in the order of `readers`."""
        return _readers(self._at(state, place), self.readers)

    def may_try(self, state: StateReader, place: bytes, who: bytes, time_ms: int) -> bool:
        """Return whether the object at `place` names `who` as a guarded reader, who must also give the passcode."""
        return self._names(state, place, self.guarded, who, time_ms + self.kept_ms)

    def _names(
        self, state: StateReader, place: bytes, readers: tuple[str, ...], who: bytes, time_ms: int
    ) -> bool:
        thing = self._at(state, place)
        if thing is None or self.named_by(thing, time_ms) is None:
            return False
        return who in _readers(thing, readers)

    def _at(self, state: StateReader, place: bytes) -> Any:
        key, at, parts = self.key(place), len(self.slot.prefix), list[bytes]()
        for width in self.slot.parts:
            parts.append(key[at : at + width])
            at += width
        return self.slot.get(state, *parts)


def _readers(thing: Any, paths: tuple[str, ...]) -> tuple[bytes, ...]:
    """Return the identities and keys in these fields of a state object, which may be None."""
    found: list[bytes] = []
    for value in (_field(thing, path) for path in paths):
        if value is not None:
            found += value if isinstance(value, list) else [value]
    return tuple(found)


def _field(thing: Any, path: str) -> Any:
    """Return the value at a dotted field path, or None if any step is None."""
    for name in path.split("."):
        thing = None if thing is None else getattr(thing, name)
    return thing
