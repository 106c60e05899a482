"""Who asks too often waits, and nobody else."""

from __future__ import annotations

from consilium.gateway.core.rate_limit import MINUTE_MS, Pace


def test_who_asks_too_often_waits_and_nobody_else() -> None:
    now = [0]
    pace = Pace(60, lambda: now[0])
    assert [pace.wait_s("a") for _ in range(61)] == [0] * 60 + [1]
    assert pace.wait_s("b") == 0
    now[0] += 1_000
    assert [pace.wait_s("a") for _ in range(2)] == [0, 1]
    now[0] += MINUTE_MS
    assert [pace.wait_s("a") for _ in range(61)] == [0] * 60 + [1]
