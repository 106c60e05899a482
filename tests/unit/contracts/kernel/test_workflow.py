"""A table of moves, against every single moment that it names; and what a refusal says."""

from __future__ import annotations

import itertools
from typing import Literal

import msgspec
import pytest
from hypothesis import given, strategies as st

from consilium.contracts.kernel.operation import Refusal
from consilium.contracts.kernel.workflow import ANYBODY, Move, Workflow
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import MemoryState, Overlay

NO = Refusal(
    "transaction.no_operations", "The transaction has no operations.", "Put at least one operation into it."
)
STATES = ("drawn", "hung", "sold")
TIMES = range(8)
WHO = (bytes(16), b"\x01" * 16, b"\x02" * 16)


class Picture(codec.Wire, frozen=True):
    state: Literal["drawn", "hung", "sold"]
    painter: bytes | None
    dealer: bytes | None
    opens: int | None
    closes: int | None


def asking(sender: bytes, time_ms: int) -> OperationContext:
    return OperationContext(Overlay(MemoryState()), 1, time_ms, bytes(32), sender, bytes(32), bytes(32))


moves = st.builds(
    Move,
    before=st.sampled_from(STATES),
    after=st.sampled_from(STATES),
    by=st.sampled_from((ANYBODY, "painter", "dealer")),
    since=st.sampled_from((None, "opens", "closes")),
    until=st.sampled_from((None, "opens", "closes")),
)
somebody = st.one_of(st.none(), st.sampled_from(WHO))
sometime = st.one_of(st.none(), st.sampled_from(TIMES))
pictures = st.builds(Picture, st.sampled_from(STATES), somebody, somebody, sometime, sometime)


def moments(table: list[Move], picture: Picture) -> set[tuple[str, bytes, int]]:
    """To which state, by whom and when: each one by itself."""
    found = set()
    for move in table:
        if move.before != picture.state:
            continue
        first = getattr(picture, move.since) if move.since else None
        end = getattr(picture, move.until) if move.until else None
        parties = WHO if move.by is None else [getattr(picture, move.by)]
        for time in range(first or 0, TIMES.stop if end is None else end):
            found |= {(move.after, who, time) for who in parties}
    return found


@given(st.lists(moves, max_size=6), pictures)
def test_only_the_declared_transitions_are_allowed(table: list[Move], picture: Picture) -> None:
    flow = Workflow(Picture, NO, tuple(table))
    allowed = moments(table, picture)
    for after, who, time in itertools.product(STATES, WHO, TIMES):
        if (after, who, time) in allowed:
            moved = flow.move(picture, after, asking(who, time))
            assert moved == msgspec.structs.replace(picture, state=after)
        else:
            with pytest.raises(Refused, match=f"it is {picture.state}"):
                flow.move(picture, after, asking(who, time))


FLOW = Workflow(
    Picture,
    NO,
    (
        Move("drawn", "hung", "painter", until="closes"),
        Move("drawn", "sold", ANYBODY, since="opens"),
        Move("hung", "sold", "dealer"),
    ),
)


@pytest.mark.parametrize(
    ("state", "time", "words"),
    [
        ("drawn", 1, "it is drawn, and can become hung by its painter until 4 ms"),
        ("drawn", 3, "it is drawn, and can become hung by its painter until 4 ms; sold"),
        ("hung", 1, "it is hung, and can become sold by its dealer"),
        ("sold", 1, "it is sold, and can become nothing else now"),
    ],
)
def test_the_error_names_the_current_state_and_the_possible_transitions(
    state: Literal["drawn"], time: int, words: str
) -> None:
    picture = Picture(state, WHO[0], WHO[1], 2, 4)
    with pytest.raises(Refused) as refused:
        FLOW.move(picture, "drawn", asking(WHO[2], time))
    assert refused.value.detail == words


def test_a_workflow_that_names_unknown_fields_is_rejected() -> None:
    with pytest.raises(ValueError, match="Picture has no closing, owner"):
        Workflow(Picture, NO, (Move("drawn", "hung", "owner", until="closing"),))
