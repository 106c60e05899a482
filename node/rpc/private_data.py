"""The RPC methods for private data."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from consilium.client.crypto import hybrid
from consilium.client.rpc import private_data_calls as values
from consilium.client.rpc.private_data_calls import Letter, LetterValue
from consilium.client.rpc.values import Hex
from consilium.node.rpc.dispatch import Context, Empty, Method
from consilium.node.services.private_data.peer_messages import LetterRequest


class LeaveParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `letters.leave`."""

    request: values.LetterRequest
    letter: Letter


class HexReplyKey(Hex):
    """An X25519 public key of 32 bytes, or a hybrid public key of 1,216 bytes."""

    __slots__ = ()
    SIZES = (32, hybrid.PUBLIC_KEY_BYTES)


class FetchParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `letters.fetch`."""

    request: values.LetterRequest
    reply_to: HexReplyKey

    def __post_init__(self) -> None:
        if len(self.reply_to) not in HexReplyKey.SIZES:
            raise ValueError(f"reply_to must have 32 or {hybrid.PUBLIC_KEY_BYTES} bytes")


def _request(value: values.LetterRequest) -> LetterRequest:
    return LetterRequest(
        thing=bytes(value.thing),
        digest=bytes(value.digest),
        key=bytes(value.key),
        time_ms=value.time_ms,
        signature=bytes(value.signature),
        asker=None if value.asker is None else bytes(value.asker),
        answer=None if value.answer is None else bytes(value.answer),
    )


async def leave(context: Context, params: LeaveParams) -> Any:
    await context.api.letters.leave(_request(params.request), params.letter)
    return {}


async def fetch(context: Context, params: FetchParams) -> Any:
    fetched_data = await context.api.letters.fetch(_request(params.request), bytes(params.reply_to))
    return LetterValue(fetched_data.sealed, fetched_data.tries_left)


async def check(context: Context, _: Empty) -> Any:
    context.api.check_copies()
    return {}


ROWS: Final = (
    Method("letters.check", "Start a new check that private data has a second copy.", Empty, check),
    Method(
        "letters.leave",
        "Store encrypted private data that a state object references.",
        LeaveParams,
        leave,
        waits=True,
    ),
    Method(
        "letters.fetch",
        "Return private data to a reader that its state object lists.",
        FetchParams,
        fetch,
        waits=True,
    ),
)
"""Rows of `methods.METHODS`."""
