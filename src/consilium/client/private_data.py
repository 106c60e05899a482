"""Private data: encrypted application documents that nodes store off-chain for the readers that a state object names.

Encrypt the document, put its digest in the state object, and store it once the transaction has committed:

    await session.submit([operation("visits.book", Book(visit, sealed=letter_digest(sealed)))])
    await leave(session, (), contract.LETTER, visit, sealed)
    sealed = await fetch(session, (), contract.LETTER, visit)  # a reader, at any node

Nodes replicate private data to each other. Pass additional clients instead of `()` to use as fallbacks. The
contract declares which fields hold the digest and the readers (`contracts.kernel.private_data_kinds`). Nodes
delete the data
automatically once its object has expired.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Coroutine, Sequence
from functools import partial
from typing import Any, Final

from consilium.client.certified_state import CertifiedState
from consilium.client.custody import institutions
from consilium.client.custody.fanout import SILENT, send_to_all
from consilium.client.custody.quorum_request import ConcurrentRequests
from consilium.client.request_keys import request_key
from consilium.client.rpc import RpcClient, private_data_calls as rpc
from consilium.client.rpc.private_data_calls import (
    LETTER_BYTES_MAX as LETTER_BYTES_MAX,
    THING_LETTER_BYTES_MAX as THING_LETTER_BYTES_MAX,
    PrivateDataSigner,
    letter_digest as letter_digest,
)
from consilium.client.session import Session
from consilium.contracts.kernel.private_data_kinds import LetterKind
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry

__all__ = ["LETTER_BYTES_MAX", "fetch", "leave", "letter_digest"]

HEAD_START_S: Final = 0.5
"""How long to wait for a node before also asking the next one."""
BEHIND_RETRY: Final = Retry(attempts=5, first_s=0.5)
"""Retries for a node that has not yet caught up with the block that created the state object."""
CLOCK_ERROR_MS_MAX: Final = 60_000
"""If a fetch fails and the clock differs from the node's time by more than this, the clock may be the cause."""
_CLOCK_SYMPTOMS: Final = frozenset({"letters.stale_request", "letters.not_here"})
"""The errors that a wrong clock causes. A node reports the second if its peers have refused the request's time."""
_UNAVAILABLE: Final = frozenset({*SILENT, "rpc.unknown_method", "letters.not_named"})
"""The errors of a recipient's node that is down, too old or behind."""

_log = logging.getLogger("consilium.calls")


