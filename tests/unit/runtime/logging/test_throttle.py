"""What goes on is said at once, then ever less often; a peer that is away for a day takes a few lines."""

from __future__ import annotations

import pytest
from structlog.testing import capture_logs

from consilium.p2p.outage_log import DIAL_FAILED, OutageLog
from consilium.runtime.logging.throttle import AGAIN_FIRST_S, THROTTLED_KEYS_MAX, LogThrottle

DAY_S = 86_400
DIAL_EVERY_S = 2
KEY = b"\xab" * 32


class Clock:
    def __init__(self) -> None:
        self.now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


def test_it_is_said_ever_less_often_with_how_often_it_was_not() -> None:
    clock = Clock()
    throttle = LogThrottle(2, clock)
    said = []
    for clock.now_s in range(3_600):
        if (unsaid := throttle.due("it")) is not None:
            said.append((clock.now_s, unsaid))
    assert said == [(0, 0), (1, 0), (600, 598), (1_800, 1_199)]
    clock.now_s += 10 * AGAIN_FIRST_S
    assert throttle.due("it") == 0
    assert throttle.due("another") == 0


def test_it_remembers_so_many_and_no_more() -> None:
    throttle = LogThrottle()
    for number in range(2 * THROTTLED_KEYS_MAX):
        throttle.due(number)
    assert len(throttle._said) == THROTTLED_KEYS_MAX


def test_a_peer_that_is_away_for_a_day_is_said_seldom_and_once_when_it_is_back() -> None:
    clock = Clock()
    with capture_logs() as lines:
        absences = OutageLog(clock)
        absences.back(KEY)  # it was never away
        absences.gone(KEY, "VOTES", "lost")
        for clock.now_s in range(0, DAY_S, DIAL_EVERY_S):
            for _ in ("VOTES", "BULK"):
                absences.unreached(DIAL_FAILED, KEY, address="a:1", error="timeout")
        absences.back(KEY)
        absences.gone(KEY, "VOTES", "lost")
    events = [line["event"] for line in lines]
    assert events[:2] == ["p2p.link_ended", DIAL_FAILED]
    assert events[-2:] == ["p2p.peer_back", "p2p.link_ended"]
    assert 5 <= len(events) <= 15


def test_one_that_comes_and_goes_all_day_fills_no_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock()
    with capture_logs() as lines:
        absences = OutageLog(clock)
        for clock.now_s in range(0, DAY_S, DIAL_EVERY_S):
            absences.gone(KEY, "VOTES", "lost")
            absences.back(KEY)
    assert 10 <= len(lines) <= 60
