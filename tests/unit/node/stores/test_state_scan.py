"""A search finds all of the state, page by page, and rests where there is much of it."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from consilium.node.stores import state_scan


@pytest.mark.parametrize(("count", "rests"), [(0, 0), (8, 0), (11, 0), (12, 1), (21, 3)])
async def test_the_scan_visits_every_row_once(
    monkeypatch: pytest.MonkeyPatch, count: int, rests: int
) -> None:
    rows = [(bytes([number]), b"key", b"value") for number in range(count)]
    chain = SimpleNamespace(state_rows=lambda after, limit: [one for one in rows if one[0] > after][:limit])
    rested = []

    async def rest(seconds: float) -> None:
        rested.append(seconds)

    monkeypatch.setattr(state_scan, "PAGE_ROWS", 4)
    monkeypatch.setattr(state_scan, "UNRESTED_PAGES", 3)
    monkeypatch.setattr(state_scan, "asyncio", SimpleNamespace(to_thread=asyncio.to_thread, sleep=rest))
    assert await state_scan.search(chain, list) == rows
    assert len(rested) == rests
