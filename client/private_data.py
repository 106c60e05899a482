"""Sealed letters: what an application keeps off the chain, left at nodes for whom a thing in state names.

Seal the text, put its digest into the thing, and leave it at some nodes once the ledger has decided:

    await session.submit([operation("visits.book", Book(visit, sealed=letter_digest(sealed)))])
    await leave(session, (), contract.LETTER, visit, sealed)

    sealed = await fetch(session, (), contract.LETTER, visit)           # a reader, at any node

Nodes pass letters on to each other. Whoever knows other nodes than the session's own names them in place of `()`: they
are asked too where that one fails. Which fields name a letter and its readers, the contract says
(`contracts.kernel.letters`). Nodes drop a letter by themselves once the thing is over.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine, Sequence
from typing import Any, Final

from consilium.client.certified_state import CertifiedState
from consilium.client.custody.fanout import SILENT, hand_over
from consilium.client.custody.quorum_request import Gathering
from consilium.client.rpc import RpcClient, letters as rpc
from consilium.client.rpc.letters import (
    LETTER_BYTES_MAX as LETTER_BYTES_MAX,
    THING_LETTER_BYTES_MAX as THING_LETTER_BYTES_MAX,
    Correspondent,
    letter_digest as letter_digest,
)
from consilium.client.session import Session
from consilium.contracts.kernel.letters import LetterKind
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

__all__ = ["LETTER_BYTES_MAX", "fetch", "leave", "letter_digest"]

HEAD_START_S: Final = 0.5
"""So long a node is waited for before the next one is asked too."""
BEHIND_RETRY: Final = Retry(attempts=5, first_s=0.5)
"""The session's node may be a moment behind the one where the thing was made."""


async def leave(
    session: Session,
    clients: Sequence[RpcClient],
    kind: LetterKind,
    place: bytes,
    sealed: bytes,
    key: SigningKey | None = None,
) -> None:
    """Leave a letter that the thing at `place` names, as a member, or with the thing's own `key`. Returns once the
    session's own node has it, and one more where there are more; the others get it too, if they answer.

    Raises Refused `letters.*`, `identity.*`, `vault.*`, `rpc.*`.
    """
    if not 0 < len(sealed) <= LETTER_BYTES_MAX:
        raise Refused("letters.bad_size", f"{len(sealed)} bytes; at most {LETTER_BYTES_MAX}")
    who = Correspondent(
        session.chain_id, None if key else session.identity, key if key else session.wallet.signing
    )
    nodes = {bytes([number]): node for number, node in enumerate(_nodes(session, clients))}
    own = next(iter(nodes))

    async def hand(_: bytes, node: RpcClient) -> None:
        await rpc.leave(node, who, kind.key(place), sealed, session.clock_ms)

    def is_enough(served: Collection[bytes]) -> bool:
        return own in served and len(served) >= min(2, len(nodes))

    await hand_over(nodes, hand, is_enough, can_spare=lambda refusal: True)


async def fetch(
    session: Session,
    clients: Sequence[RpcClient],
    kind: LetterKind,
    place: bytes,
    key: SigningKey | None = None,
    *,
    digest: bytes | None = None,
    answer: bytes | None = None,
) -> bytes:
    """The letter that the thing at `place` names, from the first node that has it; held against the digest, which is
    looked up where it is not given.

    The thing must name the session's identity as a reader, or the public half of `key`, which then signs. A guarded
    reader gives the letter's `answer`: no node is asked after one that says it is wrong. Raises Refused `letters.*`,
    `identity.*`, `vault.*`, `custodian.stale`, `rpc.*`.
    """
    who = Correspondent(
        session.chain_id, None if key else session.identity, key if key else session.wallet.signing
    )
    named = digest or await _named(session, kind, place)

    async def ask(node: RpcClient) -> bytes:
        sealed = await rpc.fetch(node, who, kind.key(place), named, session.clock_ms, answer)
        if letter_digest(sealed) != named:
            raise Refused("letters.damaged", named.hex())
        return sealed

    return await BEHIND_RETRY.call(lambda: _first(_nodes(session, clients), ask), "custodian.stale")


async def _first(waiting: list[RpcClient], ask: Callable[[RpcClient], Coroutine[Any, Any, bytes]]) -> bytes:
    """What the first node has that answers. Raises what tells most, where none does."""
    refusals: list[Refused] = []
    async with Gathering[int, bytes]() as asking:
        while waiting or asking.waiting:
            if waiting:
                asking.ask(len(waiting), ask(waiting.pop(0)))
            answer = await asking.next(HEAD_START_S if waiting else None)
            if answer is None:
                continue
            _, found = answer
            if not isinstance(found, Refused):
                return found
            if found.code == "letters.wrong_answer":  # each node that is asked counts it
                raise found
            refusals.append(found)
    raise min(refusals, key=lambda one: one.code in {*SILENT, "letters.not_here"})


async def _named(session: Session, kind: LetterKind, place: bytes) -> bytes:
    """The letter's digest. Raises Refused `letters.not_named`."""

    async def read() -> bytes | None:
        time_ms = await session.tip_ms()
        return await CertifiedState(session.rpc).judge(lambda state: kind.named(state, place, time_ms))

    if digest := await BEHIND_RETRY.poll(read):
        return digest
    raise Refused("letters.not_named", place.hex())


def _nodes(session: Session, clients: Sequence[RpcClient]) -> list[RpcClient]:
    """The session's own first."""
    return [session.rpc, *(one for one in clients if one is not session.rpc)]
