"""An RPC client for a node's portal listener, which returns a patient's data only to authorised callers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from consilium.client.rpc.client import RpcClient
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag
from consilium.ledger.errors import Refused

GUARDED: Final = frozenset({"events.list", "receipt.get", "state.get", "transaction.wait"})
"""The RPC methods that require a signed token on a portal listener."""

_TOKEN: Final = Tag("consilium/portal-token/1")


def token_digest(chain_id: bytes, key: bytes, time_ms: int) -> Digest:
    """Return the digest that a caller signs to create an access token for a node's portal listener."""
    return _TOKEN.digest(codec.encode((chain_id, key, time_ms)))


class PortalClient(RpcClient):
    """A client that sends tokens signed with `key` once a node has demanded one. It sends none at first, because the
    ordinary listener does not accept them.
    """

    def __init__(
        self, urls: Sequence[str], chain_id: bytes, key: SigningKey, clock_ms: Callable[[], int]
    ) -> None:
        super().__init__(urls)
        self._chain_id = chain_id
        self._key = key
        self._clock_ms = clock_ms
        self._sends_token = False

    async def _call[T](self, method: str, params: dict[str, Any], result_type: type[T], **options: Any) -> T:
        call = super()._call
        return await self._call_authorised(
            method, lambda token: call(method, params | token, result_type, **options)
        )

    async def _batch[T](self, method: str, params: Sequence[dict[str, Any]], result_type: type[T]) -> list[T]:
        batch = super()._batch
        return await self._call_authorised(
            method, lambda token: batch(method, [call_params | token for call_params in params], result_type)
        )

    async def _call_authorised[T](self, method: str, call: Callable[[dict[str, Any]], Awaitable[T]]) -> T:
        if method not in GUARDED:
            return await call({})
        # The listener of an earlier release accepts no token with a wait.
        if not self._sends_token or method == "transaction.wait":
            try:
                return await call({})
            except Refused as refusal:
                if refusal.code != "portal.unauthorised":
                    raise
                self._sends_token = True
        public_key, time_ms = self._key.public, self._clock_ms()
        signature = self._key.sign(token_digest(self._chain_id, public_key, time_ms))
        return await call({"token": f"{public_key.hex()}.{time_ms}.{signature.hex()}"})
