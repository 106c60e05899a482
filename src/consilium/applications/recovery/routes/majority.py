"""Work out when a child's guardianship must end, without putting the birth date on the ledger."""

from __future__ import annotations

import re
from datetime import MAXYEAR, UTC, datetime
from typing import Final

from consilium.contracts.api import day_of

FHIR_DATE: Final = re.compile(r"(\d{4})(?:-(0[1-9]|1[0-2])(?:-(\d\d))?)?")


def latest_term_end_ms(birth_date: str, age_of_majority: int, now_ms: int) -> int | None:
    """Return the start of the quarter in which a child comes of age, or None for an adult or an unknown birth date.

    For example, a child who was born on 20 May 2011 comes of age on 20 May 2029, so a parent's term ends on 1 April
    2029. A partial birth date counts as a child's for as long as it may be one, and gives the earliest such quarter.
    """
    date_match = FHIR_DATE.match(birth_date)
    if date_match is None:
        return None
    birth_year, month, day = date_match.groups()
    year = min(int(birth_year) + age_of_majority, MAXYEAR)
    if day_of(now_ms) >= (year, int(month or 12), int(day or 31)):
        return None
    quarter_month = (int(month or 1) - 1) // 3 * 3 + 1
    return int(datetime(year, quarter_month, 1, tzinfo=UTC).timestamp()) * 1000
