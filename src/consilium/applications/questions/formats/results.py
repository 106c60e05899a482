"""Encode the answers that institutions put on the ledger, and combine them into results.

An answer has the counts of all cells in order and a sum for each mean. A withheld value is null and has a reason.
Noisy results include the *margin* of a 95% confidence interval.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from math import hypot
from typing import Final

import msgspec

from consilium.applications.questions.contract import CONTENT_BYTES_MAX
from consilium.applications.questions.errors import SINGLES_OUT
from consilium.applications.questions.formats.counting_process import Counted, middle
from consilium.applications.questions.model.design import Design, Filter, Group, Question
from consilium.applications.questions.model.privacy_budget import Z_95, NoiseScale, scales

OTHER_REASON: Final = "withheld"
REFUSED: Final = "the institution refused to answer"


class Content(msgspec.Struct, frozen=True):
    """An institution's revealed answer. `why` maps each reason to the indexes of the counts withheld for it."""

    counts: list[int | None]
    sums: list[int | None]
    why: dict[str, list[int]] = {}

    def reason(self, place: int) -> str:
        """Return the reason why a count is withheld."""
        return next((why for why, places in self.why.items() if place in places), OTHER_REASON)


@dataclass(frozen=True, slots=True)
class SiteAnswer:
    """One table's contribution to an inquiry. `content` is None if its answer is missing or invalid."""

    table: bytes
    owner: bytes
    design: Design
    content: Content | None


@dataclass(frozen=True, slots=True)
class Bar:
    """One count summed over `of` institutions. `withheld` lists the reasons why others did not contribute."""

    label: str
    count: int
    margin: float
    of: int
    withheld: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class QuestionResult:
    """The combined result of one question. `mean` is None if it is not a mean or no patient was counted."""

    label: str
    bars: tuple[Bar, ...]
    mean: float | None = None
    mean_margin: float = 0.0


def written(counted: Counted) -> bytes:
    """Encode an answer for the ledger. Raises `questions.singles_out` if it is too large."""
    why: dict[str, list[int]] = {}
    for place, cell in enumerate(counted.cells):
        if cell.count is None:
            why.setdefault(cell.told, []).append(place)
    content = msgspec.json.encode(Content([one.count for one in counted.cells], list(counted.sums), why))
    if len(content) > CONTENT_BYTES_MAX:
        raise SINGLES_OUT(
            f"{sum(map(len, why.values()))} counts would have to be withheld: ask fewer questions"
        )
    return content


def read(content: bytes, design: Design) -> Content | None:
    """Decode an untrusted revealed answer, or return None if it does not match the questions."""
    try:
        found = msgspec.json.decode(content, type=Content)
    except msgspec.DecodeError:
        return None
    fits = len(found.counts) == len(design.cells) and len(found.sums) == len(design.questions)
    return found if fits else None


def combine_answers(parts: Sequence[SiteAnswer], cost: int) -> list[QuestionResult]:
    """Combine the institutions' answers for each question. `cost` is each table's privacy cost, or 0 if exact."""
    if not parts:
        return []
    # Counts are summed by position, so a table with different cells is excluded.
    counted = groups(parts[0].design)
    heard = [(one, one.content) for one in parts if one.content is not None and groups(one.design) == counted]
    design, found, place = parts[0].design, [], 0
    spreads = scales(design, cost) if cost else [NoiseScale(0.0)] * len(design.questions)
    for number, (question, spread) in enumerate(zip(design.questions, spreads, strict=True)):
        bars = []
        for at, cell in enumerate(question.cells, place):
            counts = [count for _, said in heard if (count := said.counts[at]) is not None]
            withheld = tuple(said.reason(at) for _, said in heard if said.counts[at] is None)
            # The noise is an integer, so round the margin: 4.9 would otherwise act as 4.
            margin = max(1, round(Z_95 * spread.count * len(counts) ** 0.5)) if cost and counts else 0
            bars.append(Bar(label(design, cell), sum(counts), margin, len(counts), withheld))
        mean, margin = _mean(question, number, place, [(one, said, cost) for one, said in heard])
        found.append(QuestionResult(describe(design, question), tuple(bars), mean, margin))
        place += len(question.cells)
    return found


def describe(design: Design, question: Question) -> str:
    """Describe a question in words."""
    what = {"count": "how many", "mean": "mean", "histogram": "how many, by"}[question.verb]
    of = "" if question.column is None else f" {design.columns[question.column].name}"
    group = label(design, question.where)
    return f"{what}{of}{f': {group}' if question.where else ''}"


# --- internal ---------------------------------------------------------------------------------------------------------


def _mean(
    question: Question, number: int, place: int, heard: Sequence[tuple[SiteAnswer, Content, int]]
) -> tuple[float | None, float]:
    """Return the overall mean and its margin. Each institution's sum is centred on the middle of its own range."""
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
    # Noise in a count also moves the mean, in proportion to the mean's distance from the centre.
    noise = hypot(*(hypot(of_sum, of_count * (mean - centre)) for of_sum, of_count, centre in noises))
    return mean, Z_95 * noise / persons


def groups(design: Design) -> list[set[str]]:
    """Return each cell's conditions in a form that does not depend on column order."""
    found = []
    for question in design.questions:
        for cell in question.cells:
            # Columns of the same name have different meanings if different views fill them.
            used = [design.columns[one.column] for one in cell]
            used += [] if question.column is None else [design.columns[question.column]]
            views = {f"{one.name} {one.view}" for one in used if one.view}
            found.append({_condition(design, one) for one in cell} | views)
    return found


def labels(design: Design) -> list[str]:
    """Describe each cell in words, in order."""
    return [label(design, cell) for cell in design.cells]


def label(design: Design, group: Group) -> str:
    """Describe a group's conditions in words."""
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
