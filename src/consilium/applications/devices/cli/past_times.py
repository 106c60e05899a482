"""Parse past times as a nurse would type them.

`9:15` is today and `2h` is two hours ago. `2026-03-02` and `2.3.2026 9:15` are in the patients' time zone.
"""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, time, tzinfo
from typing import Final, NamedTuple

from consilium.appkit import duration
from consilium.applications.devices.model.timestamps import at
from consilium.formats import day_of, typed_dates
from consilium.ledger.api import Refused

AHEAD_MS: Final = 60_000
"""How far in the future a typed time may be, to allow for clock skew."""
HELP: Final = "2026-03-02, '2026-03-02 9:15', 9:15 for today, or 2h for two hours ago."

_DURATION: Final = re.compile(r"[0-9]+[a-z]")


class PastTime(NamedTuple):
    """A parsed time that is resolved later, when the current time and the patients' time zone are known."""

    typed: str
    ago_ms: int | None = None
    day: date | None = None
    clock: time = time()

    def ms(self, now_ms: int, zone: tzinfo) -> int:
        """Resolve to Unix milliseconds. Raises `cli.bad_value` if the time is in the future."""
        found_ms = self.moment_ms(now_ms, zone)
        if found_ms > now_ms + AHEAD_MS:
            raise Refused("cli.bad_value", f"{self.typed!r} is in the future: give a time that has passed")
        return found_ms

    def moment_ms(self, now_ms: int, zone: tzinfo) -> int:
        """Resolve to Unix milliseconds, allowing future times because a file may come from another computer's clock."""
        if self.ago_ms is not None:
            return max(0, now_ms - self.ago_ms)
        return at(datetime.combine(self.day or day_of(now_ms, zone), self.clock), zone)


def past(text: str) -> PastTime:
    """Parse a typed time. Raises `cli.bad_value` if it is invalid."""
    typed = " ".join(text.split())
    if _DURATION.fullmatch(typed):
        return PastTime(typed, ago_ms=duration(typed))
    day, clock = typed_dates.split(typed) or ("", typed)
    try:
        if not day and ":" not in clock:
            raise ValueError(typed)
        read = PastTime(
            typed, None, typed_dates.parse_day(day) if day else None, typed_dates.parse_clock(clock or "0:00")
        )
        if read.day:
            at(datetime.combine(read.day, time()), UTC)
    except ValueError:
        raise Refused("cli.bad_value", f"{text[:40]!r} is not a time: give {HELP}") from None
    return read
