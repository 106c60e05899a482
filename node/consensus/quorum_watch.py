"""Log which validators the node is waiting for, and when it reaches a quorum.

Founders start their nodes one at a time, and need to know whether their own node is the problem.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import structlog

from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.membership import needed
from consilium.runtime.clock import monotonic_s

PATIENCE_S: Final = 3.0
"""The delay before the first warning. Nodes that start together connect within it."""

_log = structlog.get_logger("consilium.node")


class QuorumWatch:
    """`reachable` counts the validators that this node reaches, itself among them; `absent` names the others."""

    def __init__(
        self,
        reachable: Callable[[], int],
        absent: Callable[[], str],
        validators: Callable[[], ValidatorSet],
        clock: Callable[[], float] = monotonic_s,
        *,
        validates: bool = True,
    ) -> None:
        self._reachable = reachable
        self._absent = absent
        self._validators = validators
        self._clock = clock
        self._validates = validates
        self._since_s: float | None = None
        self._said: int | None = None

    def look(self) -> None:
        """Check the quorum and log any change. Call this about once a second."""
        reachable, validators = self._reachable(), self._validators()
        least = needed(validators, validates=self._validates)
        about = {"reachable": reachable, "validators": len(validators.validators), "needed": least}
        if reachable >= least:
            if self._said is not None:
                _log.info("node.deciding", **about)
            self._since_s = self._said = None
            return
        if self._since_s is None:
            self._since_s = self._clock()
        if reachable != self._said and self._clock() - self._since_s >= PATIENCE_S:
            self._said = reachable
            _log.warning("node.waiting", whom=self._absent(), **about)
