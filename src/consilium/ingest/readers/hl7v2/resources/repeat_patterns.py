"""Convert repeat patterns, such as `BID` or `QJ1`, to the members of a FHIR Timing.repeat.

Source: HL7 v2.5.1, table 0335.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from consilium.ingest.readers.converted import Json

LETTER_UNITS: Final = {"S": "s", "M": "min", "H": "h", "D": "d", "W": "wk", "L": "mo"}
AS_NEEDED: Final = "PRN"
PATTERNS_MAX: Final = 100

_WEEKDAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_PER_DAY: Final = {
    "QD": 1,
    "DAILY": 1,
    "BID": 2,
    "TID": 3,
    "QID": 4,
    **{f"{count}ID": count for count in range(5, 10)},
}
_EVENTS: Final = {
    "QAM": "MORN",
    "QPM": "EVE",
    "QHS": "HS",
    "HS": "HS",
    **{f"{relation}C{meal}": f"{relation}C{meal}" for relation in "AP" for meal in ("", "M", "D", "V")},
}
_INTERVAL: Final = re.compile(r"Q([1-9][0-9]{0,3})([SHDWL])")
"""`M` is missing, because senders use it for both minutes and months."""
_DAYS: Final = re.compile(r"Q([1-9][0-9]?)?J([1-7]{1,7})")


def every(period: object, unit_code: str, frequency: int = 1) -> Json:
    """Return a frequency in each period."""
    return {"frequency": frequency, "period": period, "periodUnit": unit_code}


def combined(patterns: Sequence[str]) -> Json | None:
    """Return the schedule that satisfies all patterns, or None if one is unknown or FHIR cannot combine them.

    For example, `BID` and `QJ1` give twice a day, on Mondays.
    """
    repeat: Json = {}
    for pattern in patterns:
        for code in pattern.upper().replace(AS_NEEDED, " ").replace(",", " ").split(maxsplit=PATTERNS_MAX):
            members = _members(code)
            if members is None:
                return None
            for name, value in members.items():
                if isinstance(value, list):
                    repeat[name] = list(dict.fromkeys([*repeat.get(name, ()), *value]))
                elif repeat.setdefault(name, value) != value:
                    return None
    return repeat


def _members(code: str) -> Json | None:
    if code in _PER_DAY:
        return every(1, "d", _PER_DAY[code])
    if code in _EVENTS:
        return {"when": [_EVENTS[code]]}
    if code == "QOD":
        return every(2, "d")
    if interval_match := _INTERVAL.fullmatch(code):
        return every(int(interval_match[1]), LETTER_UNITS[interval_match[2]])
    if days_match := _DAYS.fullmatch(code):
        weeks, days = int(days_match[1] or 1), [_WEEKDAYS[int(day) - 1] for day in sorted(set(days_match[2]))]
        return {"dayOfWeek": days, **(every(weeks, "wk", len(days)) if weeks > 1 else {})}
    return None
