from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from consilium.node.app import healthcheck
from tests.certificates import self_signed
from tests.unit.node.fake_node import FakeNode, served

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
@pytest.mark.parametrize("with_tls", [False, True])
async def test_a_node_that_answers_is_alive_though_it_is_not_healthy(
    tmp_path: Path, host: str, with_tls: bool
) -> None:
    section: dict[str, Any] = {"host": host}
    if with_tls:
        section["tls_certificate"], section["tls_key"] = self_signed(tmp_path)
    async with served(FakeNode(is_healthy=False), **section) as running:
        assert await asyncio.to_thread(healthcheck.is_alive, running.server.port)
        port = running.server.port
    assert not await asyncio.to_thread(healthcheck.is_alive, port)
