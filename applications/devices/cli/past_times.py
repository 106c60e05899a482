"""Times that have passed, as a nurse types them: `9:15` is this morning, `2h` is two hours ago, and `2026-03-02`, or
`2.3.2026 9:15`, is what the clock on the patients' wall showed then.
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
"""So far a clock that somebody read may be ahead."""
HELP: Final = "2026-03-02, '2026-03-02 9:15', 9:15 for today, or 2h for two hours ago."

_DURATION: Final = re.compile(r"[0-9]+[a-z]")


class Past(NamedTuple):
    """See the module. What was typed means a moment once it is known where the patients are, and what time it is."""

    typed: str
    ago_ms: int | None = None
    day: date | None = None
    clock: time = time()

    def ms(self, now_ms: int, zone: tzinfo) -> int:
        """In milliseconds since 1970. Raises Refused `cli.bad_value` where that is still to come."""
        found_ms = self.moment_ms(now_ms, zone)
        if found_ms > now_ms + AHEAD_MS:
            raise Refused("cli.bad_value", f"{self.typed!r} is still to come: give a time that has passed")
        return found_ms

    def moment_ms(self, now_ms: int, zone: tzinfo) -> int:
        """The same, whether or not it has come: a file may be from a computer with another clock."""
        if self.ago_ms is not None:
            return max(0, now_ms - self.ago_ms)
        return at(datetime.combine(self.day or day_of(now_ms, zone), self.clock), zone)


def past(text: str) -> Past:
    """What somebody typed. Raises Refused `cli.bad_value`."""
    typed = " ".join(text.split())
    if _DURATION.fullmatch(typed):
        return Past(typed, ago_ms=duration(typed))
    day, clock = typed_dates.split(typed) or ("", typed)
    try:
        if not day and ":" not in clock:
            raise ValueError(typed)
        read = Past(
            typed, None, typed_dates.parse_day(day) if day else None, typed_dates.parse_clock(clock or "0:00")
        )
        if read.day:
            at(datetime.combine(read.day, time()), UTC)
    except ValueError:
        raise Refused("cli.bad_value", f"{text[:40]!r} is no time: give {HELP}") from None
    return read
