"""What an authorisation is about: of each service how many units, on which days.

Claim and answer say it together. A payer that leaves out the units authorises as many as were asked for, one that
leaves out the days of a line means those of all, and one that leaves out the lines authorises all of them. The ledger
counts whole units: one that was begun counts.
"""

from __future__ import annotations

import math
from datetime import date
from typing import NamedTuple

from consilium.applications.claims.model.documents import Bill, Decided, Names, Reply


class Service(NamedTuple):
    """One that is authorised. Its place among all of them is how the ledger counts it."""

    names: Names
    units: int
    first_day: date | None
    last_day: date | None


def services(bill: Bill, reply: Reply) -> list[Service]:
    """The services that a payer authorised, in the order of its answer."""
    if reply.outcome != "granted":
        return []
    asked = {line.number: line for line in bill.lines}
    found = []
    for one in granted(bill, reply):
        line = asked[one.number]
        units = math.ceil(line.units if one.units is None else one.units)
        first, last = one.first_day or reply.first_day, one.last_day or reply.last_day
        found.append(Service(line.service, units, first, last))
    return found


def granted(bill: Bill, reply: Reply) -> list[Decided]:
    """What a payer says of each service that it authorised, in the same order."""
    asked = {line.number for line in bill.lines}
    lines = reply.lines or [Decided(number=line.number) for line in bill.lines]
    return [one for one in lines if one.number in asked and not one.denied]
