"""An RPC client for another institution's node, which relays every call encrypted through the caller's own node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final, NoReturn

from consilium.client.rpc import streaming
from consilium.client.rpc.client import CALL_TIMEOUT_S, RpcClient
from consilium.client.rpc.institutions import ask_institution
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.rpc.results import Committed, Released
from consilium.client.rpc.streaming import ReleasedRecord
from consilium.client.rpc.values import PieceValue
from consilium.contracts.people.identity import IDENTITIES
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import Retry

PIECE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The largest envelope, or piece of one, that fits in a relayed response."""
KEY_CACHED_S: Final = 60.0
HEIGHT_POLL: Final = Retry(first_s=0.02, max_s=0.5)


class ProxyClient(RpcClient):
    """A client for the methods that an institution accepts as relayed calls (docs/reference/rpc.md,
    `institutions.ask`).

    It borrows the connections of `relay`, so it needs no `async with`, and it has no token. If the relaying node
    cannot reach the institution, calls raise Refused `rpc.unreachable`, as with a direct client.
    """

    def __init__(self, relay: RpcClient, institution: bytes, encryption_key: bytes) -> None:
        super().__init__("proxy.invalid")
        self._has_tip_method = False  # A node answers other institutions only with its status.
        self.urls = (f"institution {institution.hex()}",)  # for messages only: `_open` never connects
        self._proxy = relay
        self._has_packed_methods = False
        self.institution = institution
        self._encryption_key = encryption_key
        self._key_read_s = monotonic_s()

    async def wait(
        self, transaction: bytes, timeout_s: float = CALL_TIMEOUT_S, certified: bool = False
    ) -> Committed:
        """Wait until the institution's node has committed, or also certified, a transaction.

        This polls the node's height, because a long poll would occupy one of the few slots for relayed calls.
        """
        height_field = "certified_height" if certified else "height"
        try:
            async with asyncio.timeout(timeout_s):
                committed = await self._proxy.wait(transaction, timeout_s, certified)
                await HEIGHT_POLL.poll(self.status, lambda status: status[height_field] >= committed.height)
        except TimeoutError:
            raise Refused("rpc.timeout", f"{self.urls[0]} lacks transaction {transaction.hex()}") from None
        return committed

    async def release(
        self,
        transaction: bytes,
        operation: int,
        signature: bytes,
        start: int = 0,
        envelope_bytes_max: int | None = None,
        proofs: bool = True,
        only: ReleaseFilter | None = None,
    ) -> Released:
        """Fetch a page like `RpcClient.release`.

        Envelopes above PIECE_BYTES_MAX are only listed; read them with `open_record`.
        """
        limit = PIECE_BYTES_MAX if envelope_bytes_max is None else min(envelope_bytes_max, PIECE_BYTES_MAX)
        return await super().release(transaction, operation, signature, start, limit, proofs, only)

    async def _call[T](
        self,
        method: str,
        params: dict[str, Any],
        result_type: type[T],
        *,
        timeout_s: float | None = None,
        privileged: bool = False,
    ) -> T:
        try:
            return await ask_institution(
                self._proxy, self.institution, await self._current_key(), method, params, result_type
            )
        except Refused as refusal:
            if refusal.code != "institutions.unreached":
                raise
            raise Refused("rpc.unreachable", f"{self.urls[0]} does not answer through this node") from None

    async def _current_key(self) -> bytes:
        """Return the institution's encryption key. It is cached for KEY_CACHED_S seconds, because the institution may
        replace it.
        """
        if monotonic_s() - self._key_read_s > KEY_CACHED_S:
            raw, _ = await self._proxy.state(IDENTITIES.key(self.institution))
            if raw is not None:
                self._encryption_key = IDENTITIES.decode(raw).encryption_key
            self._key_read_s = monotonic_s()
        return self._encryption_key

    def _open(self) -> NoReturn:
        raise Refused("rpc.unknown_method", f"{self.urls[0]} answers only single calls through another node")


@asynccontextmanager
async def open_record(
    custodian: RpcClient,
    transaction_id: bytes,
    record_id: bytes,
    signature: bytes,
    start: int = 0,
    end: int | None = None,
) -> AsyncIterator[ReleasedRecord]:
    """Stream the bytes `start` to `end` of a record's envelope that a committed decision releases.

    A direct client downloads them over HTTP, and a proxy client requests them piece by piece. Raises as
    `streaming.released_record`.
    """
    if not isinstance(custodian, ProxyClient):
        async with streaming.released_record(
            custodian.urls[0],
            transaction_id,
            0,
            record_id,
            signature,
            start,
            end,
            custodian.tls,
            custodian.token,
        ) as release:
            yield release
        return
    params = {
        "transaction": transaction_id.hex(),
        "operation": 0,
        "signature": signature.hex(),
        "record": record_id.hex(),
    }

    async def piece_at(offset: int) -> PieceValue:
        length = PIECE_BYTES_MAX if end is None else min(PIECE_BYTES_MAX, end - offset)
        piece = await custodian.ask(
            "custodian.piece", {**params, "start": offset, "bytes_max": length}, PieceValue
        )
        if len(piece.data) != min(length, piece.size - offset) or not piece.data:
            raise Refused("rpc.remote_error", f"{custodian.urls[0]} sent a piece of the wrong length")
        return piece

    first_piece = await piece_at(start)

    async def pieces() -> AsyncIterator[bytes]:
        yield first_piece.data
        offset = start + len(first_piece.data)
        while offset < (first_piece.size if end is None else min(end, first_piece.size)):
            piece_bytes = (await piece_at(offset)).data
            yield piece_bytes
            offset += len(piece_bytes)

    yield ReleasedRecord(first_piece.sealed_partials, first_piece.size, pieces())
