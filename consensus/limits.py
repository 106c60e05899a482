"""Limits and timeouts of the consensus state machine, and the subset that a network can configure.

docs/internals/consensus.md, "Limits", explains each value. Times are in milliseconds.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

VIEW_TIMEOUT_MS: Final = 600
"""The timeout of view 0. If the primary is down, the next one decides a block in under a second."""
VIEW_TIMEOUT_MAX_MS: Final = 10_000
"""The stated synchrony assumption: a view in which everything works decides within this time."""
VIEW_TIMEOUT_GROWTH: Final = (3, 2)
"""Each view's timeout is 3/2 of the previous one, up to the maximum."""
FAILURES_MAX: Final = 12
"""The maximum number of failed views that the replica counts when it computes the view timeout.

The timeout has reached its maximum by then, and the cap lets it shrink again once blocks are decided.
"""
RESEND_FIRST_MS: Final = 250
RESEND_MS: Final = 1_000
"""A stalled replica resends its last votes after RESEND_FIRST_MS, and then at this interval."""
CLOCK_BOUND_MS: Final = 2_000
"""How far a new proposal's timestamp may be ahead of a replica's clock."""
PROPOSAL_AGE_MAX_MS: Final = CLOCK_BOUND_MS + VIEW_TIMEOUT_MAX_MS
"""How far a new proposal's timestamp may be behind a replica's clock."""
HEARTBEAT_GRACE_MS: Final = CLOCK_BOUND_MS
"""The grace period for a heartbeat block, because replicas' clocks may be ahead of the primary's."""
ANSWER_EVERY_MS: Final = 200
"""The minimum interval between decided blocks sent to a lagging peer."""
CATCH_UP_EVERY_MS: Final = 1_000
"""The minimum interval between catch-up requests to the host."""

VOTES_PER_VALIDATOR_MAX: Final = 4
"""The number of views for which a replica keeps each validator's votes of each kind. It keeps the highest views."""
FUTURE_PER_VALIDATOR_MAX: Final = 8
"""The number of next-height messages buffered per validator."""
PEERS_MAX: Final = 256
"""The number of peers whose height and last reply time are tracked."""
CENSORED_MAX: Final = 64
"""The number of censored batches that are tracked."""
CENSORED_HEIGHTS: Final = 8
"""The number of heights for which a censored batch triggers a view change, so that the requests of replicas that
notice it at different heights overlap.
"""


@dataclass(frozen=True, slots=True)
class ReplicaConfig:
    """Configurable consensus timing. All validators should use the same values, but safety never depends on that."""

    view_timeout_ms: int = VIEW_TIMEOUT_MS
    view_timeout_max_ms: int = VIEW_TIMEOUT_MAX_MS
    resend_first_ms: int = RESEND_FIRST_MS
    resend_ms: int = RESEND_MS
    clock_bound_ms: int = CLOCK_BOUND_MS
    proposal_age_max_ms: int = PROPOSAL_AGE_MAX_MS

    def __post_init__(self) -> None:
        if not 0 < self.view_timeout_ms <= self.view_timeout_max_ms:
            raise ValueError("0 < view_timeout_ms <= view_timeout_max_ms must hold")
        if not 0 < self.resend_first_ms <= self.resend_ms:
            raise ValueError("0 < resend_first_ms <= resend_ms must hold")
        if self.clock_bound_ms < 0 or self.proposal_age_max_ms < self.clock_bound_ms:
            raise ValueError("0 <= clock_bound_ms <= proposal_age_max_ms must hold")
