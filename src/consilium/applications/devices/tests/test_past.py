"""Times that have passed, as people type them."""

from __future__ import annotations

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from consilium.applications.devices.cli.past_times import past
from consilium.ledger.errors import Refused

BERLIN, NEW_YORK = ZoneInfo("Europe/Berlin"), ZoneInfo("America/New_York")
NOW = datetime(2026, 3, 2, 13, 30, tzinfo=BERLIN)


def ms(moment: datetime) -> int:
    return int(moment.timestamp() * 1000)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("2026-03-02", datetime(2026, 3, 2, tzinfo=BERLIN)),
        ("2.3.2026", datetime(2026, 3, 2, tzinfo=BERLIN)),
        ("2026-03-02 9:15", datetime(2026, 3, 2, 9, 15, tzinfo=BERLIN)),
        (" 02.03.2026  09:15 ", datetime(2026, 3, 2, 9, 15, tzinfo=BERLIN)),
        ("2026-03-02T09:15:30", datetime(2026, 3, 2, 9, 15, 30, tzinfo=BERLIN)),
        ("2026-03-02T09:15:00Z", datetime(2026, 3, 2, 9, 15, tzinfo=UTC)),
        ("2026-03-02T07:15:00-02:00", datetime(2026, 3, 2, 9, 15, tzinfo=UTC)),
        ("9:15", datetime(2026, 3, 2, 9, 15, tzinfo=BERLIN)),
        ("2h", datetime(2026, 3, 2, 11, 30, tzinfo=BERLIN)),
    ],
)
def test_entered_times_are_resolved_in_the_patients_time_zone(typed: str, meant: datetime) -> None:
    assert past(typed).ms(ms(NOW), BERLIN) == ms(meant)


def test_a_date_means_midnight_in_the_patients_time_zone() -> None:
    assert past("2026-03-02").ms(ms(NOW), NEW_YORK) == ms(datetime(2026, 3, 2, tzinfo=NEW_YORK))


@pytest.mark.parametrize("typed", ["14:00", "2026-03-03", "2027-03-02", "2026-03-02T13:00Z"])
def test_a_future_time_is_rejected(typed: str) -> None:
    with pytest.raises(Refused, match="is in the future"):
        past(typed).ms(ms(NOW), BERLIN)


@pytest.mark.parametrize(
    "typed", ["", "now", "3/2/2026", "2026-02-30", "25:00", "0026-03-02", "2026-03-02 9", "5x"]
)
def test_invalid_time_text_is_rejected_when_parsed(typed: str) -> None:
    with pytest.raises(Refused, match="bad_value"):
        past(typed)
