"""Facts against a plain set: used up once, also within one transaction, and not at all by a refused one."""

from __future__ import annotations

from hypothesis import given, strategies as st

from consilium.contracts.kernel import facts
from consilium.contracts.kernel.facts import FactKind
from consilium.contracts.kernel.operation import Refusal
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import MemoryState, Overlay

NO = Refusal(
    "transaction.no_operations", "The transaction has no operations.", "Put at least one operation into it."
)
KINDS = [FactKind("test.kept"), FactKind("test.filled")]
WHO = [bytes([number]) * 16 for number in range(2)]

steps = st.tuples(
    st.booleans(), st.sampled_from(KINDS), st.sampled_from(WHO), st.sampled_from(WHO), st.integers(0, 8)
)
transactions = st.lists(
    st.tuples(st.lists(steps, min_size=1, max_size=4), st.sampled_from(WHO), st.integers(0, 3)), max_size=12
)


@given(transactions)
def test_attestations_are_single_use_and_rejected_transactions_leave_them_unchanged(
    todo: list[tuple[list[tuple[bool, FactKind, bytes, bytes, int]], bytes, int]],
) -> None:
    state = Overlay(MemoryState())
    standing: dict[tuple[str, bytes, bytes], int] = {}
    time = 0
    for operations, sender, passed in todo:
        time += passed
        context = OperationContext(state, 1, time, bytes(32), sender, bytes(32), bytes(32))
        tried = {key: end for key, end in standing.items() if end > time}
        expected = True
        for is_made, kind, maker, subject, end in operations:
            key = (kind.name, sender if is_made else maker, subject)
            expected = (tried.get(key, 0) > time) != is_made
            if not expected:
                break
            if is_made:
                tried[key] = end
            else:
                del tried[key]
        try:
            for is_made, kind, maker, subject, end in operations:
                if is_made:
                    kind.make(context, subject, end, NO)
                else:
                    kind.use_up(context, maker, subject, NO)
        except Refused:
            assert not expected
            state.drop()
        else:
            assert expected
            state.keep()
            standing = tried
        for kind in KINDS:
            for maker in WHO:
                for subject in WHO:
                    stands = standing.get((kind.name, maker, subject), 0) > time
                    assert kind.stands(state, time, maker, subject) == stands
    assert len(state.changes()) <= len(KINDS) * len(WHO) ** 2


def test_an_expired_single_use_attestation_can_be_replaced() -> None:
    state = Overlay(MemoryState())
    for time in range(0, 50, 5):
        context = OperationContext(state, 1, time, bytes(32), WHO[0], bytes(32), bytes(32))
        KINDS[0].make(context, WHO[1], time + 5, NO)
        assert len(state.changes()) == 1
    assert facts.FACTS.get(state, KINDS[0].code, WHO[0], WHO[1]) == facts.Fact(50)
