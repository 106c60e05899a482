"""Derive the services, units and dates that a prior authorisation covers from the request and the response.

If the response omits the units, the requested units apply. If it omits a line's dates, the overall dates apply. If
it omits the lines, all are authorised. The ledger counts whole units, so fractions are rounded up.
"""

from __future__ import annotations

import math
from datetime import date
from typing import NamedTuple

from consilium.applications.claims.model.documents import Bill, Decided, Names, Reply


class AuthorisedService(NamedTuple):
    """An authorised service. The ledger identifies it by its index in the list of authorised services."""

    names: Names
    units: int
    first_day: date | None
    last_day: date | None


def services(bill: Bill, reply: Reply) -> list[AuthorisedService]:
    """Return the authorised services in the order of the payer's response."""
    if reply.outcome != "granted":
        return []
    asked = {line.number: line for line in bill.lines}
    found = []
    for one in granted(bill, reply):
        line = asked[one.number]
        units = math.ceil(line.units if one.units is None else one.units)
        first, last = one.first_day or reply.first_day, one.last_day or reply.last_day
        found.append(AuthorisedService(line.service, units, first, last))
    return found


def granted(bill: Bill, reply: Reply) -> list[Decided]:
    """Return the payer's decision for each authorised service, in the same order as `services`."""
    asked = {line.number for line in bill.lines}
    lines = reply.lines or [Decided(number=line.number) for line in bill.lines]
    return [one for one in lines if one.number in asked and not one.denied]
