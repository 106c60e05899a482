"""Calling other nodes as a node does, to hear who answers at each address, and what the time is there.

The line for long messages is opened and ended again at once: a peer takes nobody for connected who has not both, so
nothing comes of it there but an entry in its log. Times come from the `Date` of HTTP, which has whole seconds.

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
from consilium.p2p.absences import Unreached
from consilium.p2p.dialer import Dialer
from consilium.p2p.frame import Lane
from consilium.p2p.policy import Address, MeshPolicy
from consilium.p2p.tls import Credentials

CALLS_MAX: Final = 32
"""At a time."""
DIAL_TIMEOUT_S: Final = 3.0
SECOND_MS: Final = 1_000


@dataclass(slots=True)
class Answer:
    """What came of calling a peer. `event` is why it did not welcome this node, as the log calls it, with its fields in
    `said`; empty where it did."""

    peer: Peer
    event: str = ""
    said: dict[str, Any] = field(default_factory=dict)
    about: str = ""
    """Which rules its program has (`contract_digests.about`)."""
    ahead_ms: int | None = None
    """How far this machine's clock is ahead of the peer's."""


Call = Callable[[SigningKey, bytes, Sequence[Peer], Callable[[], int]], Coroutine[Any, Any, list[Answer]]]
"""What `call` is."""


async def call(
    key: SigningKey, chain_id: bytes, peers: Sequence[Peer], clock_ms: Callable[[], int]
) -> list[Answer]:
    """Call these peers with the node's own key."""
    credentials, places = Credentials(key), asyncio.Semaphore(CALLS_MAX)

    async def ask(peer: Peer) -> Answer:
        async with places:
            return await _call(credentials, chain_id, peer, clock_ms)

    return list(await asyncio.gather(*map(ask, peers)))


def ahead(began_ms: int, ended_ms: int, told_ms: int) -> int:
    """How far this clock is ahead of one that told its time, in whole seconds, between these two moments; 0 where both
    may be right, however long the way took."""
    if began_ms - SECOND_MS < told_ms <= ended_ms:
        return 0
    return (began_ms + ended_ms - SECOND_MS) // 2 - told_ms


async def _call(credentials: Credentials, chain_id: bytes, peer: Peer, clock_ms: Callable[[], int]) -> Answer:
    answer = Answer(peer)

    began_ms = clock_ms()

    async def note_time(_: object, __: object, ended: aiohttp.TraceRequestEndParams) -> None:
        if said := ended.response.headers.get("Date"):
            answer.ahead_ms = ahead(began_ms, clock_ms(), int(parsedate_to_datetime(said).timestamp() * 1000))

    tracing = aiohttp.TraceConfig()
    tracing.on_request_end.append(note_time)
    policy = MeshPolicy(dial_timeout_s=DIAL_TIMEOUT_S)
    unreached = Unreached()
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
