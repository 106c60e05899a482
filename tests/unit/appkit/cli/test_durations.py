"""Durations that people type: counted from block time, and refused where the clocks say otherwise."""

from __future__ import annotations

from typing import Any, cast

import pytest

from consilium.appkit.cli import durations
from consilium.appkit.cli.inputs import time_from_now
from consilium.client.session import Session
from consilium.ledger.errors import Refused

BLOCK_MS = 1_700_000_000_000
MINUTE_MS = 60_000
DAY_MS = 24 * 60 * MINUTE_MS


class Asked:
    """A session whose node says these things, one after the other."""

    def __init__(self, *clocks_ms: int | None, own_ms: int = BLOCK_MS) -> None:
        self.rpc = self
        self.clock_ms = own_ms
        self._clocks_ms = list(clocks_ms)

    async def status(self) -> dict[str, Any]:
        clock_ms = self._clocks_ms.pop(0) if len(self._clocks_ms) > 1 else self._clocks_ms[0]
        if clock_ms is None:
            return {"tip_time_ms": BLOCK_MS}
        return {"tip_time_ms": BLOCK_MS, "clock": {"quorum": True, "time_ms": clock_ms}}


async def until(asked: Asked, text: str) -> int:
    given = await durations.resolve_durations(
        cast("Session", asked), {"until": time_from_now(text), "other": 5}
    )
    assert given["other"] == 5
    assert type(given["until"]) is int
    return int(given["until"])


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(durations, "WAIT_S", 0.05)
    monkeypatch.setattr(durations, "POLL_INTERVAL_S", 0.001)


async def test_a_duration_counts_from_block_time_and_ignores_the_local_clock() -> None:
    asked = Asked(BLOCK_MS + MINUTE_MS // 2, own_ms=BLOCK_MS + DAY_MS)
    assert await until(asked, "30d") == BLOCK_MS + 30 * DAY_MS
    assert await durations.quorum_clock_time(cast("Session", asked)) == BLOCK_MS + MINUTE_MS // 2


@pytest.mark.parametrize("apart_ms", [8 * 60 * MINUTE_MS, -8 * 60 * MINUTE_MS])
async def test_clock_skew_rejects_a_duration_and_suggests_an_explicit_time(apart_ms: int) -> None:
    with pytest.raises(Refused) as refused:
        await until(Asked(BLOCK_MS + apart_ms), "1d")
    assert refused.value.code == "clock.apart"
    instead = refused.value.detail.rpartition(" ")[2]
    assert await until(Asked(BLOCK_MS + apart_ms), instead) == BLOCK_MS + apart_ms + DAY_MS


async def test_the_suggested_time_is_after_block_time_if_block_time_is_ahead() -> None:
    asked = Asked(BLOCK_MS - DAY_MS // 3)
    with pytest.raises(Refused) as refused:
        await until(asked, "2h")
    instead = refused.value.detail.rpartition(" ")[2]
    assert await until(asked, instead) == BLOCK_MS + 60_000


async def test_resolving_a_duration_waits_for_the_first_block_of_a_new_network() -> None:
    assert await until(Asked(BLOCK_MS + DAY_MS, BLOCK_MS + DAY_MS, BLOCK_MS), "1d") == BLOCK_MS + DAY_MS


async def test_block_time_is_used_if_the_node_reports_no_clock_time() -> None:
    assert await until(Asked(None, own_ms=BLOCK_MS + DAY_MS), "1h") == BLOCK_MS + 60 * MINUTE_MS
