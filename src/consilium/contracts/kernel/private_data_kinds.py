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


class ReadableSlot(Protocol):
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

    slot: ReadableSlot
    digest: str
    readers: tuple[str, ...]
    until: str | None = None
    guarded: tuple[str, ...] = ()
    kept_ms: int = 0
    patient: str | None = None

    def __post_init__(self) -> None:
        reader_fields = (reader.partition(".")[0] for reader in (*self.readers, *self.guarded))
        declared_fields = {
            self.digest,
            *reader_fields,
            *(field_name for field_name in (self.until, self.patient) if field_name),
        }
        missing_fields = sorted(declared_fields.difference(self.slot.kind.__struct_fields__))
        if missing_fields or not self.readers:
            raise ValueError(f"{self.slot.kind.__name__} has no {', '.join(missing_fields) or 'readers'}")

    def key(self, place: bytes) -> bytes:
        """Return the state key for `place`, the object's joined key parts.

        Raises ValueError if its length is wrong.
        """
        if len(place) != sum(self.slot.parts):
            raise ValueError(f"a key of {self.slot.kind.__name__} must have {sum(self.slot.parts)} bytes")
        return self.slot.prefix + place

    def named_by(self, thing: Any, time_ms: int) -> bytes | None:
        """Return the private data digest in a state object at `time_ms`, or None if it has none or has expired."""
        until_ms = getattr(thing, self.until) if self.until else None
        digest: bytes | None = getattr(thing, self.digest)
        return digest if until_ms is None or time_ms < until_ms + self.kept_ms else None

    def named(self, state: StateReader, place: bytes, time_ms: int) -> bytes | None:
        """Return the private data digest of the object at `place` at `time_ms`, or None."""
        state_object = self._load_object(state, place)
        return None if state_object is None else self.named_by(state_object, time_ms)

    def may_read(self, state: StateReader, place: bytes, who: bytes, time_ms: int) -> bool:
        """Return whether the object at `place` has private data and names `who` (an identity or key) as a reader."""
        return self._is_reader(state, place, self.readers, who, time_ms)

    def readers_of(self, state: StateReader, place: bytes) -> tuple[bytes, ...]:
        """Return the identities and keys that the object at `place` names as readers, in the order of `readers`."""
        return _readers(self._load_object(state, place), self.readers)

    def may_try(self, state: StateReader, place: bytes, who: bytes, time_ms: int) -> bool:
        """Return whether the object at `place` names `who` as a guarded reader, who must also give the passcode."""
        return self._is_reader(state, place, self.guarded, who, time_ms + self.kept_ms)

    def _is_reader(
        self,
        state: StateReader,
        object_key: bytes,
        reader_fields: tuple[str, ...],
        reader: bytes,
        time_ms: int,
    ) -> bool:
        state_object = self._load_object(state, object_key)
        if state_object is None or self.named_by(state_object, time_ms) is None:
            return False
        return reader in _readers(state_object, reader_fields)

    def _load_object(self, state: StateReader, object_key: bytes) -> Any:
        key, offset, parts = self.key(object_key), len(self.slot.prefix), list[bytes]()
        for width in self.slot.parts:
            parts.append(key[offset : offset + width])
            offset += width
        return self.slot.get(state, *parts)


def _readers(state_object: Any, paths: tuple[str, ...]) -> tuple[bytes, ...]:
    """Return the identities and keys in these fields of a state object, which may be None."""
    readers: list[bytes] = []
    for field_value in (_field_at_path(state_object, path) for path in paths):
        if field_value is not None:
            readers += field_value if isinstance(field_value, list) else [field_value]
    return tuple(readers)


def _field_at_path(nested_value: Any, path: str) -> Any:
    """Return the value at a dotted field path, or None if any step is None."""
    for name in path.split("."):
        nested_value = None if nested_value is None else getattr(nested_value, name)
    return nested_value
