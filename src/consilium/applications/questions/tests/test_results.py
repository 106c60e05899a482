"""What four institutions say together is within the margin that is told."""

from __future__ import annotations

from random import Random

from consilium.applications.questions.formats import results
from consilium.applications.questions.formats.results import Content, SiteAnswer
from consilium.applications.questions.model.design import design_of
from consilium.applications.questions.model.privacy_budget import scales

PERSONS, AGE, MIDDLE, COST, RUNS = 2_000, 3, 60, 600_000, 2_000


def test_95_percent_of_noisy_answers_are_within_their_margins() -> None:
    """Of small children, far from the middle of the range, where the noise of the count matters to the mean."""
    has = design_of({"columns": {"age": {"from": 0, "to": 120}}, "questions": [{"mean": "age"}]})
    (spread,), chance = scales(has, COST), Random(1)

    def part() -> SiteAnswer:
        count = round(chance.gauss(PERSONS, spread.count))
        summed = round(chance.gauss(PERSONS * (AGE - MIDDLE), spread.sum))
        return SiteAnswer(b"", b"", has, Content([count], [summed]))

    told = [results.combine_answers([part() for _ in range(4)], COST)[0] for _ in range(RUNS)]
    counts = sum(abs(one.bars[0].count - 4 * PERSONS) <= one.bars[0].margin for one in told)
    means = sum(abs((one.mean or 0) - AGE) <= one.mean_margin for one in told)
    assert 0.935 < counts / RUNS < 0.98
    assert 0.935 < means / RUNS < 0.965


def test_histograms_with_different_groups_are_not_added_together() -> None:
    designs = [
        design_of({"columns": {"sex": {"values": values}}, "questions": [{"histogram": "sex"}]})
        for values in (["f", "m"], ["m", "f"])
    ]
    (told,) = results.combine_answers(
        [SiteAnswer(b"", b"", one, Content([20, 30], [None])) for one in designs], COST
    )
    assert [(one.count, one.of) for one in told.bars] == [(20, 1), (30, 1)]
