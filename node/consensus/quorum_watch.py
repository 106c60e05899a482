"""Says for how many validators a node waits, whenever that changes, and once that they are there.

The founders of a network start their nodes one after the other, and each wants to know whether it is theirs that hangs.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import structlog

from consilium.ledger.validators import ValidatorSet
from consilium.node.consensus.membership import needed
from consilium.runtime.clock import monotonic_s

PATIENCE_S: Final = 3.0
"""Nodes that start together find each other within this."""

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
        """To be called about once a second."""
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
