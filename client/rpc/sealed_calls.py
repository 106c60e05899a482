"""A call to an institution's node that another node passes on, and learns nothing of.

The call is sealed to the institution's encryption key, which the ledger names, together with a key for the answer that
is used once. The answer comes in a box from the one to the other: nobody on the way can read, change or make up either.
Whoever sends the same call again gets the same answer, which they cannot read.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.client.crypto import boxes
from consilium.client.crypto.boxes import BoxKey
from consilium.ledger.errors import Refused

CALL_BYTES_MAX: Final = 16 * 1024
"""Of a sealed call: a share, a signature and a few names fit."""
ANSWER_BYTES_MAX: Final = 7 * 1024 * 1024
"""Of a sealed answer: a page of 4 MiB of envelopes in base64, with what surrounds it."""
REPLY_KEY_BYTES: Final = 32
SEAL_BYTES: Final = boxes.CIPHER_NONCE_BYTES + boxes.CIPHER_OVERHEAD_BYTES
"""By which an answer grows."""


class SealedCall(NamedTuple):
    """What goes out, and the key that opens the answer."""

    sealed: bytes
    reply: BoxKey


def seal_call(institution: bytes, call: bytes) -> SealedCall:
    """Seal a JSON-RPC request to an institution's encryption key. Raises Refused `sealing.bad_recipient`."""
    reply = boxes.new_box_key()
    return SealedCall(boxes.seal_to(institution, reply.public + call), reply)


def open_call(own: BoxKey, sealed: bytes) -> tuple[bytes, bytes]:
    """The key for the answer, and the request. Raises Refused `sealing.wrong_key`."""
    opened = boxes.open_sealed(own, sealed)
    if len(opened) < REPLY_KEY_BYTES:
        raise Refused("sealing.wrong_key", "it names no key for the answer")
    return opened[:REPLY_KEY_BYTES], opened[REPLY_KEY_BYTES:]


def seal_answer(own: BoxKey, reply: bytes, answer: bytes) -> bytes:
    """Seal the JSON-RPC response. Raises Refused `sealing.bad_recipient`."""
    return boxes.seal_between(own, reply, answer)


def open_answer(reply: BoxKey, institution: bytes, sealed: bytes) -> bytes:
    """The response, which the institution made. Raises Refused `sealing.wrong_key`."""
    return boxes.open_between(reply, institution, sealed)
