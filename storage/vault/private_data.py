"""Which sealed letters a vault has, by the digests that things in state name, and how many each institution left.

The letters themselves lie in the vault, as envelopes do; this stands beside them, so a backup has both.
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.ledger.errors import Refused
from consilium.storage import schema
from consilium.storage.kv import KeyValue, Write

LETTERS_MAX: Final = 1_000_000
"""That one institution may have left at a node, at a time."""
LETTERS_BYTES_MAX: Final = 16 * 1024 * 1024 * 1024
"""Of these together."""

_TRY_BYTES: Final = 16
_KEPT: Final = struct.Struct(">32s16sI")
_COUNTED: Final = struct.Struct(">QQ")


class KeptLetter(NamedTuple):
    """Under which digest the vault has a letter, which institution left it, and how long it is there. `thing` is the
    state key of the only thing for which it is given; empty for any that names it."""

    envelope: bytes
    institution: bytes
    size: int
    thing: bytes = b""


class LetterTotals(NamedTuple):
    """How many letters, and how many bytes they have together."""

    letters: int
    bytes: int


class LetterIndex:
    """See the module. One object for a store: it knows the totals."""

    def __init__(self, store: KeyValue) -> None:
        self._store = store
        self._lock = threading.Lock()
        self._left = {
            key[1:]: LetterTotals(*_COUNTED.unpack(row)) for key, row in store.iterate(schema.LETTERS_OF)
        }

    @property
    def totals(self) -> LetterTotals:
        """Of all letters here; from memory."""
        left = list(self._left.values())
        return LetterTotals(sum(one.letters for one in left), sum(one.bytes for one in left))

    def find(self, digest: bytes) -> KeptLetter | None:
        """What is known of a letter."""
        raw = self._store.get(schema.LETTER + digest)
        if raw is None:
            return None
        envelope, institution, size = _KEPT.unpack_from(raw)
        return KeptLetter(envelope, institution, size, raw[_KEPT.size :])

    def has_envelope(self, envelope: bytes) -> bool:
        """Whether what the vault has under this digest is a letter."""
        return self._store.get(schema.LETTER_AS + envelope) is not None

    def digests(self) -> set[bytes]:
        """Of all letters."""
        return {key[1:] for key, _ in self._store.iterate(schema.LETTER)}

    def add(self, digest: bytes, letter: KeptLetter) -> None:
        """Note one, before the vault is given it: none is there that nobody knows of. Durable with the vault's next
        write. Raises Refused `letters.full`."""
        with self._lock:
            if self.find(digest) is not None:
                return
            before = self._left.get(letter.institution, LetterTotals(0, 0))
            after = LetterTotals(before.letters + 1, before.bytes + letter.size)
            if after.letters > LETTERS_MAX or after.bytes > LETTERS_BYTES_MAX:
                raise Refused("letters.full", f"{before.letters} letters with {before.bytes} bytes")
            writes: list[Write] = [
                (schema.LETTER + digest, _KEPT.pack(*letter[:3]) + letter.thing),
                (schema.LETTER_AS + letter.envelope, b""),
            ]
            self._write(writes, {letter.institution: after})

    def wrong_answers(self, digest: bytes, wrong: bytes | None = None) -> int:
        """How many wrong answers were given for a letter. With `wrong`, what one hashes to, it is counted first, and
        durable on return; the same one counts once, so whoever sends a request again uses up nobody's tries."""
        with self._lock:
            raw = self._store.get(schema.LETTER_TRIES + digest) or b""
            known = {raw[at : at + _TRY_BYTES] for at in range(0, len(raw), _TRY_BYTES)}
            if wrong is not None and wrong[:_TRY_BYTES] not in known:
                known.add(wrong[:_TRY_BYTES])
                self._store.write([(schema.LETTER_TRIES + digest, b"".join(sorted(known)))], sync=True)
            return len(known)

    def remove(self, digests: Sequence[bytes]) -> None:
        """Forget some, once the vault has."""
        with self._lock:
            writes: list[Write] = []
            left: dict[bytes, LetterTotals] = {}
            for digest in dict.fromkeys(digests):
                letter = self.find(digest)
                if letter is None:
                    continue
                writes += [(schema.LETTER + digest, None), (schema.LETTER_AS + letter.envelope, None)]
                writes.append((schema.LETTER_TRIES + digest, None))
                before = left.get(letter.institution) or self._left[letter.institution]
                left[letter.institution] = LetterTotals(before.letters - 1, before.bytes - letter.size)
            self._write(writes, left)

    def _write(self, writes: list[Write], left: dict[bytes, LetterTotals]) -> None:
        for institution, totals in left.items():
            row = _COUNTED.pack(*totals) if totals.letters else None
            writes.append((schema.LETTERS_OF + institution, row))
        self._store.write(writes, sync=False)
        self._left.update(left)
        self._left = {one: totals for one, totals in self._left.items() if totals.letters}
