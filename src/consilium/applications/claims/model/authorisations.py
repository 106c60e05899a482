"""Derive the services, units and dates that a prior authorisation covers from the request and the response.

If the response omits the units, the requested units apply. If it omits a line's dates, the overall dates apply. If
it omits the lines, all are authorised. The ledger counts whole units, so fractions are rounded up.
"""

from __future__ import annotations

import math
from datetime import date
from typing import NamedTuple

from consilium.applications.claims.model.documents import ClaimDocument, Decided, Names, ResponseDocument


class AuthorisedService(NamedTuple):
    """An authorised service. The ledger identifies it by its index in the list of authorised services."""

    names: Names
    units: int
    first_day: date | None
    last_day: date | None


def services(bill: ClaimDocument, reply: ResponseDocument) -> list[AuthorisedService]:
    """Return the authorised services in the order of the payer's response."""
    if reply.outcome != "granted":
        return []
    lines_by_number = {line.number: line for line in bill.lines}
    authorised_services = []
    for decision in granted(bill, reply):
        line = lines_by_number[decision.number]
        units = math.ceil(line.units if decision.units is None else decision.units)
        first_day, last_day = decision.first_day or reply.first_day, decision.last_day or reply.last_day
        authorised_services.append(AuthorisedService(line.service, units, first_day, last_day))
    return authorised_services


def granted(bill: ClaimDocument, reply: ResponseDocument) -> list[Decided]:
    """Return the payer's decision for each authorised service, in the same order as `services`."""
    requested_numbers = {line.number for line in bill.lines}
    lines = reply.lines or [Decided(number=line.number) for line in bill.lines]
    return [decision for decision in lines if decision.number in requested_numbers and not decision.denied]
