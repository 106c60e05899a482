"""Call another institution's node through a relaying node that cannot read the call (see `encrypted_calls`)."""

from __future__ import annotations

from typing import Any, Final, TypeVar

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.encrypted_calls import CALL_BYTES_MAX, open_answer, seal_call
from consilium.client.rpc.transport import decode_answer, request, result_of
from consilium.ledger.errors import Refused

_T = TypeVar("_T")

ASK: Final = "institutions.ask"


class PassedValue(msgspec.Struct, frozen=True):
    """The result of `institutions.ask`: the institution's response, encrypted to the caller."""

    sealed: bytes


async def ask_institution(
    rpc: RpcClient,
    institution: bytes,
    encryption_key: bytes,
    method: str,
    params: dict[str, Any],
    result_type: type[_T],
) -> _T:
    """Call a method on an institution's node through any node. docs/reference/rpc.md lists the available methods.

    `encryption_key` is the institution's key from the ledger.

    Raises:
        Refused: `institutions.unreached`, `sealing.*`, `rpc.*`, `codec.oversized`, and the method's own errors.
    """
    request_id, body = request(method, params)
    call = seal_call(encryption_key, body)
    if len(call.sealed) > CALL_BYTES_MAX:
        raise Refused(
            "codec.oversized",
            f"the {method} request has {len(call.sealed)} bytes; the limit is {CALL_BYTES_MAX}",
        )
    relay_response = await rpc.ask(
        ASK, {"institution": institution.hex(), "sealed": call.sealed}, PassedValue
    )
    plaintext = open_answer(call.reply, encryption_key, relay_response.sealed)
    source = f"institution {institution.hex()}"
    return result_of(decode_answer(plaintext, source), request_id, result_type, source)
