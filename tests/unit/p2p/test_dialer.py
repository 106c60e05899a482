"""Dialling a node that is not what it should be, and the waiting between attempts."""

from __future__ import annotations

import asyncio
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import PeerFault
from consilium.p2p import tls
from consilium.p2p.dialer import SHUT_OUT, Dialer
from consilium.p2p.frame import Lane
from consilium.p2p.handshake import Verdict, welcome
from consilium.p2p.outage_log import DialFailure, OutageLog
from consilium.p2p.policy import Address, MeshPolicy
from consilium.p2p.tls import Credentials
from tests.unit import names

pytestmark = pytest.mark.integration

CHAIN = bytes(range(32))
ONE, TWO = SigningKey(bytes([1]) * 32), SigningKey(bytes([2]) * 32)


@asynccontextmanager
async def server(
    handler: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]], context: ssl.SSLContext
) -> AsyncIterator[Address]:
    made = web.Server(handler, access_log=None)
    listening = await asyncio.get_running_loop().create_server(made, "127.0.0.1", 0, ssl=context)
    yield Address("127.0.0.1", listening.sockets[0].getsockname()[1])
    listening.close()
    await made.shutdown(0.5)


async def dial(address: Address, policy: MeshPolicy) -> bool:
    dialer = Dialer(CHAIN, policy)
    try:
        connection = await dialer.dial(
            TWO.public, address, Credentials(ONE).client_context(TWO.public), Lane.VOTES
        )
        if connection is not None:
            connection.hang_up(reset=True)
            await connection.finish(1.0)
        return connection is not None
    finally:
        await dialer.close()


def answering(*frames: bytes) -> Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]:
    """A node that says these things to any hello."""

    async def handler(request: web.BaseRequest) -> web.StreamResponse:
        socket = web.WebSocketResponse(autoping=False, compress=False)
        await socket.prepare(request)
        await socket.receive()
        for frame in frames:
            await socket.send_bytes(frame)
        await socket.receive()
        return socket

    return handler


def trusting() -> ssl.SSLContext:
    return Credentials(TWO).server_context([ONE.public])


async def test_an_accepting_welcome_establishes_a_connection(fast: MeshPolicy) -> None:
    async with server(answering(welcome(CHAIN, Verdict.ACCEPTED)), trusting()) as address:
        assert await dial(address, fast)


@pytest.mark.parametrize("verdict", [Verdict.WRONG_CHAIN, Verdict.WRONG_VERSION, Verdict.DUPLICATE])
async def test_a_rejecting_welcome_establishes_no_connection(fast: MeshPolicy, verdict: Verdict) -> None:
    async with server(answering(welcome(bytes(32), verdict)), trusting()) as address:
        assert not await dial(address, fast)


@pytest.mark.parametrize(
    "frame",
    [b"", b"hello?", bytes(70_000), welcome(bytes(32), Verdict.ACCEPTED)],
    ids=lambda frame: frame[:8].hex(),
)
async def test_a_malformed_welcome_is_a_peer_fault(fast: MeshPolicy, frame: bytes) -> None:
    async with server(answering(frame), trusting()) as address:
        with pytest.raises(PeerFault):
            await dial(address, fast)


async def test_dialling_a_silent_peer_times_out(fast: MeshPolicy) -> None:
    async with server(answering(), trusting()) as address:
        assert not await dial(address, replace(fast, dial_timeout_s=0.2))


async def test_dialling_a_closed_port_fails(fast: MeshPolicy) -> None:
    async with server(answering(), trusting()) as address:
        pass
    assert not await dial(address, fast)


@pytest.mark.parametrize("host", ["lake..example", "a" * 64 + ".example", ".", "1:2", "::::"])
async def test_dialling_a_malformed_host_fails_without_an_error(fast: MeshPolicy, host: str) -> None:
    assert not await dial(Address(host, 7100), fast)


async def test_the_log_explains_a_malformed_host(fast: MeshPolicy) -> None:
    failure = DialFailure()
    dialer = Dialer(CHAIN, fast, outage_log=failure)
    context = Credentials(ONE).client_context(TWO.public)
    try:
        assert await dialer.dial(TWO.public, Address("lake..example", 7100), context, Lane.VOTES) is None
    finally:
        await dialer.close()
    assert failure.fields["error"] == "this is not a valid host name or IP address"


