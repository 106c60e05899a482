"""Private draft texts that survive the end of a staff member's session.

Each draft has a subject, such as one patient's note. Version checks stop two windows from overwriting each other.
"""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.client.session import new_id
from consilium.gateway.staff.draft_store import DraftStore, Limits
from consilium.ledger.errors import Refused

KIND: Final = "unfinished"
TEXT_BYTES_MAX: Final = 64 * 1024
LIMITS: Final = Limits(life_s=7 * 86_400, bytes_max=2 * TEXT_BYTES_MAX, own_max=64, items_max=20_000)


class Text(msgspec.Struct, frozen=True):
    """A draft. `id` is stable and `kept_ms` changes only on edits, which makes recording the draft idempotent."""

    id: str
    version: int
    text: str
    kept_ms: int


class DraftTexts:
    """The store of draft texts. Calls block."""

    def __init__(self, shelf: DraftStore) -> None:
        self._shelf = shelf

    def find(self, practitioner: bytes, about: str) -> Text | None:
        """Return a practitioner's draft on a subject, or None."""
        raw = self._shelf.find(practitioner, about)
        return None if raw is None else msgspec.json.decode(raw, type=Text)

    def keep(self, practitioner: bytes, about: str, text: str, after: int, now_ms: int) -> Text:
        """Save a draft. `after` is the version that the writer last saw, or 0 for a new draft.

        Raises:
            Refused: `staffroom.changed_elsewhere` or `staffroom.full`.
        """
        with self._shelf.database.write():
            before = self.find(practitioner, about)
            if after != (before.version if before else 0):
                raise Refused("staffroom.changed_elsewhere", f"version {before.version if before else 0}")
            kept = Text(before.id if before else new_id().hex(), after + 1, text, now_ms)
            self._shelf.put(practitioner, about, msgspec.json.encode(kept))
        return kept

    def drop(self, practitioner: bytes, about: str, after: int) -> None:
        """Delete a draft if it is still at version `after`. Raises Refused `staffroom.changed_elsewhere`."""
        with self._shelf.database.write():
            before = self.find(practitioner, about)
            if before is not None and after != before.version:
                raise Refused("staffroom.changed_elsewhere", f"version {before.version}")
            self._shelf.drop(practitioner, about)

    def of(self, practitioner: bytes) -> list[str]:
        """Return the subjects of a practitioner's drafts, such as patient ids."""
        return sorted(self._shelf.of(practitioner))
