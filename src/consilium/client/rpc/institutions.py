"""Call another institution's node through a relaying node that cannot read the call (see `hybrid_calls`)."""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

import msgspec

from consilium.client.crypto import boxes
from consilium.client.rpc import hybrid_calls
from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.encrypted_calls import CALL_BYTES_MAX, open_answer, seal_call
from consilium.client.rpc.transport import decode_answer, request, result_of
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

ASK: Final = "institutions.ask"
CLASSICAL_CACHED_S: Final = 60.0
"""How long a caller remembers that an institution has no hybrid key."""

Send = Callable[[bytes], Awaitable[bytes]]
"""Delivers an encrypted request to one institution, and returns the encrypted response."""

_log = logging.getLogger("consilium.calls")  # Unlike structlog, this writes to standard error in a command.


class PassedValue(msgspec.Struct, frozen=True):
    """The result of `institutions.ask`: the institution's response, encrypted to the caller."""

    sealed: bytes


class InstitutionCaller:
    """Encrypts calls to institutions, and remembers the hybrid key that belongs to each key on the ledger."""

    def __init__(self) -> None:
        self._keys: dict[bytes, tuple[bytes | None, float]] = {}
        """Each hybrid key, or None for an older node, with the time at which the entry expires."""

    async def exchange(self, send: Send, source: str, encryption_key: bytes, body: bytes) -> bytes:
        """Send a request and return the authenticated response. `source` names the institution in messages."""
        hybrid_key, until_s = self._keys.get(encryption_key, (None, -math.inf))
        if monotonic_s() >= until_s:
            hybrid_key = await _fetch_key(send, source, encryption_key)
            self._keys[encryption_key] = (
                hybrid_key,
                math.inf if hybrid_key else monotonic_s() + CLASSICAL_CACHED_S,
            )
        try:
            if hybrid_key is None:
                return await _exchange_classical(send, encryption_key, body)
            encrypted_call, reply_key = hybrid_calls.seal_call(hybrid_key, body)
            return boxes.unlock(reply_key, await send(encrypted_call))
        except Refused:
            self._keys.pop(encryption_key, None)  # The institution may have returned to an older version.
            raise


_callers: Final[WeakKeyDictionary[RpcClient, InstitutionCaller]] = WeakKeyDictionary()


async def ask_institution[T](
    rpc: RpcClient,
    institution: bytes,
    encryption_key: bytes,
    method: str,
    params: dict[str, Any],
    result_type: type[T],
) -> T:
    """Call a method on an institution's node through any node. docs/reference/rpc.md lists the available methods.

    `encryption_key` is the institution's key from the ledger.

    Raises:
        Refused: `institutions.unreached`, `sealing.*`, `rpc.*`, `codec.oversized`, and the method's own errors.
    """
    request_id, body = request(method, params)
    caller, source = _callers.setdefault(rpc, InstitutionCaller()), f"institution {institution.hex()}"
    plaintext = await caller.exchange(partial(_send, rpc, institution, method), source, encryption_key, body)
    return result_of(decode_answer(plaintext, source), request_id, result_type, source)


async def hybrid_key_of(rpc: RpcClient, institution: bytes, encryption_key: bytes) -> bytes | None:
    """Return an institution's hybrid key, or None if its node is too old. Raises like `ask_institution`."""
    return await _fetch_key(
        partial(_send, rpc, institution, "key"), f"institution {institution.hex()}", encryption_key
    )


async def _send(rpc: RpcClient, institution: bytes, method: str, encrypted_call: bytes) -> bytes:
    if len(encrypted_call) > CALL_BYTES_MAX:
        raise Refused(
            "codec.oversized",
            f"the {method} request has {len(encrypted_call)} bytes; the limit is {CALL_BYTES_MAX}",
        )
    return (
        await rpc.ask(ASK, {"institution": institution.hex(), "sealed": encrypted_call}, PassedValue)
    ).sealed


async def _exchange_classical(send: Send, encryption_key: bytes, body: bytes) -> bytes:
    call = seal_call(encryption_key, body)
    return open_answer(call.reply, encryption_key, await send(call.sealed))


async def _fetch_key(send: Send, source: str, encryption_key: bytes) -> bytes | None:
    """Return an institution's hybrid key, or None if its authenticated response says that it has none."""
    # This stays outside the `try`, because a relay could otherwise force a downgrade with an error of its own.
    response = decode_answer(
        await _exchange_classical(send, encryption_key, hybrid_calls.KEY_REQUEST), source
    )
    try:
        return result_of(response, hybrid_calls.KEY_REQUEST_ID, hybrid_calls.KeyValue, source).key
    except Refused as refusal:
        if refusal.code != "rpc.unknown_method":
            raise
    _log.warning("The node of %s runs an older version, so only X25519 protects the calls to it.", source)
    return None
