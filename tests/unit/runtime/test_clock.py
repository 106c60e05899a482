"""The clock of a test network: forward only, the same for everybody who looks, and nobody else's."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from consilium.ledger.errors import Refused
from consilium.runtime.clock import (
    AHEAD_MS_MAX,
    CLOCK_VARIABLE,
    ForwardClock,
    NodeClock,
    begin_clock,
    named_clock,
    wall_ms,
)

CHAIN, OTHER = bytes(32), bytes(31) + b"\x01"
DAY_MS = 86_400_000


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "clock.json"


def refusal(act: Callable[[], object]) -> str:
    with pytest.raises(Refused) as refused:
        act()
    return refused.value.code


def say(path: Path, ahead_ms: object, chain: bytes = CHAIN) -> None:
    path.write_text(json.dumps({"chain_id": chain.hex(), "ahead_ms": ahead_ms}))


def test_without_a_file_the_clock_follows_the_system_time(path: Path) -> None:
    clock = ForwardClock(path, CHAIN)
    before_ms = wall_ms()
    assert before_ms <= clock() <= wall_ms()
    assert clock.ahead_ms == 0


def test_advancing_the_clock_affects_all_instances_immediately(path: Path) -> None:
    running, ours = ForwardClock(path, CHAIN), ForwardClock(path, CHAIN)
    now_ms = ours.forward(30 * DAY_MS)
    assert now_ms <= running() <= wall_ms() + 30 * DAY_MS
    running.forward(DAY_MS)
    assert [ours.ahead_ms, ForwardClock(path, CHAIN).ahead_ms] == [31 * DAY_MS] * 2


def test_the_clock_never_goes_backwards(path: Path) -> None:
    clock = ForwardClock(path, CHAIN)
    clock.forward(DAY_MS)
    assert refusal(lambda: clock.forward(-1)) == "clock.bad_step"
    assert refusal(lambda: clock.forward(AHEAD_MS_MAX)) == "clock.bad_step"
    assert ForwardClock(path, CHAIN).ahead_ms == DAY_MS
    say(path, 5)
    assert clock.ahead_ms == DAY_MS
    path.unlink()
    assert clock.ahead_ms == DAY_MS
    clock.forward(1)
    assert ForwardClock(path, CHAIN).ahead_ms == DAY_MS + 1


@pytest.mark.parametrize("text", ["", "[]", "\udcff", '{"ahead_ms": 5}', "x" * 2_000])
def test_a_damaged_clock_file_is_rejected_on_opening_and_on_reading(path: Path, text: str) -> None:
    clock = ForwardClock(path, CHAIN)
    path.write_bytes(text.encode(errors="surrogateescape"))
    for look in (clock, lambda: ForwardClock(path, CHAIN)):
        assert refusal(look) in ("clock.malformed", "config.malformed")


def test_a_clock_can_start_in_the_past_and_only_advances_from_there(path: Path) -> None:
    begin_clock(path, CHAIN, 50 * DAY_MS)
    clock = ForwardClock(path, CHAIN)
    assert 50 * DAY_MS <= clock() < 50 * DAY_MS + 60_000
    assert clock.ahead_ms < 0
    assert clock.forward(DAY_MS) >= 51 * DAY_MS
    say(path, clock.ahead_ms - 5 * DAY_MS)
    assert clock() >= 51 * DAY_MS
    for never in (-1, wall_ms() + AHEAD_MS_MAX + DAY_MS):
        assert refusal(lambda time_ms=never: begin_clock(path, CHAIN, time_ms)) == "clock.bad_step"


def test_a_running_clock_ignores_a_later_negative_offset(path: Path) -> None:
    clock = ForwardClock(path, CHAIN)
    say(path, -DAY_MS)
    assert clock.ahead_ms == 0


@pytest.mark.parametrize("ahead_ms", [-AHEAD_MS_MAX - 1, 0.5, AHEAD_MS_MAX + 1, "5", None])
def test_an_invalid_offset_in_the_clock_file_is_rejected(path: Path, ahead_ms: object) -> None:
    say(path, ahead_ms)
    assert refusal(lambda: ForwardClock(path, CHAIN)) == "clock.malformed"


def test_another_networks_clock_is_refused(path: Path) -> None:
    say(path, DAY_MS, OTHER)
    named = {CLOCK_VARIABLE: str(path)}
    assert refusal(lambda: named_clock(CHAIN, named)) == "clock.other_network"
    for chain in (OTHER, None):
        clock = named_clock(chain, named)
        assert clock is not None
        assert clock.ahead_ms == DAY_MS


def test_no_adjustable_clock_is_used_without_the_environment_variable(path: Path) -> None:
    say(path, DAY_MS)
    assert named_clock(CHAIN, {}) is None
    assert named_clock(CHAIN, {CLOCK_VARIABLE: ""}) is None


def test_the_node_clock_switches_to_the_time_source_that_it_follows() -> None:
    host_ms = 5
    clock = NodeClock(lambda: host_ms)
    assert clock() == 5
    clock.follow(lambda: 900)
    assert clock() == 900
    assert clock.apart_ms(7) == 2
    assert clock.apart_ms(890) == 10
