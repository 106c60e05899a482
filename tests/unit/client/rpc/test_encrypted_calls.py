"""What is said to an institution by way of another stays between the two."""

from __future__ import annotations

import pytest

from consilium.client.crypto.boxes import BOX_OVERHEAD_BYTES, new_box_key, seal_to
from consilium.client.rpc.encrypted_calls import (
    CALL_BYTES_MAX,
    SEAL_BYTES,
    open_answer,
    open_call,
    seal_answer,
    seal_call,
)
from consilium.ledger.errors import Refused

NORTH, SOUTH = new_box_key(), new_box_key()


def test_an_encrypted_call_and_its_response_round_trip() -> None:
    call = seal_call(NORTH.public, b"a question")
    reply, said = open_call(NORTH, call.sealed)
    assert (reply, said) == (call.reply.public, b"a question")
    answer = seal_answer(NORTH, reply, b"an answer")
    assert open_answer(call.reply, NORTH.public, answer) == b"an answer"
    assert len(answer) == len(b"an answer") + SEAL_BYTES
    assert seal_answer(NORTH, reply, b"an answer") != answer


def test_a_third_party_cannot_decrypt_or_forge_a_call_or_response() -> None:
    call = seal_call(NORTH.public, b"a question")
    answer = seal_answer(NORTH, call.reply.public, b"an answer")
    forged = seal_answer(SOUTH, call.reply.public, b"an answer")
    changed = answer[:-1] + bytes([answer[-1] ^ 1])
    another = seal_answer(NORTH, seal_call(NORTH.public, b"a question").reply.public, b"an answer")
    for sealed in (forged, changed, another, call.sealed, answer[:20], b""):
        with pytest.raises(Refused, match=r"sealing\.wrong_key"):
            open_answer(call.reply, NORTH.public, sealed)
    for sealed in (call.sealed[:-1], b"", bytes(CALL_BYTES_MAX), seal_to(NORTH.public, bytes(31))):
        with pytest.raises(Refused, match=r"sealing\.wrong_key"):
            open_call(NORTH, sealed)
    with pytest.raises(Refused, match=r"sealing\.wrong_key"):
        open_call(SOUTH, call.sealed)
    with pytest.raises(Refused, match=r"sealing\.bad_recipient"):
        seal_answer(NORTH, bytes(32), b"an answer")
    assert len(seal_to(NORTH.public, b"")) == BOX_OVERHEAD_BYTES
