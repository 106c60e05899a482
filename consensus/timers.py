"""Manage the view, resend and heartbeat timers. Deadlines are tracked so that late or repeated events are ignored.

After each step, the required timers are derived from the state, and only the differences become effects. The view
timer runs only while progress is expected and a quorum is known to have reached the view (Castro & Liskov 1999,
§4.5.2). See docs/internals/consensus.md, "Timers".
"""

from __future__ import annotations

from dataclasses import dataclass

from consilium.consensus.io import CancelTimer, Now, SetTimer, TimerKind
from consilium.consensus.limits import HEARTBEAT_GRACE_MS, ReplicaConfig
from consilium.consensus.round import Phase, Round
from consilium.consensus.view_change import view_timeout_ms


class Timers:
    """Deadlines by kind, in monotonic milliseconds."""

    __slots__ = ("_deadlines_ms", "_timed_view")

    def __init__(self) -> None:
        self._deadlines_ms: dict[TimerKind, int] = {}
        self._timed_view: int | None = None
        """The view that the view timer was set for."""

    def fired(self, kind: TimerKind, monotonic_ms: int) -> tuple[bool, list[SetTimer]]:
        """Return whether the timer is due, and clear it if so. A timer that fired early is set again."""
        deadline_ms = self._deadlines_ms.get(kind)
        if deadline_ms is None:
            return False, []
        if monotonic_ms < deadline_ms:
            return False, [SetTimer(kind, deadline_ms)]
        del self._deadlines_ms[kind]
        return True, []

    def set_or_cancel(self, kind: TimerKind, at_ms: int | None) -> list[SetTimer | CancelTimer]:
        """Start the timer, or cancel it if `at_ms` is None. A running timer keeps its deadline."""
        if at_ms is None:
            return [CancelTimer(kind)] if self._deadlines_ms.pop(kind, None) is not None else []
        if kind in self._deadlines_ms:
            return []
        self._deadlines_ms[kind] = at_ms
        return [SetTimer(kind, at_ms)]

    def update(
        self, round_state: Round, status: ReplicaStatus, now: Now, config: ReplicaConfig
    ) -> list[SetTimer | CancelTimer]:
        """Set and cancel timers to match the state. The view timer restarts if the view has changed."""
        effects: list[SetTimer | CancelTimer] = []
        if self._timed_view != round_state.view:
            self._timed_view = round_state.view
            effects += self.set_or_cancel(TimerKind.VIEW, None)
        for kind, at_ms in required_timers(round_state, status, now, config):
            effects += self.set_or_cancel(kind, at_ms)
        return effects

    def restart(self) -> list[SetTimer | CancelTimer]:
        """Cancel all timers, so that the next step starts them again."""
        return [effect for kind in TimerKind for effect in self.set_or_cancel(kind, None)]


@dataclass(frozen=True, slots=True)
class ReplicaStatus:
    """The replica state outside the round that determines its timers.

    `can_vote` means that it may vote at this height.
    """

    can_vote: bool
    is_primary: bool
    work_pending: bool
    any_ahead: bool


def required_timers(
    round_state: Round, status: ReplicaStatus, now: Now, config: ReplicaConfig
) -> list[tuple[TimerKind, int | None]]:
    """Return each timer's deadline if it started now, or None if it must not run."""
    if round_state.is_announced:
        return [(kind, None) for kind in TimerKind]
    is_progress_expected = expects_progress(round_state, status, now)
    needs_view_timer = (
        status.can_vote and is_progress_expected and round_state.phase not in (Phase.CHANGING, Phase.DECIDING)
    )
    is_waiting = round_state.phase is Phase.DECIDING or (
        status.can_vote and (is_progress_expected or round_state.phase is Phase.CHANGING)
    )
    needs_resend_timer = is_waiting or round_state.last_voter is not None or status.any_ahead
    needs_heartbeat_timer = (
        status.can_vote
        and round_state.phase is Phase.AWAITING
        and not is_progress_expected
        and not round_state.is_building
    )
    heartbeat_due_ms = round_state.context.heartbeat_due_ms + (0 if status.is_primary else HEARTBEAT_GRACE_MS)
    delays_ms = {
        TimerKind.VIEW: view_timeout_ms(config, round_state.failures) if needs_view_timer else None,
        TimerKind.RESEND: (config.resend_ms if round_state.has_resent else config.resend_first_ms)
        if needs_resend_timer
        else None,
        # The wall clock may jump, so wait at least one resend interval and then check the due time again.
        TimerKind.HEARTBEAT: max(heartbeat_due_ms - now.wall_ms, config.resend_ms)
        if needs_heartbeat_timer
        else None,
    }
    return [
        (kind, None if delay_ms is None else now.monotonic_ms + delay_ms)
        for kind, delay_ms in delays_ms.items()
    ]


def expects_progress(round_state: Round, status: ReplicaStatus, now: Now) -> bool:
    """Return whether a block should be decided soon.

    That is the case if work is pending, a state root needs certifying, a heartbeat is overdue or a proposal exists.
    """
    return (
        status.work_pending
        or round_state.context.owes_certificate
        or now.wall_ms >= round_state.context.heartbeat_due_ms + HEARTBEAT_GRACE_MS
        or round_state.proposal is not None
        or round_state.tallies.pre_prepare(round_state.view, round_state.context.primary(round_state.view))
        is not None
    )
