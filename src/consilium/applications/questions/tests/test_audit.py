"""What exact answers give away together is withheld, and what they do not is answered."""

from __future__ import annotations

from itertools import product
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st

from consilium.applications.questions.model.design import Design, Filter, design_of
from consilium.applications.questions.model.disclosure_audit import Audit, Withheld, atoms_of

COLUMNS: dict[str, Any] = {
    "sex": {"values": ["f", "m"]},
    "age": {"from": 0, "to": 120},
    "site": {},
    "ill": {"several": True},
}
Person = tuple[str, int, str, list[str]]


def holds(one: Filter, person: Person) -> bool:
    value = person[one.column]
    if isinstance(value, int):
        return (one.low is None or one.low <= value) and (one.high is None or value < one.high)
    return bool(set(one.words) & set([value] if isinstance(value, str) else value))


def audited(
    people: list[Person], questions: list[dict[str, Any]], smallest: int = 11
) -> list[int | Withheld]:
    """The counts that leave, in their order, and why others do not."""
    asked = design_of({"columns": COLUMNS, "questions": questions})
    return _audited(people, asked, smallest)


def _audited(people: list[Person], asked: Design, smallest: int) -> list[int | Withheld]:
    cells, occupied = asked.cells, dict[int, int]()
    for person in people:
        atom = sum(1 << at for at, cell in enumerate(cells) if all(holds(one, person) for one in cell))
        occupied[atom] = occupied.get(atom, 0) + 1
    audit = Audit(atoms_of(cells, asked.columns, occupied), smallest)
    return [withheld or audit.count(at) for at in range(len(cells)) for withheld in [audit.admit(at)]]


def people(**counts: int) -> list[Person]:
    """`f40north=12`: so many women of 40, seen in the north."""
    return [
        (name[0], int(name[1:3]), name[3:], ["asthma"])
        for name, count in counts.items()
        for _ in range(count)
    ]


def test_small_counts_are_withheld_but_zero_is_reported() -> None:
    there = people(f40north=11, m40north=10)
    asked = [{"count": {"sex": "f"}}, {"count": {"sex": "m"}}, {"count": {"age": {"from": 90}}}]
    assert audited(there, asked) == [11, Withheld(10), 0]


ALL, WOMEN, OLD = {"count": {}}, {"count": {"sex": "f"}}, {"count": {"age": {"from": 60}}}
OLD_WOMEN = {"count": {"sex": "f", "age": {"from": 60}}}


@pytest.mark.parametrize(
    ("there", "questions", "withheld"),
    [
        (people(f40x=30, m40x=1), [ALL, WOMEN], Withheld(1, (0,))),
        (
            people(f40x=4, f41x=30),
            [{"count": {"age": {"from": 40}}}, {"count": {"age": {"from": 41}}}],
            Withheld(4, (0,)),
        ),
        # Three sites, and all of them together: the fourth follows.
        (
            people(f40a=20, f40b=20, f40c=20, f40d=3),
            [ALL, *({"count": {"site": one}} for one in "abc")],
            Withheld(3, (0, 1, 2)),
        ),
        (people(f40x=20, f60x=20, m60x=20, m40x=2), [ALL, WOMEN, OLD, OLD_WOMEN], Withheld(2, (0, 1, 2))),
    ],
)
def test_a_count_that_reveals_a_small_group_with_other_counts_is_withheld(
    there: list[Person], questions: list[dict[str, Any]], withheld: Withheld
) -> None:
    *others, last = audited(there, questions)
    assert last == withheld
    assert all(isinstance(one, int) for one in others)


def test_two_counts_are_answered_if_their_small_difference_is_not_a_known_subgroup() -> None:
    """All who are ill are women here, but who asks does not know that."""
    there = people(f40x=12, f41x=3)
    assert audited(there, [WOMEN, {"count": {"ill": "asthma", "age": 40}}]) == [15, 12]


VALUES = (["f", "m"], [20, 40], ["a", "b"], [[], ["x"], ["y"], ["x", "y"]])
CONDITIONS = st.fixed_dictionaries(
    {},
    optional={
        "sex": st.sampled_from(["f", "m"]),
        "age": st.sampled_from([{"from": 40}, {"below": 40}]),
        "site": st.sampled_from(["a", "b"]),
        "ill": st.sampled_from(["x", "y"]),
    },
)


@settings(max_examples=60, deadline=None)
@given(
    st.lists(st.integers(0, 6), min_size=32, max_size=32),
    st.lists(CONDITIONS, min_size=1, max_size=5),
)
def test_no_sum_or_difference_of_answers_reveals_a_small_group(
    sizes: list[int], asked: list[dict[str, Any]]
) -> None:
    """Against a twin that tries every way to add and subtract what was answered."""
    kinds = [(sex, age, site, ill) for sex, age, site, ill in product(*VALUES)]
    there = [kind for kind, size in zip(kinds, sizes, strict=True) for _ in range(size)]
    if not there:
        return
    known = design_of({"columns": COLUMNS, "questions": [{"count": one} for one in asked]})
    answered = [
        cell for cell, one in zip(known.cells, _audited(there, known, 5), strict=True) if isinstance(one, int)
    ]
    rows = [[all(holds(one, kind) for one in cell) for kind in kinds] for cell in answered]
    for signs in product((-1, 0, 1), repeat=len(rows)):
        told = [
            sum(sign * row[at] for sign, row in zip(signs, rows, strict=True)) for at in range(len(kinds))
        ]
        if any(told) and min(told) >= 0:
            assert not 0 < sum(size for size, one in zip(sizes, told, strict=True) if one) < 5
