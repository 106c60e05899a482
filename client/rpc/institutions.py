"""Call another institution's node through a relaying node that cannot read the call (see `sealed_calls`)."""

from __future__ import annotations

from typing import Any, Final, TypeVar

import msgspec

from consilium.client.rpc.client import RpcClient
from consilium.client.rpc.sealed_calls import CALL_BYTES_MAX, open_answer, seal_call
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
    kind: type[_T],
) -> _T:
    """A method of an institution's own node, wherever that is; docs/reference/rpc.md says which there are. The key
    is what the
    ledger has for the institution. Raises Refused `institutions.unreached`, `sealing.*`, `rpc.*`,
    `codec.oversized`, and what it says."""
    number, body = request(method, params)
    call = seal_call(encryption_key, body)
    if len(call.sealed) > CALL_BYTES_MAX:
        raise Refused(
            "codec.oversized",
            f"the {method} request has {len(call.sealed)} bytes; the limit is {CALL_BYTES_MAX}",
        )
    passed = await rpc.ask(ASK, {"institution": institution.hex(), "sealed": call.sealed}, PassedValue)
    said = open_answer(call.reply, encryption_key, passed.sealed)
    where = f"institution {institution.hex()}"
    return result_of(decode_answer(said, where), number, kind, where)
