"""Days as people and other systems write them."""

from __future__ import annotations

import pytest

from consilium.formats.fhir.dates import readings


@pytest.mark.parametrize(
    "text",
    [
        "20261231",
        "2026/12/31",
        "2026.12.31",
        "31.12.2026",
        "31. 12. 2026",
        "31/12/2026",
        "12/31/2026",
        "31-12-2026",
        "31 Dec 2026",
        "31-DEC-2026",
        "Dec 31, 2026",
        "Dec. 31, 2026",
        "December 31 2026",
    ],
)
def test_a_day_is_known_however_it_is_written(text: str) -> None:
    assert readings(text) == {"2026-12-31"}


def test_what_may_be_two_days_is_both_and_with_points_the_day_comes_first() -> None:
    assert readings("3/2/2026") == {"2026-02-03", "2026-03-02"}
    assert readings("2/2/2026") == {"2026-02-02"}
    assert readings("3.2.2026") == readings("3. 2. 2026") == {"2026-02-03"}


@pytest.mark.parametrize(
    "text", ["", "soon", "31/31/2026", "1.2.26", "Foo 3, 2026", "123 2026", "2026-13-01"]
)
def test_what_is_no_day_is_none(text: str) -> None:
    assert readings(text) == set()
