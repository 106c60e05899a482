"""The native overlay gives the same results as `Overlay`, reads the same keys, and raises the same errors."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.state import (
    STATE_KEY_BYTES_MAX,
    STATE_VALUE_BYTES_MAX,
    MemoryState,
    Overlay,
    block_overlay,
)
from tests.support.compiled_path import needs_compiled

pytestmark = needs_compiled

KEYS = st.sampled_from([b"a", b"ab", b"b", b"\xff"])
VALUES = KEYS | st.just(b"")
STEPS = st.lists(
    st.tuples(st.just("put"), KEYS, VALUES)
    | st.tuples(st.sampled_from(["get", "delete", "recall"]), KEYS)
    | st.tuples(st.sampled_from(["keep", "drop"])),
    min_size=10,
    max_size=60,
)


def trace(create, values, steps):
    """Return every result, error, read of the base and evaluation of a memoised function, in order."""
    seen = []

    class Base:
        def get(self, key):
            seen.append(("read", key))
            return values.get(key)

    def follow(state, key):
        seen.append(("evaluated", key))
        pointer = state.get(key)
        if pointer == b"":
            raise Refused("codec.malformed")
        return pointer and state.get(pointer)

    overlay = create(Base())
    for method, *arguments in steps:
        try:
            seen.append(getattr(overlay, method)(*([follow] if method == "recall" else []), *arguments))
        except (Refused, InvariantBroken, TypeError) as error:
            seen.append(type(error))
        seen.append((overlay.growth(), overlay.changes()))
    return seen


@given(st.dictionaries(KEYS, VALUES), STEPS)
def test_native_and_python_overlays_behave_alike_for_any_sequence_of_calls(values, steps):
    assert trace(block_overlay, values, steps) == trace(Overlay, values, steps)


@pytest.mark.parametrize(
    ("step", "result"),
    [
        (("put", bytes(STATE_KEY_BYTES_MAX), bytes(STATE_VALUE_BYTES_MAX)), None),
        (("put", b"", b""), InvariantBroken),
        (("put", bytes(STATE_KEY_BYTES_MAX + 1), b""), InvariantBroken),
        (("put", b"a", bytes(STATE_VALUE_BYTES_MAX + 1)), InvariantBroken),
        (("put", b"a", bytearray(1)), TypeError),
        (("put", b"a", None), TypeError),
        (("put", "a", b""), TypeError),
        (("get", memoryview(b"a")), TypeError),
        (("delete", "a"), TypeError),
        (("recall", [b"a"]), TypeError),
        (("delete", bytes(STATE_KEY_BYTES_MAX + 1)), None),
    ],
    ids=range(11),
)
def test_native_and_python_overlays_handle_limits_and_wrong_types_alike(step, result):
    found = trace(block_overlay, {}, [step])
    assert found == trace(Overlay, {}, [step])
    assert found[-2] is result


@pytest.mark.parametrize("create", [Overlay, block_overlay])
def test_a_contract_can_pass_arguments_by_name(create):
    """If only one version raised TypeError, validators would write different receipts."""
    overlay = create(MemoryState())
    overlay.put(key=b"a", value=b"1")
    assert overlay.get(key=b"a") == b"1"
    assert overlay.recall(question=lambda state: state.get(key=b"a")) == b"1"
    overlay.delete(key=b"a")
    assert overlay.changes() == []


def test_a_block_uses_the_native_overlay():
    assert not isinstance(block_overlay({}), Overlay)
