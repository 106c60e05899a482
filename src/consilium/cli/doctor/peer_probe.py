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

from consilium.config.sections import Peer
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import PeerFault
from consilium.p2p.dialer import Dialer
from consilium.p2p.frame import Lane
from consilium.p2p.outage_log import DialFailure
from consilium.p2p.policy import Address, MeshPolicy
from consilium.p2p.tls import Credentials

CALLS_MAX: Final = 32
"""The most concurrent probes."""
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
    credentials, places = Credentials(key), asyncio.Semaphore(CALLS_MAX)

    async def ask(peer: Peer) -> PeerProbeResult:
        async with places:
            return await _call(credentials, chain_id, peer, clock_ms)

    return list(await asyncio.gather(*map(ask, peers)))


def clock_offset_ms(began_ms: int, ended_ms: int, told_ms: int) -> int:
    """Estimate how far the local clock is ahead of a peer's, from a whole-second time received during a request.

    Returns 0 if the difference could be due to rounding and network delay.
    """
    if began_ms - SECOND_MS < told_ms <= ended_ms:
        return 0
    return (began_ms + ended_ms - SECOND_MS) // 2 - told_ms


async def _call(
    credentials: Credentials, chain_id: bytes, peer: Peer, clock_ms: Callable[[], int]
) -> PeerProbeResult:
    answer = PeerProbeResult(peer)

    began_ms = clock_ms()

    async def note_time(_: object, __: object, ended: aiohttp.TraceRequestEndParams) -> None:
        if said := ended.response.headers.get("Date"):
            answer.ahead_ms = clock_offset_ms(
                began_ms, clock_ms(), int(parsedate_to_datetime(said).timestamp() * 1000)
            )

    tracing = aiohttp.TraceConfig()
    tracing.on_request_end.append(note_time)
    policy = MeshPolicy(dial_timeout_s=DIAL_TIMEOUT_S)
    unreached = DialFailure()
    dialer = Dialer(chain_id, policy, absences=unreached, traces=[tracing])
    key = bytes(peer.key)
    try:
        place = Address(peer.host, peer.port)
        connection = await dialer.dial(key, place, credentials.client_context(key), Lane.BULK)
        if connection is not None:
            answer.about = connection.about
            connection.hang_up(reset=False)
            await connection.finish(policy.close_timeout_s)
        answer.event, answer.said = unreached.event, unreached.said
    except PeerFault as fault:
        answer.event, answer.said = "p2p.fault", {"reason": fault.reason}
    finally:
        await dialer.close()
    return answer
