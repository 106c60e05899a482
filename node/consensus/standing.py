"""Where a validator's node stands that does not validate: removed by the institutions, or never accepted.

The others hang up on it, which alone looks like a broken network. What it has of the chain tells why.
"""

from __future__ import annotations

from typing import Final

import structlog

from consilium.contracts.network import ballot, governance
from consilium.contracts.network.ballot import newest_key
from consilium.node.consensus.executor import Executor

REMOVED: Final = (
    "the institutions removed this node from the validators at height {height}: ask them why; it can come back by "
    "another vote, `consilium governance propose --add-validator`, with a new key if a fault of this one is proved"
)
UNKNOWN: Final = (
    "this node is no validator yet: the institutions vote on it (`consilium governance list` at one of theirs shows "
    "where that stands)"
)

_log = structlog.get_logger("consilium.node")


class Standing:
    """See the module. `told` is why this node does not vote, for people; empty where it does, or is an observer."""

    def __init__(self, key: bytes, executor: Executor, *, validates: bool) -> None:
        self._key = key
        self._executor = executor
        self._validates = validates
        self.told = ""
        self.is_removed = False

    def look(self) -> None:
        """Read it anew from the state: when the node starts, and when members may have changed."""
        state = self._executor.store.state
        before, self.told, self.is_removed = self.told, "", False
        # A key that was replaced is no removal: the validator goes on with its newest one.
        if not self._validates or newest_key(state, self._key) in governance.next_validators(
            state, self._executor.context.validators
        ):
            return
        tip_ms = self._executor.store.tip.time_ms
        if any(one.key == self._key and tip_ms < one.expires_ms for one in ballot.candidates(state)):
            return
        retired = ballot.RETIRED.get(state, self._key)
        self.is_removed = retired is not None
        self.told = UNKNOWN if retired is None else REMOVED.format(height=retired.height)
        if self.is_removed and self.told != before:
            _log.error("node.removed", reason=self.told)
