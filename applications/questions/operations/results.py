"""What institutions answer, as it stands on the ledger, and what their answers say together.

An answer has the counts of all cells in order, and for each question the sum where it asks for a mean. What is withheld
is null, with its reason beside. Of answers with noise the *margin* is told: nineteen of twenty times the true number is
no further away.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from math import hypot
from typing import Final

import msgspec

from consilium.applications.questions.contract import CONTENT_BYTES_MAX
from consilium.applications.questions.errors import SINGLES_OUT
from consilium.applications.questions.model.design import Design, Filter, Group, Question
from consilium.applications.questions.model.privacy_budget import SURE, Spread, scales
from consilium.applications.questions.operations.counting_process import Counted, middle

OTHER_REASON: Final = "withheld"


class Content(msgspec.Struct, frozen=True):
    """What an institution opens. `why` has for each reason the places of the counts that are withheld for it."""

    counts: list[int | None]
    sums: list[int | None]
    why: dict[str, list[int]] = {}

    def reason(self, place: int) -> str:
        """Why a count is withheld."""
        return next((why for why, places in self.why.items() if place in places), OTHER_REASON)


@dataclass(frozen=True, slots=True)
class Part:
    """What the institution of one table said: nothing where it did not, or something that is no answer."""

    table: bytes
    owner: bytes
    design: Design
    content: Content | None


@dataclass(frozen=True, slots=True)
class Bar:
    """One count of all institutions together. `of` so many it is, and `withheld` has the reasons of the others."""

    label: str
    count: int
    margin: float
    of: int
    withheld: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Told:
    """What a question was answered. `mean` is None where nobody was counted, or it asks for none."""

    label: str
    bars: tuple[Bar, ...]
    mean: float | None = None
    mean_margin: float = 0.0


def written(counted: Counted) -> bytes:
    """An answer as it goes to the ledger. Raises Refused `questions.singles_out` where it has no room there."""
    why: dict[str, list[int]] = {}
    for place, cell in enumerate(counted.cells):
        if cell.count is None:
            why.setdefault(cell.told, []).append(place)
    content = msgspec.json.encode(Content([one.count for one in counted.cells], list(counted.sums), why))
    if len(content) > CONTENT_BYTES_MAX:
        raise SINGLES_OUT(
            f"{sum(map(len, why.values()))} counts would have to be withheld: ask for less at once"
        )
    return content


def read(content: bytes, design: Design) -> Content | None:
    """What an institution opened may be anything: None where it does not answer these questions."""
    try:
        found = msgspec.json.decode(content, type=Content)
    except msgspec.DecodeError:
        return None
    fits = len(found.counts) == len(design.cells) and len(found.sums) == len(design.questions)
    return found if fits else None


def together(parts: Sequence[Part], cost: int) -> list[Told]:
    """What all say, question by question. `cost` is what each spent on noise, 0 where answers are exact."""
    if not parts:
        return []
    # Counts are added up place by place, so those of a table with other bars are left out.
    counted = groups(parts[0].design)
    heard = [(one, one.content) for one in parts if one.content is not None and groups(one.design) == counted]
    design, found, place = parts[0].design, [], 0
    spreads = scales(design, cost) if cost else [Spread(0.0)] * len(design.questions)
    for number, (question, spread) in enumerate(zip(design.questions, spreads, strict=True)):
        bars = []
        for at, cell in enumerate(question.cells, place):
            counts = [count for _, said in heard if (count := said.counts[at]) is not None]
            withheld = tuple(said.reason(at) for _, said in heard if said.counts[at] is None)
            # Noise is whole, so a margin of 4.9 would be one of 4.
            margin = max(1, round(SURE * spread.count * len(counts) ** 0.5)) if cost and counts else 0
            bars.append(Bar(label(design, cell), sum(counts), margin, len(counts), withheld))
        mean, margin = _mean(question, number, place, [(one, said, cost) for one, said in heard])
        found.append(Told(describe(design, question), tuple(bars), mean, margin))
        place += len(question.cells)
    return found


def describe(design: Design, question: Question) -> str:
    """A question in words."""
    what = {"count": "how many", "mean": "mean", "histogram": "how many, by"}[question.verb]
    of = "" if question.column is None else f" {design.columns[question.column].name}"
    group = label(design, question.where)
    return f"{what}{of}{f': {group}' if question.where else ''}"


# --- inside -----------------------------------------------------------------------------------------------------------


def _mean(
    question: Question, number: int, place: int, heard: Sequence[tuple[Part, Content, int]]
) -> tuple[float | None, float]:
    """Of all persons together. Each institution sums up from the middle of its own range."""
    if question.verb != "mean" or question.column is None:
        return None, 0.0
    persons, total, noises = 0, 0.0, list[tuple[float, float, float]]()
    for part, said, cost in heard:
        count, summed = said.counts[place], said.sums[number]
        if count is None or summed is None:
            continue
        column = part.design.columns[question.column]
        persons += count
        total += (summed + middle(column) * count) / 10**column.digits
        if cost:
            spread = scales(part.design, cost)[number]
            noises.append((spread.sum / 10**column.digits, spread.count, middle(column) / 10**column.digits))
    if persons <= 0:
        return None, 0.0
    mean = total / persons
    # The noise of a count moves the mean too: the more, the further that is from the middle.
    noise = hypot(*(hypot(of_sum, of_count * (mean - centre)) for of_sum, of_count, centre in noises))
    return mean, SURE * noise / persons


def groups(design: Design) -> list[set[str]]:
    """Who is in each cell, whatever the order of the table's columns."""
    return [{_condition(design, one) for one in cell} for cell in design.cells]


def labels(design: Design) -> list[str]:
    """Who is in each cell, in words and in order."""
    return [label(design, cell) for cell in design.cells]


def label(design: Design, group: Group) -> str:
    """Who is in a group, in words."""
    return ", ".join(_condition(design, one) for one in group) or "everybody"


def _condition(design: Design, one: Filter) -> str:
    column = design.columns[one.column]
    if one.words:
        return f"{column.name} {' or '.join(one.words)}"
    if one.low is not None and one.high == one.low + 1:
        return f"{column.name} {column.written(one.low)}"
    ends = [
        f"{word} {column.written(end)}"
        for word, end in (("from", one.low), ("below", one.high))
        if end is not None
    ]
    return " ".join((column.name, *ends))
