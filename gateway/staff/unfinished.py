"""What somebody was writing when their session ended: there again at their next login, for them alone.

Each text is about one thing, such as one patient's note. Two windows that write the same text do not silently undo each
other: who writes says which version they began with.
"""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.client.session import new_id
from consilium.gateway.staff.draft_store import Limits, Shelf
from consilium.ledger.errors import Refused

FOLDER: Final = "unfinished"
TEXT_BYTES_MAX: Final = 64 * 1024
LIMITS: Final = Limits(life_s=7 * 86_400, bytes_max=2 * TEXT_BYTES_MAX, own_max=64, files_max=20_000)


class Text(msgspec.Struct, frozen=True):
    """`id` stays the same until the text is finished, `kept_ms` while nobody changes it. So what is recorded of it
    is the same when it is sent again, and is there once."""

    id: str
    version: int
    text: str
    kept_ms: int


class Unfinished:
    """Calls block for the disk."""

    def __init__(self, shelf: Shelf) -> None:
        self._shelf = shelf

    def find(self, practitioner: bytes, about: str) -> Text | None:
        """What somebody was writing about it."""
        raw = self._shelf.find((practitioner.hex(), about))
        return None if raw is None else msgspec.json.decode(raw, type=Text)

    def keep(self, practitioner: bytes, about: str, text: str, after: int, now_ms: int) -> Text:
        """`after` is the version that the writer saw last, 0 where there was none. Raises Refused
        `staffroom.changed_elsewhere`, `staffroom.full`."""
        with self._shelf.turn:
            before = self.find(practitioner, about)
            if after != (before.version if before else 0):
                raise Refused("staffroom.changed_elsewhere", f"version {before.version if before else 0}")
            kept = Text(before.id if before else new_id().hex(), after + 1, text, now_ms)
            self._shelf.put((practitioner.hex(), about), msgspec.json.encode(kept))
        return kept

    def drop(self, practitioner: bytes, about: str, after: int) -> None:
        """It is finished, or not wanted, by who saw the version `after` last. Raises Refused
        `staffroom.changed_elsewhere`."""
        with self._shelf.turn:
            before = self.find(practitioner, about)
            if before is not None and after != before.version:
                raise Refused("staffroom.changed_elsewhere", f"version {before.version}")
            self._shelf.drop((practitioner.hex(), about))

    def of(self, practitioner: bytes) -> list[str]:
        """What somebody has not finished: patients' ids, and other things that texts are about."""
        return sorted(about for who, about in self._shelf.names() if who == practitioner.hex())
