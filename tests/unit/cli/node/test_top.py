"""One screen of a node at work."""

from __future__ import annotations

from typing import Any

from rich.console import Console
from rich.live import Live

from consilium.cli.node.top import BlockRate, render_status

SAID: dict[str, Any] = {
    "name": "west",
    "height": 38,
    "tip_time_ms": 0,
    "clock_ahead_ms": 0,
    "primary": "bb",
    "healthy": False,
    "reason": "waits for north: 2 of 4 answer, 3 are needed",
    "validators": [
        {"name": "west", "key": "aa", "connected": True},
        {"name": "east", "key": "bb", "connected": True},
        {"name": "north", "key": "cc", "connected": False},
    ],
    "peers": [
        {"key": "bb", "connected": True, "program": "shared=1:00"},
        {"key": "cc", "connected": False, "program": ""},
    ],
    "mempool": {"pending": 7},
    "storage": {"free": 3 * 1024**3},
    "vault": {"envelopes": 12},
    "failing": [{"part": "log", "reason": "nobody takes it"}],
}


def test_the_screen_shows_validators_and_failing_components() -> None:
    console = Console(width=100)
    with console.capture() as shown:
        console.print(render_status(SAID, BlockRate()))
    lines = [" ".join(line.split()) for line in shown.get().splitlines()]
    assert lines[0] == "west, height 38, 2 of 3 connected, waits for north: 2 of 4 answer, 3 are needed"
    assert "east connected primary different software" in lines
    assert "north away" in lines
    assert "free disk space 3.0 GiB" in lines
    assert "failing: log nobody takes it" in lines


def test_blocks_are_counted_over_the_last_minute() -> None:
    pace = BlockRate()
    pace.record(0, 1)
    assert str(pace) == "-"
    pace.record(30, 11)
    assert str(pace) == "20 a minute"
    pace.record(90, 12)
    assert str(pace) == "1 a minute"


def test_top_shows_why_consensus_is_stalled_even_in_a_narrow_terminal() -> None:
    console = Console(width=50, soft_wrap=True, force_terminal=True, no_color=True)  # as commands have it
    with console.capture() as shown, Live(console=console, auto_refresh=False, screen=True) as live:
        live.update(render_status(SAID, BlockRate()), refresh=True)
    assert "3 are needed" in shown.get()
