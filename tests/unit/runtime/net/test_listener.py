from __future__ import annotations

import asyncio
import errno
import socket

import pytest
from structlog.testing import capture_logs

from consilium.runtime.net import listener
from consilium.runtime.net.listener import PortListener

pytestmark = pytest.mark.integration

TRIES = 5


@pytest.mark.parametrize(
    ("host", "addresses"),
    [
        ("::", ["127.0.0.1", "::1"]),
        ("localhost", ["127.0.0.1", "::1"]),
        ("0.0.0.0", ["127.0.0.1"]),
        ("127.0.0.1", ["127.0.0.1"]),
        ("::1", ["::1"]),
    ],
)
async def test_the_listener_accepts_connections_on_every_address_family_of_its_host(
    host: str, addresses: list[str]
) -> None:
    opened = PortListener("test", host, 0)
    callers: asyncio.Queue[tuple[socket.socket, str]] = asyncio.Queue()
    running = asyncio.create_task(opened.run(lambda raw, caller: callers.put_nowait((raw, caller))))
    for address in addresses:
        _, writer = await asyncio.open_connection(address, opened.port)
        raw, caller = await callers.get()
        assert caller == address
        raw.close()
        writer.close()
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    opened.close()


@pytest.mark.parametrize(
    ("host", "other", "family"),
    [
        ("0.0.0.0", "::1", socket.AF_INET6),
        ("127.0.0.1", "::1", socket.AF_INET6),
        ("::1", "127.0.0.1", socket.AF_INET),
    ],
)
def test_listening_on_one_address_family_leaves_the_other_free(
    host: str, other: str, family: socket.AddressFamily
) -> None:
    def stays_free() -> bool:
        opened = PortListener("test", host, 0)
        try:
            socket.create_server((other, opened.port), family=family).close()
        except OSError:
            return False
        finally:
            opened.close()
        return True

    # Another program may have one of these ports, never all. A door that takes both families has each.
    assert any(stays_free() for _ in range(TRIES))


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "localhost", "::"])
def test_an_ip_address_is_resolved_without_dns(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def silent(*given: object, **options: object) -> None:
        raise AssertionError("it would wait for ever")

    monkeypatch.setattr(listener.sockets, "getaddrinfo", silent)
    assert listener.addresses_of(host)


def test_listening_fails_if_the_port_is_in_use_in_one_address_family() -> None:
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as other:
        with pytest.raises(OSError, match="in use") as refused:
            PortListener("test", "localhost", other.getsockname()[1])
        assert refused.value.errno == errno.EADDRINUSE


def test_a_wildcard_listener_falls_back_to_ipv4_without_ipv6(monkeypatch: pytest.MonkeyPatch) -> None:
    create = socket.create_server

    def without(address: tuple[str, int], *, family: int, backlog: int) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return create(address, family=family, backlog=backlog)

    monkeypatch.setattr(listener.sockets, "create_server", without)
    opened = PortListener("test", "::", 0)
    assert opened.port
    opened.close()
    with pytest.raises(OSError, match="not supported"):
        PortListener("test", "::1", 0)


async def test_running_out_of_file_descriptors_is_logged_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Two lines a second would fill the disk next."""
    monkeypatch.setattr(listener, "ACCEPT_PAUSE_S", 0)
    failed, came = 0, asyncio.Event()

    def accept(self: PortListener, listening: object, let_in: object, ended: asyncio.Future[OSError]) -> None:
        nonlocal failed
        if not ended.done():
            failed += 1
            ended.set_result(OSError(errno.EMFILE, "Too many open files"))
        if failed == 20:
            came.set()

    monkeypatch.setattr(PortListener, "_accept", accept)
    opened = PortListener("rpc", "127.0.0.1", 0)
    with capture_logs() as said, socket.create_connection(("127.0.0.1", opened.port)):
        running = asyncio.create_task(opened.run(lambda *_: None))
        await asyncio.wait_for(came.wait(), 10)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    opened.close()
    assert [line["event"] for line in said] == ["rpc.accept_failed"]
