"""Fixtures and sample data that `test_own_ids.py` shares with other test modules."""

from __future__ import annotations

import pytest

from tests.unit.gateway.protocols.writes.desk import open_desk


@pytest.fixture
async def desk(tmp_path):
    async with open_desk(tmp_path) as one:
        one.log_in("lab")
        yield one


async def before_and_after(desk):
    yield
    await desk.record()
    yield
