"""Keep a validator's replaced key connected, without a vote, for a short grace period.

The node learns of its key change from the chain. If peers disconnected it while it was a block behind, it could
never learn of the change.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from consilium.contracts.network.ballot import newest_key
from consilium.ledger.state import StateReader
from consilium.p2p.mesh import Address

GRACE_PERIOD_S: Final = 10.0


class ReplacedKeyGrace:
    """Tracks replaced keys during their grace period. Times are monotonic seconds."""

    def __init__(self, member_keys: Iterable[bytes]) -> None:
        self._members = list(member_keys)
        self._deadlines_s: dict[bytes, float] = {}

    def admitted_peers(
        self, members: Mapping[bytes, Address | None], state: StateReader, now_s: float
    ) -> dict[bytes, Address | None]:
        """Return the current members plus the keys in their grace period, which are accepted but not dialled."""
        self._deadlines_s = {
            key: deadline_s for key, deadline_s in self._deadlines_s.items() if now_s < deadline_s
        }
        for key in self._members:
            if key not in members and newest_key(state, key) != key:
                self._deadlines_s[key] = now_s + GRACE_PERIOD_S
        self._members = list(members)
        return {**dict.fromkeys(self._deadlines_s), **members}

    def is_due(self, now_s: float) -> bool:
        """Return whether any grace period has expired."""
        return any(deadline_s <= now_s for deadline_s in self._deadlines_s.values())
