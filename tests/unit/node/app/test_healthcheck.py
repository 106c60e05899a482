from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from typing import Any

import pytest

from consilium.node.app import healthcheck
from tests.support.servers.certificates import self_signed
from tests.unit.node.fake_node import FakeNode, served

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
@pytest.mark.parametrize("with_tls", [False, True])
async def test_a_responding_node_is_alive_even_if_it_is_unhealthy(
    tmp_path: Path, host: str, with_tls: bool
) -> None:
    section: dict[str, Any] = {"host": host}
    if with_tls:
        section["tls_certificate"], section["tls_key"] = self_signed(tmp_path)
    async with served(FakeNode(is_healthy=False), **section) as running:
        assert await asyncio.to_thread(healthcheck.is_alive, running.server.port)


def test_a_port_without_a_listener_is_not_alive() -> None:
    # The socket holds the port for both address families, so that no other test's node can answer on it.
    with socket.socket(socket.AF_INET6) as held:
        held.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        held.bind(("::", 0))
        assert not healthcheck.is_alive(held.getsockname()[1])