async def test_dialling_fails_if_another_member_answers_at_the_address(fast: MeshPolicy) -> None:
    asked = []

    async def handler(request: web.BaseRequest) -> web.StreamResponse:
        asked.append(request)
        return web.Response()

    other = Credentials(SigningKey(bytes([3]) * 32)).server_context([ONE.public])
    async with server(handler, other) as address:
        assert not await dial(address, fast)
    assert asked == []


async def test_a_certificate_for_another_key_is_rejected_even_if_the_member_signed_it(
    fast: MeshPolicy, tmp_path: Path
) -> None:
    stranger = Ed25519PrivateKey.from_private_bytes(bytes([3]) * 32)
    leaf = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([]))
        .issuer_name(tls.node_name(TWO.public))
        .public_key(stranger.public_key())
        .serial_number(7)
        .not_valid_before(tls.NOT_BEFORE)
        .not_valid_after(tls.NOT_AFTER)
        .sign(Ed25519PrivateKey.from_private_bytes(TWO.seed), None)
    )
    shown = tmp_path / "shown.pem"
    shown.write_bytes(
        leaf.public_bytes(Encoding.PEM)
        + stranger.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    )
    context = trusting()
    context.load_cert_chain(shown)
    async with server(answering(welcome(CHAIN, Verdict.ACCEPTED)), context) as address:
        assert not await dial(address, fast)


async def test_a_redirect_is_not_followed(fast: MeshPolicy) -> None:
    asked = []

    async def target(request: web.BaseRequest) -> web.StreamResponse:
        asked.append(request)
        return web.Response()

    async with server(target, trusting()) as elsewhere:

        async def handler(_: web.BaseRequest) -> web.StreamResponse:
            return web.Response(status=302, headers={"Location": f"https://{elsewhere}/secret"})

        async with server(handler, trusting()) as address:
            assert not await dial(address, fast)
    assert asked == []


def test_backoff_doubles_with_jitter_up_to_its_limit() -> None:
    policy = MeshPolicy(backoff_first_s=0.1, backoff_max_s=1.0)
    for failures, top_s in enumerate((0.1, 0.2, 0.4, 0.8, 1.0, 1.0), 1):
        assert top_s / 2 <= policy.redial.delay_s(failures) <= top_s
    drawn = {policy.redial.delay_s(1) for _ in range(20)}
    assert len(drawn) > 1, "without jitter all nodes dial in step"


async def test_dialling_succeeds_if_one_of_a_hosts_addresses_is_dead(
    fast: MeshPolicy, monkeypatch: pytest.MonkeyPatch
) -> None:
    names.resolve(monkeypatch)
    async with server(answering(welcome(CHAIN, Verdict.ACCEPTED)), trusting()) as address:
        named = Address(names.NAME, address.port)
        assert await dial(named, fast)  # ::1 refuses
        with names.black_hole(address.port):
            assert await dial(named, fast)


@pytest.mark.parametrize("reset", [False, True], ids=["closed", "reset"])
async def test_a_hang_up_is_reported_the_same_for_a_close_and_a_reset(fast: MeshPolicy, reset: bool) -> None:
    heard: list[object] = []

    class Heard(OutageLog):
        def unreached(self, event: str, key: bytes, **about: object) -> None:
            heard.append(about["error"])

    async def hang_up(request: web.BaseRequest) -> web.StreamResponse:
        transport = request.transport
        assert transport is not None
        if reset:
            linger = struct.pack("ii", 1, 0)
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
            transport.abort()
        else:
            transport.close()
        return web.Response()

    async with server(hang_up, trusting()) as address:
        dialer = Dialer(CHAIN, fast, outage_log=Heard())
        try:
            context = Credentials(ONE).client_context(TWO.public)
            assert await dialer.dial(TWO.public, address, context, Lane.VOTES) is None
        finally:
            await dialer.close()
    assert heard == [SHUT_OUT]
