"""The peer messages that forward a client's encrypted call to another institution."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.client.rpc.encrypted_calls import ANSWER_BYTES_MAX, CALL_BYTES_MAX
from consilium.ledger import codec
from consilium.node.peers.messages import Kind
from consilium.node.peers.requests import PeerRequest, RequestFormat


class CallAsk(PeerRequest, frozen=True):
    """A client's call, encrypted for an institution's node. With `far`, another node may forward it."""

    institution: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=CALL_BYTES_MAX)]
    far: bool = False


class CallAnswer(codec.Wire, frozen=True):
    """The institution's response, encrypted for the client, or None if there is none."""

    nonce: codec.Bytes16
    sealed: Annotated[bytes, msgspec.Meta(max_length=ANSWER_BYTES_MAX)] | None


LIMITS: Final[dict[int, int]] = {
    Kind.CALL_ASK: CALL_BYTES_MAX + 64,
    Kind.CALL_ANSWER: ANSWER_BYTES_MAX + 64,
}
"""The size limit in bytes of each message kind."""
CALL_FORMAT: Final = RequestFormat(CallAsk, Kind.CALL_ASK, CallAnswer, Kind.CALL_ANSWER, LIMITS)
