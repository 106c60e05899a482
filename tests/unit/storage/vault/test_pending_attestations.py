"""What is still to be attested: noted once however often, struck once, and counted without reading it."""

from __future__ import annotations

from hypothesis import given, strategies as st

from consilium.storage import schema
from consilium.storage.kv import MemoryKV
from consilium.storage.vault.pending_attestations import PendingErasures

ERASURES = st.integers(0, 5).map(lambda number: number.to_bytes(16, "big"))
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("add"), ERASURES),
        st.tuples(st.just("strike"), st.lists(ERASURES, max_size=4)),
        st.just(("open", b"")),
    ),
    max_size=30,
)


@given(STEPS)
def test_pending_erasures_behave_like_a_set(steps: list[tuple[str, object]]) -> None:
    store = MemoryKV()
    store.write([(schema.ENVELOPE + bytes(32), b"beside it")], sync=True)
    owed, twin = PendingErasures(store), set[bytes]()
    for what, which in steps:
        if isinstance(which, list):
            owed.remove(which)
            twin.difference_update(which)
        elif what == "add" and isinstance(which, bytes):
            owed.add(which)
            twin.add(which)
        else:
            owed = PendingErasures(store)
        assert owed.pending_ids() == sorted(twin)
        assert owed.waiting == len(twin)


def test_a_pending_erasure_survives_a_crash() -> None:
    store = MemoryKV()
    PendingErasures(store).add(bytes(16))
    assert PendingErasures(store.crash()).waiting == 1
