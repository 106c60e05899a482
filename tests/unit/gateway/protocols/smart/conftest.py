"""A hospital with an endpoint, its login and one application."""

from __future__ import annotations

import pytest

from tests.unit.gateway.protocols.smart.hospital import hospital


@pytest.fixture
async def north(database):
    async with hospital(database) as made:
        yield made
