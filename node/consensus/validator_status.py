"""Explain why a validator node is outside the validator set: it was removed, or was never accepted.

Peers disconnect such a node, which looks like a network failure. Its local chain gives the real reason.
"""

from __future__ import annotations

from typing import Final

import structlog

from consilium.contracts.network import ballot, governance
from consilium.contracts.network.ballot import newest_key
from consilium.node.consensus.executor import Executor

REMOVED: Final = (
    "the institutions removed this node from the validators at height {height}. Ask them why. A new vote "
    "can readmit it (`consilium governance propose --add-validator`); after a proven fault, it needs a new "
    "key"
)
UNKNOWN: Final = (
    "this node is not a validator yet: the institutions must vote on it (run `consilium governance list` on "
    "a member's node to see the vote)"
)

_log = structlog.get_logger("consilium.node")


class ValidatorStatusTracker:
    """Tracks this node's validator status.

    `reason` explains why it does not vote, and is empty for a voter or an observer.
    """

    def __init__(self, key: bytes, executor: Executor, *, validates: bool) -> None:
        self._key = key
        self._executor = executor
        self._validates = validates
        self.reason = ""
        self.is_removed = False

    def refresh(self) -> None:
        """Reload the status from state. Call this at startup and after membership changes."""
        state = self._executor.store.state
        previous_reason, self.reason, self.is_removed = self.reason, "", False
        # A key rotation is not a removal, because the validator continues with its newest key.
        if not self._validates or newest_key(state, self._key) in governance.next_validators(
            state, self._executor.context.validators
        ):
            return
        tip_ms = self._executor.store.tip.time_ms
        if any(
            candidate.key == self._key and tip_ms < candidate.expires_ms
            for candidate in ballot.candidates(state)
        ):
            return
        retirement = ballot.RETIRED.get(state, self._key)
        self.is_removed = retirement is not None
        self.reason = UNKNOWN if retirement is None else REMOVED.format(height=retirement.height)
        if self.is_removed and self.reason != previous_reason:
            _log.error("node.removed", reason=self.reason)
