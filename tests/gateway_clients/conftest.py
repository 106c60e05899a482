"""A clinic's endpoint with the chart of somebody whom a hospital treated, for clients of other makers."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from scripts.tooling.distribution import portal_build
from tests.gateway_clients.clinic import Clinic, opened

HERE = Path(__file__).parent


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def clinic() -> AsyncIterator[Clinic]:
    """See `clinic.opened`."""
    async with opened() as made:
        yield made


@pytest.fixture(scope="session")
def npm_clients() -> Path:
    """The folder with the packages of `package-lock.json`, installed where they are missing."""
    try:
        portal_build.install(folder=HERE)
    except portal_build.CannotBuild as error:
        pytest.skip(f"no clients from npm: {error}")
    return HERE
