"""Parse past dates and times that a user enters on the command line.

`9:15` is today and `2h` is two hours ago. `2026-03-02` and `2.3.2026 9:15` are in the patients' time zone.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, tzinfo
from typing import Final, NamedTuple

from consilium.appkit import duration
from consilium.applications.devices.model.timestamps import to_checked_ms
from consilium.formats import day_of, typed_dates
from consilium.ledger.api import Refused

AHEAD_MS: Final = 60_000
"""How far in the future a typed time may be, to allow for clock skew."""
HELP: Final = "2026-03-02, '2026-03-02 9:15', 9:15 for today, or 2h for two hours ago."

_DURATION: Final = re.compile(r"[0-9]+[a-z]")


class PastTime(NamedTuple):
    """A parsed time that is resolved later, when the current time and the patients' time zone are known."""

    text: str
    ago_ms: int | None = None
    day: date | None = None
    clock: time = time()

    def ms(self, now_ms: int, zone: tzinfo) -> int:
        """Resolve to Unix milliseconds. Raises `cli.bad_value` if the time is in the future."""
        time_ms = self.moment_ms(now_ms, zone)
        if time_ms > now_ms + AHEAD_MS:
            raise Refused("cli.bad_value", f"{self.text!r} is in the future: give a time that has passed")
        return time_ms

    def moment_ms(self, now_ms: int, zone: tzinfo) -> int:
        """Resolve to Unix milliseconds, allowing future times because a file may come from another computer's clock."""
        if self.ago_ms is not None:
            return max(0, now_ms - self.ago_ms)
        return to_checked_ms(datetime.combine(self.day or day_of(now_ms, zone), self.clock), zone)


def past(text: str) -> PastTime:
    """Parse a time that the user entered, such as `9:15` or `2h`. Raises `cli.bad_value` if it is invalid."""
    normalised_text = " ".join(text.split())
    if _DURATION.fullmatch(normalised_text):
        return PastTime(normalised_text, ago_ms=duration(normalised_text))
    day, clock = typed_dates.split(normalised_text) or ("", normalised_text)
    try:
        if not day and ":" not in clock:
            raise ValueError(normalised_text)
        past_time = PastTime(
            normalised_text,
            None,
            typed_dates.parse_day(day) if day else None,
            typed_dates.parse_clock(clock or "0:00"),
        )
        if past_time.day:
            to_checked_ms(datetime.combine(past_time.day, time()), UTC)
    except ValueError:
        raise Refused("cli.bad_value", f"{text[:40]!r} is not a time: give {HELP}") from None
    return past_time
