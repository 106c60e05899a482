"""What goes on is said at once, then ever less often; a peer that is away for a day takes a few lines."""

from __future__ import annotations

import pytest
from structlog.testing import capture_logs

from consilium.p2p.outage_log import DIAL_FAILED, OutageLog
from consilium.runtime.logging.throttle import FIRST_INTERVAL_S, THROTTLED_KEYS_MAX, LogThrottle

DAY_S = 86_400
DIAL_EVERY_S = 2
KEY = b"\xab" * 32


class Clock:
    def __init__(self) -> None:
        self.now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


def test_the_throttle_backs_off_and_reports_the_suppressed_count() -> None:
    clock = Clock()
    throttle = LogThrottle(2, clock)
    said = []
    for clock.now_s in range(3_600):
        if (unsaid := throttle.due("it")) is not None:
            said.append((clock.now_s, unsaid))
    assert said == [(0, 0), (1, 0), (600, 598), (1_800, 1_199)]
    clock.now_s += 10 * FIRST_INTERVAL_S
    assert throttle.due("it") == 0
    assert throttle.due("another") == 0


def test_the_throttle_tracks_a_bounded_number_of_keys() -> None:
    throttle = LogThrottle()
    for number in range(2 * THROTTLED_KEYS_MAX):
        throttle.due(number)
    assert len(throttle._states_by_key) == THROTTLED_KEYS_MAX


def test_a_day_long_peer_outage_logs_few_lines_and_one_recovery() -> None:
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


def test_a_flapping_peer_logs_a_bounded_number_of_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock()
    with capture_logs() as lines:
        absences = OutageLog(clock)
        for clock.now_s in range(0, DAY_S, DIAL_EVERY_S):
            absences.gone(KEY, "VOTES", "lost")
            absences.back(KEY)
    assert 10 <= len(lines) <= 60
