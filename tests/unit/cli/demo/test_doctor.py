"""The port of the doctor's endpoint is nobody else's while the endpoint starts."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.cli.demo import doctor
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import load_config
from consilium.runtime.net.listener import LOOPBACK, addresses_of, listen
from consilium.runtime.net.ports import SHARES_RESERVED, is_local_host
from consilium.testkit.cluster import processes

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not SHARES_RESERVED, reason="an endpoint cannot listen where a port is held"),
]


@pytest.fixture
def node(tmp_path: Path) -> Any:
    (tmp_path / CONFIG_FILE).write_text("")
    return SimpleNamespace(path=tmp_path, config=lambda: load_config(tmp_path / CONFIG_FILE, {}))


def starts(monkeypatch: pytest.MonkeyPatch, *, alive: bool = True) -> None:
    child = SimpleNamespace(mark=SimpleNamespace(alive=alive))
    monkeypatch.setattr(processes, "start_node", lambda *_, **__: child)


def can_be_taken(port: int) -> list[bool]:
    """By a stranger, at each address that the endpoint listens on."""
    found = []
    for family, address in addresses_of(LOOPBACK):
        if is_local_host(address):
            with socket.socket(family) as stranger:
                try:
                    stranger.bind((address, port))
                    found.append(True)
                except OSError:
                    found.append(False)
    return found


def test_the_gateway_port_is_reserved_when_the_process_starts(
    node: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen: list[bool] = []

    def start(*_: object, **__: object) -> Any:
        seen.extend(can_be_taken(node.config().gateway.port))
        return SimpleNamespace(mark=SimpleNamespace(alive=False))

    monkeypatch.setattr(processes, "start_node", start)
    listens = doctor.open_endpoint(node)
    assert set(seen) == {False}
    assert not listens
    assert all(can_be_taken(node.config().gateway.port))


def test_the_port_stays_reserved_until_the_gateway_listens(
    node: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    starts(monkeypatch)
    seen: list[bool] = []
    with ExitStack() as endpoint:

        def meanwhile() -> None:
            port = node.config().gateway.port
            seen.append(any(can_be_taken(port)))
            if len(seen) == 3:
                for one in listen(LOOPBACK, port):
                    endpoint.enter_context(one)

        assert doctor.open_endpoint(node, meanwhile)
    assert seen == [False] * 3


def test_waiting_for_a_gateway_that_never_listens_times_out(
    node: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    starts(monkeypatch)
    monkeypatch.setattr(doctor, "START_TIMEOUT_S", 0.05)
    assert not doctor.open_endpoint(node)


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test_the_gateway_reuses_its_port_unless_the_port_is_taken(
    node: Any, monkeypatch: pytest.MonkeyPatch, address: str
) -> None:
    if not is_local_host(address):
        pytest.skip(f"this machine has no {address}")
    starts(monkeypatch, alive=False)
    doctor.open_endpoint(node)
    first = node.config().gateway.port
    doctor.open_endpoint(node)
    assert node.config().gateway.port == first != 0
    with listen(address, first)[0]:
        doctor.open_endpoint(node)
    assert node.config().gateway.port not in (0, first)
