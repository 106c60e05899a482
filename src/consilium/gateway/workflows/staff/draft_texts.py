"""Private draft texts that survive the end of a staff member's session.

Each draft has a subject, such as one patient's note. Version checks stop two windows from overwriting each other.
"""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.client.session import new_id
from consilium.gateway.workflows.staff.draft_store import DraftStore, Limits
from consilium.ledger.errors import Refused

KIND: Final = "unfinished"
TEXT_BYTES_MAX: Final = 64 * 1024
LIMITS: Final = Limits(life_s=7 * 86_400, bytes_max=2 * TEXT_BYTES_MAX, own_max=64, items_max=20_000)


class Text(msgspec.Struct, frozen=True):
    """A draft. `id` never changes and `kept_ms` changes only on edits, so saving it to the chart is idempotent."""

    id: str
    version: int
    text: str
    kept_ms: int


class DraftTexts:
    """The store of draft texts. All methods do blocking I/O."""

    def __init__(self, draft_store: DraftStore) -> None:
        self._draft_store = draft_store

    def find(self, practitioner: bytes, subject: str) -> Text | None:
        """Return a practitioner's draft on a subject, or None."""
        raw = self._draft_store.find(practitioner, subject)
        return None if raw is None else msgspec.json.decode(raw, type=Text)

    def keep(self, practitioner: bytes, subject: str, text: str, last_seen_version: int, now_ms: int) -> Text:
        """Save a draft. `last_seen_version` is the version that the writer last saw, or 0 for a new draft.

        Raises:
            Refused: `staffroom.changed_elsewhere` or `staffroom.full`.
        """
        with self._draft_store.database.write():
            previous_draft = self.find(practitioner, subject)
            if last_seen_version != (previous_draft.version if previous_draft else 0):
                raise Refused(
                    "staffroom.changed_elsewhere",
                    f"version {previous_draft.version if previous_draft else 0}",
                )
            draft = Text(
                previous_draft.id if previous_draft else new_id().hex(), last_seen_version + 1, text, now_ms
            )
            self._draft_store.put(practitioner, subject, msgspec.json.encode(draft))
        return draft

    def drop(self, practitioner: bytes, subject: str, last_seen_version: int) -> None:
        """Delete a draft if it is still at version `last_seen_version`. Raises Refused
        `staffroom.changed_elsewhere`.
        """
        with self._draft_store.database.write():
            stored_draft = self.find(practitioner, subject)
            if stored_draft is not None and last_seen_version != stored_draft.version:
                raise Refused("staffroom.changed_elsewhere", f"version {stored_draft.version}")
            self._draft_store.drop(practitioner, subject)

    def of(self, practitioner: bytes) -> list[str]:
        """Return the subjects of a practitioner's drafts, such as patient ids."""
        return sorted(self._draft_store.of(practitioner))
