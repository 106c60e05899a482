"""Reception ends a child's guardianship on a quarter day."""

from datetime import UTC, datetime

import pytest

from consilium.applications.recovery.routes.majority import latest_term_end_ms


def time_ms(day):
    return None if day is None else int(datetime.fromisoformat(day).replace(tzinfo=UTC).timestamp()) * 1000


@pytest.mark.parametrize(
    ("birth_date", "age", "last_day"),
    [
        ("2011-05-20", 18, "2029-04-01"),
        ("2011-04-01", 18, "2029-04-01"),
        ("2011-03-31", 21, "2032-01-01"),
        ("2012-02-29", 18, "2030-01-01"),
        ("2008-08-16", 18, "2026-07-01"),
        ("2008-08-15", 18, None),
        ("2011-11", 18, "2029-10-01"),
        ("2008", 18, "2026-01-01"),
        ("9999-12-31", 18, "9999-10-01"),
        ("", 18, None),
    ],
)
def test_a_parents_term_ends_at_the_start_of_the_quarter_in_which_the_child_comes_of_age(
    birth_date, age, last_day
):
    assert latest_term_end_ms(birth_date, age, time_ms("2026-08-15")) == time_ms(last_day)
