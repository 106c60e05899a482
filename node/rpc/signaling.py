"""The RPC methods for WebRTC signaling channels."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from consilium.client.rpc import signaling_calls as values
from consilium.client.rpc.signaling_calls import RoomCall
from consilium.client.rpc.values import Hex64
from consilium.node.rpc.dispatch import Context, Method
from consilium.node.services.signaling.api import SignalingRequest


class SayParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `rooms.say`."""

    call: RoomCall
    text: values.Text


class HearParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `rooms.hear`."""

    call: RoomCall
    after_ms: values.Time


class RelaysParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of `rooms.relays`."""

    call: RoomCall


def _request_of(context: Context, call: RoomCall) -> SignalingRequest:
    signature, passed_on = bytes(call.signature), context.caller.passed_on
    return SignalingRequest(bytes(call.thing), bytes(call.key), call.time_ms, signature, passed_on)


async def say(context: Context, params: SayParams) -> Any:
    return values.SayValue(await context.api.rooms.say(_request_of(context, params.call), params.text))


async def hear(context: Context, params: HearParams) -> Any:
    poll_result = await context.api.rooms.hear(_request_of(context, params.call), params.after_ms)
    texts = [
        values.SaidValue(message.time_ms, message.text, Hex64(message.signature))
        for message in poll_result.texts
    ]
    return values.HeardValue(texts, poll_result.again_ms)


async def relays(context: Context, params: RelaysParams) -> Any:
    turn_relays = await context.api.rooms.relays(_request_of(context, params.call))
    return values.RelaysValue(
        list(turn_relays.urls),
        turn_relays.username,
        turn_relays.credential,
        turn_relays.until_ms,
        turn_relays.only,
    )


ROWS: Final = (
    Method(values.SAY, "Send a signaling message to the other participant.", SayParams, say),
    Method(
        values.HEAR, "Long-poll for the other participant's signaling messages.", HearParams, hear, waits=True
    ),
    Method(
        values.RELAYS, "Return TURN servers and credentials for a signaling channel.", RelaysParams, relays
    ),
)
"""Rows of `methods.METHODS`."""
