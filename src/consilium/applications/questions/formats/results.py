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

    def reason(self, index: int) -> str:
        """Return the reason why a count is withheld."""
        return next((reason for reason, indexes in self.why.items() if index in indexes), OTHER_REASON)


@dataclass(frozen=True, slots=True)
class SiteAnswer:
    """One table's contribution to an inquiry. `content` is None if its answer is missing or invalid."""

    table: bytes
    owner: bytes
    design: Design
    content: Content | None


@dataclass(frozen=True, slots=True)
class Bar:
    """One patient count, summed over the institutions that answered. `of` is their number, and `withheld` lists the
    reasons why the others did not contribute.
    """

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


def encode_answer(answer: Counted) -> bytes:
    """Encode an answer for the ledger. Raises `questions.singles_out` if it is too large."""
    indexes_by_reason: dict[str, list[int]] = {}
    for index, cell in enumerate(answer.cells):
        if cell.count is None:
            indexes_by_reason.setdefault(cell.told, []).append(index)
    content = msgspec.json.encode(
        Content([cell.count for cell in answer.cells], list(answer.sums), indexes_by_reason)
    )
    if len(content) > CONTENT_BYTES_MAX:
        raise SINGLES_OUT(
            f"{sum(map(len, indexes_by_reason.values()))} counts would have to be withheld: ask fewer questions"
        )
    return content


def read(content: bytes, design: Design) -> Content | None:
    """Decode an untrusted revealed answer, or return None if it does not match the questions."""
    try:
        answer = msgspec.json.decode(content, type=Content)
    except msgspec.DecodeError:
        return None
    matches_design = len(answer.counts) == len(design.cells) and len(answer.sums) == len(design.questions)
    return answer if matches_design else None


def combine_answers(site_answers: Sequence[SiteAnswer], cost: int) -> list[QuestionResult]:
    """Combine the institutions' answers for each question. `cost` is each table's privacy cost, or 0 if exact."""
    if not site_answers:
        return []
    # Counts are summed by position, so a table with different cells is excluded.
    expected_groups = groups(site_answers[0].design)
    usable_answers = [
        (site_answer, site_answer.content)
        for site_answer in site_answers
        if site_answer.content is not None and groups(site_answer.design) == expected_groups
    ]
    design, question_results, first_cell = site_answers[0].design, [], 0
    noise_scales = scales(design, cost) if cost else [NoiseScale(0.0)] * len(design.questions)
    for question_index, (question, noise_scale) in enumerate(
        zip(design.questions, noise_scales, strict=True)
    ):
        bars = []
        for cell_index, cell in enumerate(question.cells, first_cell):
            counts = [
                count for _, content in usable_answers if (count := content.counts[cell_index]) is not None
            ]
            withheld = tuple(
                content.reason(cell_index)
                for _, content in usable_answers
                if content.counts[cell_index] is None
            )
            # The noise is an integer, so round the margin: 4.9 would otherwise act as 4.
            margin = max(1, round(Z_95 * noise_scale.count * len(counts) ** 0.5)) if cost and counts else 0
            bars.append(Bar(label(design, cell), sum(counts), margin, len(counts), withheld))
        mean, margin = _mean(
            question,
            question_index,
            first_cell,
            [(site_answer, content, cost) for site_answer, content in usable_answers],
        )
        question_results.append(QuestionResult(describe(design, question), tuple(bars), mean, margin))
        first_cell += len(question.cells)
    return question_results


def describe(design: Design, question: Question) -> str:
    """Describe a question in words."""
    verb_text = {"count": "how many", "mean": "mean", "histogram": "how many, by"}[question.verb]
    column_text = "" if question.column is None else f" {design.columns[question.column].name}"
    group_label = label(design, question.where)
    return f"{verb_text}{column_text}{f': {group_label}' if question.where else ''}"


# --- internal ---------------------------------------------------------------------------------------------------------


def _mean(
    question: Question,
    question_index: int,
    cell_index: int,
    usable_answers: Sequence[tuple[SiteAnswer, Content, int]],
) -> tuple[float | None, float]:
    """Return the overall mean and its margin. Each institution's sum is centred on the middle of its own range."""
    if question.verb != "mean" or question.column is None:
        return None, 0.0
    patient_count, total, noises = 0, 0.0, list[tuple[float, float, float]]()
    for site_answer, content, cost in usable_answers:
        count, centred_sum = content.counts[cell_index], content.sums[question_index]
        if count is None or centred_sum is None:
            continue
        column = site_answer.design.columns[question.column]
        patient_count += count
        total += (centred_sum + middle(column) * count) / 10**column.digits
        if cost:
            noise_scale = scales(site_answer.design, cost)[question_index]
            noises.append(
                (noise_scale.sum / 10**column.digits, noise_scale.count, middle(column) / 10**column.digits)
            )
    if patient_count <= 0:
        return None, 0.0
    mean = total / patient_count
    # Noise in a count also moves the mean, in proportion to the mean's distance from the centre.
    noise = hypot(
        *(hypot(sum_noise, count_noise * (mean - centre)) for sum_noise, count_noise, centre in noises)
    )
    return mean, Z_95 * noise / patient_count


def groups(design: Design) -> list[set[str]]:
    """Return the conditions of each counted patient group, in a form that does not depend on column order."""
    condition_sets = []
    for question in design.questions:
        for cell in question.cells:
            # Columns of the same name have different meanings if different views fill them.
            used_columns = [design.columns[condition.column] for condition in cell]
            used_columns += [] if question.column is None else [design.columns[question.column]]
            views = {f"{column.name} {column.view}" for column in used_columns if column.view}
            condition_sets.append({_describe_condition(design, condition) for condition in cell} | views)
    return condition_sets


def labels(design: Design) -> list[str]:
    """Describe each counted patient group in words, in order."""
    return [label(design, cell) for cell in design.cells]


def label(design: Design, group: Group) -> str:
    """Describe a group's conditions in words."""
    return ", ".join(_describe_condition(design, condition) for condition in group) or "everybody"


def _describe_condition(design: Design, condition: Filter) -> str:
    column = design.columns[condition.column]
    if condition.words:
        return f"{column.name} {' or '.join(condition.words)}"
    if condition.low is not None and condition.high == condition.low + 1:
        return f"{column.name} {column.written(condition.low)}"
    bound_texts = [
        f"{word} {column.written(bound)}"
        for word, bound in (("from", condition.low), ("below", condition.high))
        if bound is not None
    ]
    return " ".join((column.name, *bound_texts))