async def leave(
    session: Session,
    clients: Sequence[RpcClient],
    kind: LetterKind,
    place: bytes,
    sealed: bytes,
    key: SigningKey | None = None,
    *,
    recipient: bytes | None = None,
) -> None:
    """Store private data whose digest is in the state object at `place`, signing as a member or with the object's
    `key`.

    Returns once the session's node and, if any are given, one other node have it. The rest get it if they respond.

    A patient may use another institution's node, so name the institution that reads her data as `recipient`. Its node
    then stores the data instead, and the session's node only relays a hybrid call, which holds about 12 KiB.

    Raises:
        Refused: `letters.*`, `identity.*`, `vault.*`, `rpc.*`.
    """
    if not 0 < len(sealed) <= LETTER_BYTES_MAX:
        raise Refused(
            "letters.bad_size",
            f"the private data has {len(sealed)} bytes; it must have 1 to {LETTER_BYTES_MAX}",
        )
    signer = PrivateDataSigner(
        session.chain_id, None if key else session.identity, key if key else await request_key(session)
    )
    if recipient is not None and (
        recipient_node := (await institutions.discover(session.rpc)).get(recipient)
    ):
        try:
            await rpc.leave(recipient_node, signer, kind.key(place), sealed, session.clock_ms)
        except Refused as refusal:
            if recipient_node is session.rpc or refusal.code not in _UNAVAILABLE:
                raise
            _log.warning(
                "The recipient's node is unavailable (%s), so this node stores the data.", refusal.code
            )
        else:
            return
    nodes = {bytes([index]): node for index, node in enumerate(_nodes(session, clients))}
    own_node_key = next(iter(nodes))

    async def store_at(_: bytes, node: RpcClient) -> None:
        await rpc.leave(node, signer, kind.key(place), sealed, session.clock_ms)

    def is_enough(stored_at: Collection[bytes]) -> bool:
        return own_node_key in stored_at and len(stored_at) >= min(2, len(nodes))

    await send_to_all(nodes, store_at, is_enough, can_spare=lambda refusal: True)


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
    """Fetch the private data of the state object at `place` from the first node that has it, and verify its digest.

    The object must name the session's identity, or the public half of `key`, as a reader. `digest` is read from
    state if omitted. Passcode-protected data needs its `answer`; after one node rejects that, no other is tried.
    If this machine's clock is wrong, a second attempt uses the time of the session's node.

    Raises:
        Refused: `letters.*`, `identity.*`, `vault.*`, `custodian.stale`, `rpc.*`.
    """
    signer = PrivateDataSigner(
        session.chain_id, None if key else session.identity, key if key else await request_key(session)
    )
    expected_digest = digest or await _read_digest(session, kind, place)

    async def fetch_from(clock_error_ms: int, node: RpcClient) -> bytes:
        time_ms = session.clock_ms - clock_error_ms
        ciphertext = await rpc.fetch(node, signer, kind.key(place), expected_digest, time_ms, answer)
        if letter_digest(ciphertext) != expected_digest:
            raise Refused("letters.damaged", expected_digest.hex())
        return ciphertext

    async def fetch_from_any(clock_error_ms: int) -> bytes:
        return await BEHIND_RETRY.call(
            lambda: _first_success(_nodes(session, clients), partial(fetch_from, clock_error_ms)),
            "custodian.stale",
        )

    try:
        return await fetch_from_any(0)
    except Refused as refusal:
        error_ms = await _clock_error_ms(session) if refusal.code in _CLOCK_SYMPTOMS else 0
        if abs(error_ms) <= CLOCK_ERROR_MS_MAX:
            raise
    return await fetch_from_any(error_ms)


async def _clock_error_ms(session: Session) -> int:
    """Return how far the session's clock is ahead of its node's time, which the validators' clocks correct.

    The result is 0 if the node does not report its time.
    """
    try:
        node_ms = ((await session.rpc.status()).get("clock") or {}).get("time_ms")
    except Refused:
        return 0
    return session.clock_ms - node_ms if isinstance(node_ms, int) else 0


async def _first_success(
    remaining_nodes: list[RpcClient], fetch_from: Callable[[RpcClient], Coroutine[Any, Any, bytes]]
) -> bytes:
    """Return the first successful response from the nodes, or raise the most informative error."""
    refusals: list[Refused] = []
    async with ConcurrentRequests[int, bytes]() as requests:
        while remaining_nodes or requests.pending_ids:
            if remaining_nodes:
                requests.start(len(remaining_nodes), fetch_from(remaining_nodes.pop(0)))
            reply = await requests.next(HEAD_START_S if remaining_nodes else None)
            if reply is None:
                continue
            _, data_or_error = reply
            if not isinstance(data_or_error, Refused):
                return data_or_error
            if (
                data_or_error.code == "letters.wrong_answer"
            ):  # every node that is asked counts a failed attempt
                raise data_or_error
            refusals.append(data_or_error)
    raise min(refusals, key=lambda refusal: refusal.code in {*SILENT, "letters.not_here"})


async def _read_digest(session: Session, private_data_kind: LetterKind, object_key: bytes) -> bytes:
    """Read the private data's digest from state. Raises Refused `letters.not_named`."""

    async def read() -> bytes | None:
        time_ms = await session.tip_ms()
        return await CertifiedState(session.rpc).judge(
            lambda state: private_data_kind.named(state, object_key, time_ms)
        )

    if digest := await BEHIND_RETRY.poll(read):
        return digest
    raise Refused("letters.not_named", object_key.hex())


def _nodes(session: Session, clients: Sequence[RpcClient]) -> list[RpcClient]:
    """Return the session's node followed by the other clients."""
    return [session.rpc, *(client for client in clients if client is not session.rpc)]
