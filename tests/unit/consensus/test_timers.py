"""Timers: which run when, and that late or early fires do nothing."""

from __future__ import annotations

import pytest

from consilium.consensus.io import CancelTimer, Now, SetTimer, TimerKind
from consilium.consensus.limits import HEARTBEAT_GRACE_MS, ReplicaConfig
from consilium.consensus.messages import sign_pre_prepare
from consilium.consensus.round import Phase, Proposal, open_round
from consilium.consensus.timers import ReplicaStatus, Timers, required_timers
from consilium.ledger.block import HEARTBEAT_MS
from tests.unit.consensus.parts import BLOCK, CHAIN, CONTEXT, KEYS, TIME_MS, context_of

CONFIG = ReplicaConfig()
NOW = Now(1_000, TIME_MS + 100)
IDLE = ReplicaStatus(can_vote=True, is_primary=False, work_pending=False, any_ahead=False)
BUSY = ReplicaStatus(can_vote=True, is_primary=False, work_pending=True, any_ahead=False)


def test_a_timer_fires_once_at_its_time() -> None:
    timers = Timers()
    assert timers.set_or_cancel(TimerKind.VIEW, 500) == [SetTimer(TimerKind.VIEW, 500)]
    assert timers.set_or_cancel(TimerKind.VIEW, 900) == []  # a running one keeps its time
    assert timers.fired(TimerKind.VIEW, 500) == (True, [])
    assert timers.fired(TimerKind.VIEW, 501) == (False, [])


def test_a_timer_that_fires_early_is_set_again() -> None:
    timers = Timers()
    timers.set_or_cancel(TimerKind.RESEND, 500)
    assert timers.fired(TimerKind.RESEND, 499) == (False, [SetTimer(TimerKind.RESEND, 500)])


def test_a_cancelled_timer_does_not_fire() -> None:
    timers = Timers()
    timers.set_or_cancel(TimerKind.VIEW, 500)
    assert timers.set_or_cancel(TimerKind.VIEW, None) == [CancelTimer(TimerKind.VIEW)]
    assert timers.set_or_cancel(TimerKind.VIEW, None) == []
    assert timers.fired(TimerKind.VIEW, 600) == (False, [])
    timers.set_or_cancel(TimerKind.VIEW, 700)
    assert timers.restart() == [CancelTimer(TimerKind.VIEW)]


def wanted(phase: Phase, standing: ReplicaStatus = BUSY, now: Now = NOW) -> dict[TimerKind, int | None]:
    here = open_round(CONTEXT, None, None, 0, 0)
    here.phase = phase
    if phase in (Phase.HOLDING, Phase.PREPARING, Phase.COMMITTING):
        here.proposal = Proposal(BLOCK, own=False)
    return dict(required_timers(here, standing, now, CONFIG))


@pytest.mark.parametrize("phase", [Phase.AWAITING, Phase.HOLDING, Phase.PREPARING, Phase.COMMITTING])
def test_the_view_timer_runs_in_a_view_where_progress_is_expected(phase: Phase) -> None:
    assert wanted(phase)[TimerKind.VIEW] == NOW.monotonic_ms + CONFIG.view_timeout_ms


@pytest.mark.parametrize("phase", [Phase.CHANGING, Phase.DECIDING])
def test_the_view_timer_does_not_run_during_a_view_change_or_after_a_decision(phase: Phase) -> None:
    assert wanted(phase)[TimerKind.VIEW] is None
    assert wanted(phase)[TimerKind.RESEND] == NOW.monotonic_ms + CONFIG.resend_first_ms


def test_an_idle_replica_waits_for_the_heartbeat_only() -> None:
    timers = wanted(Phase.AWAITING, IDLE)
    due = HEARTBEAT_MS + HEARTBEAT_GRACE_MS - 100
    assert timers == {
        TimerKind.VIEW: None,
        TimerKind.RESEND: None,
        TimerKind.HEARTBEAT: NOW.monotonic_ms + due,
    }
    primary = ReplicaStatus(can_vote=True, is_primary=True, work_pending=False, any_ahead=False)
    assert wanted(Phase.AWAITING, primary)[TimerKind.HEARTBEAT] == NOW.monotonic_ms + HEARTBEAT_MS - 100


