"""A validator's replaced key stays connected for a moment, without a vote.

Its node learns from the chain that it is to go over to the new key. One that is a block behind when the others hang up
would never learn it, and they would not let it in again to ask.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from consilium.contracts.network.ballot import newest_key
from consilium.ledger.state import StateReader
from consilium.p2p.mesh import Address

PARTING_S: Final = 10.0


class Parting:
    """See the module. Times are seconds of a monotonic clock."""

    def __init__(self, members: Iterable[bytes]) -> None:
        self._members = list(members)
        self._until_s: dict[bytes, float] = {}

    def admitted(
        self, members: Mapping[bytes, Address | None], state: StateReader, now_s: float
    ) -> dict[bytes, Address | None]:
        """The members of now, and the keys that are parting, which nobody dials."""
        self._until_s = {key: until_s for key, until_s in self._until_s.items() if now_s < until_s}
        for key in self._members:
            if key not in members and newest_key(state, key) != key:
                self._until_s[key] = now_s + PARTING_S
        self._members = list(members)
        return {**dict.fromkeys(self._until_s), **members}

    def is_due(self, now_s: float) -> bool:
        """Whether a key's moment is over."""
        return any(until_s <= now_s for until_s in self._until_s.values())
