"""DuckDB counts as a loop would, whatever the words are, and touches nothing else."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from consilium.applications.questions.formats import engine
from consilium.applications.questions.formats.counting_process import Counter, exact, noisy
from consilium.applications.questions.model.design import design_of
from consilium.applications.questions.model.privacy_budget import epsilon_of_gaussian
from consilium.applications.questions.tests.epsilon import epsilon_of_laplace, epsilon_of_rho
from consilium.ledger.errors import Refused

pytestmark = [pytest.mark.integration, pytest.mark.extended]

NASTY = "x'); drop table people; --"
COLUMNS: dict[str, Any] = {"site": {}, "age": {"from": 0, "to": 100}, "ill": {"several": True}}
VALUES: list[list[Any]] = [
    [NASTY, "b", None, "b"],
    [10, 90, 200, None],
    [[NASTY, "y"], ["y"], [], ["x"]],
]


async def counts(*questions: dict[str, Any], smallest: int = 2, **more: Any) -> list[int | None]:
    has = design_of({"columns": COLUMNS, "questions": list(questions), "smallest": smallest, **more})
    found = await engine.exact(has, [[one for one in column for _ in range(5)] for column in VALUES])
    return [one.count for one in found.cells] + [one for one in found.sums if one is not None]


@pytest.mark.usefixtures("counting_subprocess")
async def test_text_values_are_treated_literally_and_unknown_values_match_no_condition() -> None:
    assert await counts(
        {"count": {"site": NASTY}},
        {"count": {"ill": [NASTY, "x"]}},
        {"count": {"age": {"from": 0}}},
        {"count": {"site": "b", "ill": "y"}},
        {"mean": "age"},
    ) == [5, 10, 15, 5, 15, 5 * (10 + 90 + 100 - 3 * 50)]


async def test_a_table_that_is_not_anonymous_enough_answers_nothing() -> None:
    promise = {"k": 6, "by": ["site"]}
    assert await counts({"count": {}}, anonymous=promise) == [None]
    assert await counts({"count": {}}, anonymous={**promise, "k": 5}) == [20]


async def test_an_empty_table_counts_zero() -> None:
    has = design_of({"columns": COLUMNS, "questions": [{"count": {}}]})
    assert (await engine.exact(has, [[], [], []])).cells[0].count == 0


def test_duckdb_file_access_is_disabled_and_cannot_be_enabled() -> None:
    base = Counter(design_of({"columns": COLUMNS}), VALUES)._connection
    for said in (
        f"SELECT * FROM read_text('{__file__}')",
        "SET enable_external_access = true",
        "INSTALL httpfs",
    ):
        with pytest.raises(Exception, match=r"(?i)disabled|locked|permission|cannot"):
            base.execute(said)


@pytest.mark.usefixtures("counting_subprocess")
async def test_a_missing_duckdb_raises_not_installed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "duckdb.py").write_text("raise ImportError(\"No module named 'duckdb'\")")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with pytest.raises(Refused, match="No module named 'duckdb'") as refused:
        await counts({"count": {}})
    assert refused.value.code == "questions.not_installed"


@pytest.mark.usefixtures("counting_subprocess")
async def test_a_count_that_exceeds_the_time_limit_is_aborted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "COUNT_S_MAX", 0.0)
    with pytest.raises(Refused) as refused:
        await counts({"count": {}})
    assert refused.value.code == "questions.too_long"


def test_epsilon_values_match_reference_privacy_accounting() -> None:
    """dp-accounting 0.6.0 has the first three; the fourth is what one answer with Laplace noise tells by definition."""
    assert epsilon_of_gaussian(10, 1) == pytest.approx(0.397, abs=1e-3)
    assert epsilon_of_gaussian(10, 16) == pytest.approx(1.766, abs=1e-3)
    assert epsilon_of_laplace(20, 100) == pytest.approx(2.193, abs=1e-3)
    assert epsilon_of_laplace(20, 1) == pytest.approx(1 / 20, abs=1e-5)
    assert epsilon_of_gaussian(10, 16) < epsilon_of_rho(16 / 200)


def test_a_withheld_count_stays_withheld_after_a_patient_withdraws() -> None:
    """31 persons were told, and the 30 women withheld. Then the one man withdraws."""
    has = design_of({"columns": {"sex": {}}, "questions": [{"count": {}}, {"count": {"sex": "f"}}]})
    for sexes in (["f"] * 29 + ["m"], ["f"] * 30):
        found = exact(has, Counter(has, [sexes]), [[31, None]])
        assert [one.count for one in found.cells] == [None, None]


def test_a_noisy_sum_of_large_values_is_close_to_the_true_sum() -> None:
    has = design_of(
        {"columns": {"cost": {"from": 0, "to": 10**6, "digits": 2}}, "questions": [{"mean": "cost"}]}
    )
    (summed,) = noisy(has, Counter(has, [[10**8] * 1_000]), 1_000_000).sums
    assert summed == pytest.approx(1_000 * 10**8 / 2, rel=0.01)
