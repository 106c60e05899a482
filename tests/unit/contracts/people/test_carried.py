"""Carried acts: accepted for the very thing that was signed, by whom it names, in time, and once where once is said."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given, strategies as st

from consilium.contracts.kernel import fields
from consilium.contracts.people import carried
from consilium.contracts.people.carried import CarriedAct
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import MemoryState, Overlay


class Take(codec.Wire, frozen=True):
    thing: codec.Bytes16


CHAINS = [bytes(32), b"\x01" * 32]
MEMBERS = [bytes(16), b"\x01" * 16]
KEYS = [SigningKey(bytes([number]) * 32) for number in range(2)]
OPERATIONS = ["things.take", "things.drop"]
BODIES = [Take(bytes(16)), Take(b"\x01" * 16)]
END = 5


class Signed(msgspec.Struct, frozen=True):
    """What an act was signed for, or what is asked about it."""

    chain: int = 0
    operation: int = 0
    body: int = 0
    key: int = 0


def act(signed: Signed, carrier: bytes | None, not_after: int = END) -> CarriedAct:
    digest = carried.act_digest(
        chain_id=CHAINS[signed.chain],
        operation=OPERATIONS[signed.operation],
        key=KEYS[signed.key].public,
        carrier=carrier,
        not_after=not_after,
        body=BODIES[signed.body],
    )
    return CarriedAct(carrier, not_after, KEYS[signed.key].sign(digest))


def code(
    given_act: CarriedAct,
    asked: Signed,
    state: Overlay,
    *,
    sender: bytes = MEMBERS[0],
    time: int = 0,
    once: bool,
) -> str:
    context = OperationContext(state, 1, time, CHAINS[asked.chain], sender, bytes(32), bytes(32))
    try:
        carried.require(
            given_act,
            OPERATIONS[asked.operation],
            BODIES[asked.body],
            KEYS[asked.key].public,
            context,
            once=once,
        )
    except Refused as refusal:
        return refusal.code
    return "ok"


two = st.integers(0, 1)
signings = st.builds(Signed, two, two, two, two)
tries = st.tuples(
    signings, signings, st.none() | st.sampled_from(MEMBERS), st.sampled_from(MEMBERS), st.booleans()
)


@given(st.lists(tries, max_size=12))
def test_a_relayed_operation_runs_only_as_signed_and_only_once(
    todo: list[tuple[Signed, Signed, bytes | None, bytes, bool]],
) -> None:
    state = Overlay(MemoryState())
    used = set()
    for time, (signed, asked, carrier, sender, once) in enumerate(todo):
        expected = "ok"
        if (asked, carrier) in used:
            expected = "carried.used_already"
        if signed != asked:
            expected = "carried.bad_signature"
        if time >= END:
            expected = "carried.over"
        if carrier not in (None, sender):
            expected = "carried.other_carrier"
        assert code(act(signed, carrier), asked, state, sender=sender, time=time, once=once) == expected
        if expected == "ok" and once:
            used.add((asked, carrier))
    assert len(state.changes()) == len(used)


@pytest.mark.parametrize("part", Signed.__struct_fields__)
def test_the_signature_is_bound_to_the_chain_operation_body_and_key(part: str) -> None:
    changed: Any = {part: 1}
    assert (
        code(act(Signed(), None), Signed(**changed), Overlay(MemoryState()), once=False)
        == "carried.bad_signature"
    )


def test_the_relayer_and_expiry_cannot_be_changed_in_transit() -> None:
    state, own = Overlay(MemoryState()), act(Signed(), MEMBERS[0])
    for changes in ({"carrier": None}, {"not_after": END + 1}, {"signature": bytes(64)}):
        changed = msgspec.structs.replace(own, **changes)
        assert code(changed, Signed(), state, once=False) == "carried.bad_signature"
    assert code(own, Signed(), state, sender=MEMBERS[1], once=False) == "carried.other_carrier"
    assert code(own, Signed(), state, once=False) == "ok"


def test_a_relayed_operation_is_valid_until_its_own_expiry() -> None:
    state, late = Overlay(MemoryState()), act(Signed(), None)
    assert code(late, Signed(), state, time=END - 1, once=False) == "ok"
    assert code(late, Signed(), state, time=END, once=False) == "carried.over"


def test_a_single_use_operation_cannot_be_replayed_by_another_relayer() -> None:
    state, own = Overlay(MemoryState()), act(Signed(), None)
    assert code(own, Signed(), state, once=True) == "ok"
    assert code(own, Signed(), state, sender=MEMBERS[1], time=1, once=True) == "carried.used_already"


def test_the_same_body_signed_by_another_key_is_not_a_replay() -> None:
    state = Overlay(MemoryState())
    for key in range(2):
        assert code(act(Signed(key=key), None), Signed(key=key), state, once=True) == "ok"


@pytest.mark.parametrize("key", [bytes(32), b"\x01" + bytes(31), b"\xff" * 32, b"", bytes(64)])
def test_an_invalid_public_key_verifies_no_signature(key: bytes) -> None:
    context = OperationContext(Overlay(MemoryState()), 1, 0, CHAINS[0], MEMBERS[0], bytes(32), bytes(32))
    for signature in (bytes(64), b"\x01" + bytes(63), b"\xff" * 64):
        with pytest.raises(Refused, match=r"carried\.bad_signature"):
            carried.require(
                CarriedAct(None, END, signature), "things.take", BODIES[0], key, context, once=False
            )


@pytest.mark.parametrize("kind", [CarriedAct, carried.UsedAct])
def test_every_field_has_a_reason_for_being_on_chain(kind: type[codec.Wire]) -> None:
    assert all(fields.reasons_of(kind).values())
