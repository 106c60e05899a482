"""Probe peers as a node would, to learn which node responds at each address and what its clock shows.

The probe opens only the bulk channel and closes it immediately. A peer needs both channels to count a node as
connected, so the probe causes only a log entry. Times come from the HTTP `Date` header, which has one-second
resolution.

Source: RFC 9110, section 6.6.1 (Date).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime
from typing import Any, Final

import aiohttp

from consilium.config.sections.node import Peer
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import PeerFault
from consilium.p2p.dialer import Dialer
from consilium.p2p.frame import Lane
from consilium.p2p.outage_log import DialFailure
from consilium.p2p.policy import Address, MeshPolicy
from consilium.p2p.tls import Credentials

PROBES_MAX: Final = 32
"""The maximum number of concurrent probes."""
DIAL_TIMEOUT_S: Final = 3.0
SECOND_MS: Final = 1_000


@dataclass(slots=True)
class PeerProbeResult:
    """The result of probing a peer. If the handshake failed, `event` is the log event and `said` holds its fields."""

    peer: Peer
    event: str = ""
    said: dict[str, Any] = field(default_factory=dict)
    about: str = ""
    """The peer's contract versions and digests (`contract_digests.about`)."""
    ahead_ms: int | None = None
    """How far this machine's clock is ahead of the peer's."""


Call = Callable[
    [SigningKey, bytes, Sequence[Peer], Callable[[], int]], Coroutine[Any, Any, list[PeerProbeResult]]
]
"""The signature of `call`."""


async def call(
    key: SigningKey, chain_id: bytes, peers: Sequence[Peer], clock_ms: Callable[[], int]
) -> list[PeerProbeResult]:
    """Probe the peers concurrently, authenticating with the node's key."""
    credentials, semaphore = Credentials(key), asyncio.Semaphore(PROBES_MAX)

    async def probe_peer(peer: Peer) -> PeerProbeResult:
        async with semaphore:
            return await _probe_peer(credentials, chain_id, peer, clock_ms)

    return list(await asyncio.gather(*map(probe_peer, peers)))


def clock_offset_ms(began_ms: int, ended_ms: int, peer_time_ms: int) -> int:
    """Estimate how far the local clock is ahead of a peer's, from a whole-second time received during a request.

    Returns 0 if the difference could be due to rounding and network delay.
    """
    if began_ms - SECOND_MS < peer_time_ms <= ended_ms:
        return 0
    return (began_ms + ended_ms - SECOND_MS) // 2 - peer_time_ms


async def _probe_peer(
    credentials: Credentials, chain_id: bytes, peer: Peer, clock_ms: Callable[[], int]
) -> PeerProbeResult:
    probe_result = PeerProbeResult(peer)

    began_ms = clock_ms()

    async def note_time(_: object, __: object, trace_params: aiohttp.TraceRequestEndParams) -> None:
        if date_header := trace_params.response.headers.get("Date"):
            probe_result.ahead_ms = clock_offset_ms(
                began_ms, clock_ms(), int(parsedate_to_datetime(date_header).timestamp() * 1000)
            )

    tracing = aiohttp.TraceConfig()
    tracing.on_request_end.append(note_time)
    policy = MeshPolicy(dial_timeout_s=DIAL_TIMEOUT_S)
    dial_failure = DialFailure()
    dialer = Dialer(chain_id, policy, outage_log=dial_failure, traces=[tracing])
    key = bytes(peer.key)
    try:
        address = Address(peer.host, peer.port)
        connection = await dialer.dial(key, address, credentials.client_context(key), Lane.BULK)
        if connection is not None:
            probe_result.about = connection.about
            connection.hang_up(reset=False)
            await connection.finish(policy.close_timeout_s)
        probe_result.event, probe_result.said = dial_failure.event, dial_failure.fields
    except PeerFault as fault:
        probe_result.event, probe_result.said = "p2p.fault", {"reason": fault.reason}
    finally:
        await dialer.close()
    return probe_result
