"""Expiring lists: bounded indexes of ids in state, each entry with its own expiry time.

They let contracts find, for example, a pharmacy's slips or a day's bookings under one key without searching. A list
is bounded because each reader pays for all of it. Expired entries are hidden immediately and removed at the next
write, so they never fill a list. A full list raises the application's own error:

    HELD: Final = ExpiringList("prescription", "held", (ID_BYTES,), HELD_MAX, TOO_MANY)
    HELD.add(context, slip, fill_until_ms, pharmacy)
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Refusal, Slot, application_slot
from consilium.ledger import codec
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

ENTRIES_MAX: Final = 256
"""The largest capacity that an application can declare for a list."""
LIST_BYTES_MAX: Final = 8 * 1024


class Expiring(codec.Wire, frozen=True):
    """An id with its exclusive expiry in block time."""

    id: fields.Id
    not_after: fields.Instant


class ExpiringIds(codec.Wire, frozen=True):
    """The stored form of an expiring list, oldest first, including entries that expired since the last write."""

    entries: Annotated[list[Expiring], msgspec.Meta(max_length=ENTRIES_MAX), fields.LIST]


@dataclass(frozen=True, slots=True)
class ExpiringList:
    """An application's family of expiring lists, one per key of `parts`.

    Add `slot` to the application's `CONTRACT`.
    """

    application: str
    what: str
    parts: tuple[int, ...]
    count_max: int
    refusal: Refusal
    slot: Slot[ExpiringIds] = field(init=False)

    def __post_init__(self) -> None:
        if not 0 < self.count_max <= ENTRIES_MAX:
            raise ValueError(f"a list's capacity must be 1 to {ENTRIES_MAX} entries, not {self.count_max}")
        slot = application_slot(self.application, self.what, self.parts, ExpiringIds, LIST_BYTES_MAX)
        object.__setattr__(self, "slot", slot)

    def current(self, state: StateReader, time_ms: int, *key: bytes) -> list[bytes]:
        """Return the unexpired ids at `time_ms`, oldest first."""
        return [entry.id for entry in self.standing(state, time_ms, *key)]

    def standing(self, state: StateReader, time_ms: int, *key: bytes) -> list[Expiring]:
        """Return the unexpired entries at `time_ms` with their expiry times, oldest first."""
        stored_list = self.slot.get(state, *key)
        return (
            [entry for entry in stored_list.entries if time_ms < entry.not_after]
            if stored_list is not None
            else []
        )

    def add(self, context: OperationContext, identifier: bytes, not_after: int, *key: bytes) -> None:
        """Append an id, replacing any existing entry for it. Raises `refusal` if the list is full."""
        other_entries = self._other_entries(context, identifier, key)
        if len(other_entries) >= self.count_max:
            raise self.refusal(f"the limit is {self.count_max}")
        self._write(context, [*other_entries, Expiring(identifier, not_after)], key)

    def remove(self, context: OperationContext, identifier: bytes, *key: bytes) -> None:
        """Remove an id before it expires. An absent id is ignored."""
        self._write(context, self._other_entries(context, identifier, key), key)

    def _other_entries(
        self, context: OperationContext, identifier: bytes, key: tuple[bytes, ...]
    ) -> list[Expiring]:
        return [
            entry for entry in self.standing(context.state, context.time_ms, *key) if entry.id != identifier
        ]

    def _write(self, context: OperationContext, entries: list[Expiring], key: tuple[bytes, ...]) -> None:
        if entries:
            self.slot.put(context.state, ExpiringIds(entries), *key)
        else:
            context.state.delete(self.slot.key(*key))
