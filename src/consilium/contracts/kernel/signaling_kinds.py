"""Signaling channels: off-chain mailboxes through which two participants of a state object set up a peer-to-peer call.

Two browsers must exchange addresses before they can connect. An object such as a visit names a signing key for each
participant. While the object is open, a node relays short signed messages between them. A contract declares the
fields with the keys and times:

    ROOM: Final = RoomKind(VISITS, sides=("key", "desk"), opens="opens_ms", until="until_ms", keeper="clinic")

and lists the kind in its `Contract`. Channels are not part of consensus, and messages are not persisted.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from consilium.contracts.kernel.private_data_kinds import ReadableSlot
from consilium.ledger.state import StateReader


class Room(NamedTuple):
    """One object's signaling channel: its participants' keys, its opening period and the hosting institution, if
    any."""

    sides: tuple[bytes | None, bytes | None]
    opens_ms: int
    until_ms: int
    keeper: bytes | None

    def is_open(self, time_ms: int) -> bool:
        """Return whether the channel is open at `time_ms`."""
        return self.opens_ms <= time_ms < self.until_ms

    def side(self, key: bytes) -> int | None:
        """Return a signing key's participant index, 0 or 1, or None if it is not a participant."""
        return next((index for index, side in enumerate(self.sides) if side == key), None)


@dataclass(frozen=True, slots=True)
class RoomKind:
    """Declares the signaling channels of one slot's state objects. Each attribute names a field of the object.

    `sides` hold the two signing keys, or None. `opens` and `until` hold the opening period in block time. `keeper`
    holds the institution whose node hosts the channel; without it, any node can.
    """

    slot: ReadableSlot
    sides: tuple[str, str]
    opens: str
    until: str
    keeper: str | None = None

    def __post_init__(self) -> None:
        declared_fields = {*self.sides, self.opens, self.until, self.keeper or self.until}
        missing_fields = sorted(declared_fields.difference(self.slot.kind.__struct_fields__))
        if missing_fields or len(self.slot.parts) != 1:
            raise ValueError(
                f"{self.slot.kind.__name__} has no {', '.join(missing_fields) or 'key of one part'}"
            )

    def key(self, place: bytes) -> bytes:
        """Return the state key of the object at `place`, which also identifies its channel to nodes."""
        return self.slot.prefix + place

    def find(self, state: StateReader, place: bytes) -> Room | None:
        """Return the channel of the object at `place`, whether open or not, or None if the object does not exist."""
        state_object = self.slot.get(state, place) if len(place) == self.slot.parts[0] else None
        if state_object is None:
            return None
        first_key, second_key = (getattr(state_object, side) for side in self.sides)
        host_id = None if self.keeper is None else getattr(state_object, self.keeper)
        return Room(
            (first_key, second_key),
            getattr(state_object, self.opens),
            getattr(state_object, self.until),
            host_id,
        )

    def side_of(self, state: StateReader, place: bytes, key: bytes, time_ms: int) -> int | None:
        """Return a key's participant index in the channel at `place`, or None if it is not open or the key is not a
        participant.
        """
        channel = self.find(state, place)
        return None if channel is None or not channel.is_open(time_ms) else channel.side(key)
