"""A wait is told beside what the machine did around it."""

from __future__ import annotations

import pytest

from scripts.tooling.benchmark import command as bench_command, waits
from scripts.tooling.benchmark.ceiling import Ceiling


def test_a_machine_that_is_half_as_fast_gives_the_same_ratios() -> None:
    fast = waits.figures([0.4, 0.5, 0.9], 0.9, 1.5, [Ceiling(2, 49_000, 39, 1), Ceiling(2, 51_000, 41, 1)])
    slow = waits.figures([0.8, 1.0, 1.8], 1.8, 3.0, [Ceiling(2, 25_000, 80, 1)])
    assert (fast["p50_ms"], fast["client_cpu_ms"], fast["nodes_cpu_ms"]) == pytest.approx((500, 300, 500))
    for found in (fast, slow):
        assert (found["p50_in_checks"], found["cpu_in_checks"]) == pytest.approx((25_000, 20_000))


def test_the_latency_target_scales_with_the_machines_signature_verification_time() -> None:
    found = waits.with_target(waits.figures([0.6], 0.1, 0.1, [Ceiling(2, 13_000, 150, 1)]), 400)
    assert (found["target_ms"], found["ratio_to_target"]) == pytest.approx((800, 0.75))


def test_the_waits_only_option_is_off_by_default() -> None:
    assert not bench_command.parse(["access"]).waits
    assert bench_command.parse(["access", "--waits"]).waits
