"""Lists of what still stands, against a plain dictionary: bounded, in order, and never full of what is over."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from consilium.contracts.kernel import expiring, fields
from consilium.contracts.kernel.expiring import ExpiringList
from consilium.contracts.kernel.operation import ID_BYTES, Refusal
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import MemoryState, Overlay

FULL = Refusal(
    "transaction.no_operations", "The transaction has no operations.", "Put at least one operation into it."
)
COUNT_MAX = 3
PLACES = ExpiringList("test", "places", (ID_BYTES,), COUNT_MAX, FULL)
IDS = [bytes([number]) * ID_BYTES for number in range(5)]

steps = st.lists(
    st.tuples(
        st.sampled_from(("add", "remove")),
        st.sampled_from(IDS),
        st.integers(0, 30),
        st.integers(0, 2),
        st.sampled_from(IDS[:2]),
    ),
    max_size=30,
)


@given(steps)
def test_an_expiring_list_matches_a_dictionary_model(todo: list[tuple[str, bytes, int, int, bytes]]) -> None:
    state = Overlay(MemoryState())
    twin: dict[bytes, dict[bytes, int]] = {owner: {} for owner in IDS[:2]}
    time = 0
    for act, identifier, end, passed, owner in todo:
        time += passed
        context = OperationContext(state, 1, time, bytes(32), bytes(16), bytes(32), bytes(32))
        others = {one: until for one, until in twin[owner].items() if until > time and one != identifier}
        if act == "remove":
            PLACES.remove(context, identifier, owner)
            twin[owner] = others
        elif len(others) < COUNT_MAX:
            PLACES.add(context, identifier, end, owner)
            twin[owner] = {**others, identifier: end}
        else:
            with pytest.raises(Refused) as refused:
                PLACES.add(context, identifier, end, owner)
            assert refused.value.code == FULL.code
        for who, listed in twin.items():
            assert PLACES.current(state, time, who) == [one for one, until in listed.items() if until > time]
            kept = PLACES.slot.get(state, who)
            assert (kept is None) == (not listed)
            assert kept is None or len(kept.entries) <= COUNT_MAX


def test_a_full_list_accepts_a_new_entry_after_one_expires() -> None:
    context = OperationContext(Overlay(MemoryState()), 1, 0, bytes(32), bytes(16), bytes(32), bytes(32))
    for number, identifier in enumerate(IDS[:COUNT_MAX]):
        PLACES.add(context, identifier, 10 + number, IDS[0])
    with pytest.raises(Refused, match=r"the limit is 3"):
        PLACES.add(context, IDS[COUNT_MAX], 20, IDS[0])
    PLACES.add(context, IDS[0], 11, IDS[0])
    context.time_ms = 11
    PLACES.add(context, IDS[COUNT_MAX], 20, IDS[0])
    assert PLACES.current(context.state, 11, IDS[0]) == [IDS[2], IDS[COUNT_MAX]]


@pytest.mark.parametrize("count", [0, expiring.ENTRIES_MAX + 1])
def test_an_invalid_list_capacity_is_rejected(count: int) -> None:
    with pytest.raises(ValueError, match="a list's capacity must be 1 to 256 entries"):
        ExpiringList("test", "other places", (), count, FULL)


def test_the_longest_list_fits_its_state_slot() -> None:
    longest = ExpiringList("test", "many places", (), expiring.ENTRIES_MAX, FULL)
    context = OperationContext(Overlay(MemoryState()), 1, 0, bytes(32), bytes(16), bytes(32), bytes(32))
    for number in range(expiring.ENTRIES_MAX):
        longest.add(context, number.to_bytes(ID_BYTES, "big"), 2**63 - 1)
    assert len(longest.current(context.state, 0)) == expiring.ENTRIES_MAX


@pytest.mark.parametrize("kind", [expiring.Expiring, expiring.ExpiringIds])
def test_every_field_has_a_reason_for_being_on_chain(kind: type[codec.Wire]) -> None:
    assert all(fields.reasons_of(kind).values())