def test_the_heartbeat_timer_runs_only_in_an_idle_view() -> None:
    assert wanted(Phase.CHANGING, IDLE)[TimerKind.HEARTBEAT] is None
    assert wanted(Phase.DECIDING, IDLE)[TimerKind.HEARTBEAT] is None
    here = open_round(CONTEXT, None, None, 0, 0)
    here.is_building = True
    assert dict(required_timers(here, IDLE, NOW, CONFIG))[TimerKind.HEARTBEAT] is None


def test_progress_is_expected_if_a_heartbeat_is_overdue() -> None:
    late = Now(1_000, TIME_MS + HEARTBEAT_MS + HEARTBEAT_GRACE_MS)
    assert wanted(Phase.AWAITING, IDLE, late)[TimerKind.VIEW] is not None


def test_the_view_timer_runs_on_an_idle_replica_after_a_non_empty_block() -> None:
    here = open_round(context_of(batches_root=b"w" * 32), None, None, 0, 0)
    assert dict(required_timers(here, IDLE, NOW, CONFIG))[TimerKind.VIEW] is not None


def test_a_replica_that_cannot_vote_runs_no_view_timer() -> None:
    silent = ReplicaStatus(can_vote=False, is_primary=False, work_pending=True, any_ahead=False)
    assert wanted(Phase.PREPARING, silent)[TimerKind.VIEW] is None
    assert wanted(Phase.PREPARING, silent)[TimerKind.HEARTBEAT] is None


def test_no_timer_runs_while_the_host_commits() -> None:
    here = open_round(CONTEXT, None, None, 0, 0)
    here.is_announced = True
    assert dict(required_timers(here, BUSY, NOW, CONFIG)) == dict.fromkeys(TimerKind)


def test_failures_lengthen_the_view_timer() -> None:
    here = open_round(CONTEXT, None, None, 2, 0)
    assert dict(required_timers(here, BUSY, NOW, CONFIG))[TimerKind.VIEW] == NOW.monotonic_ms + 1_350


def test_the_view_timer_restarts_only_when_the_view_changes() -> None:
    timers, here, later = Timers(), open_round(CONTEXT, None, None, 0, 0), Now(1_100, NOW.wall_ms)
    assert SetTimer(TimerKind.VIEW, 1_600) in timers.update(here, BUSY, NOW, CONFIG)
    assert timers.update(here, BUSY, later, CONFIG) == []
    here.enter(1, Phase.AWAITING)
    restarted = [CancelTimer(TimerKind.VIEW), SetTimer(TimerKind.VIEW, 2_000)]
    assert timers.update(here, BUSY, later, CONFIG) == restarted


def test_an_observer_runs_the_resend_timer_while_it_fetches_a_decided_block() -> None:
    observer = ReplicaStatus(can_vote=False, is_primary=False, work_pending=False, any_ahead=False)
    assert wanted(Phase.AWAITING, observer)[TimerKind.RESEND] is None
    assert wanted(Phase.DECIDING, observer)[TimerKind.RESEND] == NOW.monotonic_ms + CONFIG.resend_first_ms


def test_an_idle_replica_runs_the_view_timer_once_it_has_accepted_a_proposal() -> None:
    assert wanted(Phase.PREPARING, IDLE)[TimerKind.VIEW] is not None


def test_an_idle_replica_runs_the_view_timer_for_a_proposal_that_it_has_not_accepted() -> None:
    here = open_round(CONTEXT, None, None, 0, 0)
    here.tallies.add(sign_pre_prepare(KEYS[0], CHAIN, 0, BLOCK, None))
    assert dict(required_timers(here, IDLE, NOW, CONFIG))[TimerKind.VIEW] is not None


def test_the_view_timer_does_not_run_during_the_grace_period_of_a_heartbeat() -> None:
    almost_overdue = Now(1_000, TIME_MS + HEARTBEAT_MS + HEARTBEAT_GRACE_MS - 1)
    assert wanted(Phase.AWAITING, IDLE, almost_overdue)[TimerKind.VIEW] is None
