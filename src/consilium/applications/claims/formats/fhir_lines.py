"""Parse the lines of a FHIR R4 Claim: services, dates and charges.

A missing charge is derived from the unit price, the details or the claim's total if that is unambiguous. Sources:
FHIR R4 claim.html; Da Vinci PAS 2.2.1.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from decimal import Decimal
from typing import Final

from msgspec.structs import replace

from consilium.applications.claims.contract import LINES_MAX
from consilium.applications.claims.errors import TOO_MANY_LINES
from consilium.applications.claims.formats.fhir_resource import Resource, day_in
from consilium.applications.claims.model.documents import Line, Names
from consilium.formats import Member, bounded, digits_of, strict
from consilium.ledger.api import UINT_MAX, Refused

SEQUENCE_MAX: Final = 2**31 - 1
ABSENT: Final = "http://terminology.hl7.org/CodeSystem/data-absent-reason|"
"""The prefix of a data-absent service code. The line's revenue code then identifies the service."""

Days = tuple[date | None, date | None]
NO_DAYS: Final[Days] = (None, None)

_ONE: Final = Decimal(1)


def lines_of(resource: Resource, *, is_for_money: bool) -> tuple[tuple[Line, ...], int]:
    """Return a claim's lines and its total.

    Raises Refused `claims.bad_member` if a required charge cannot be derived.
    """
    said = resource.said
    items = billed_items(resource)
    period = service_days(said, "billable")
    lines = [_line(resource, one, place, period) for place, one in enumerate(items, 1)]
    known, total = sum(line.net for line in lines), resource.sum(said["total"])
    silent = [
        place for place, one in enumerate(items) if not (one["net"] or one["unitPrice"] or one["detail"])
    ]
    if silent and is_for_money and (total is None or total > known):
        if total is None or len(silent) > 1:
            raise items[silent[0]]["net"].refuse("missing: the line's charge cannot be derived")
        lines[silent[0]] = replace(lines[silent[0]], net=total - known)
    return tuple(lines), _require_bounded(said["item"], known if total is None else total)


def billed_items(resource: Resource) -> list[Member]:
    """Return a claim's items, without those that an update cancels."""
    items = [one for one in resource.said["item"] if not _is_taken_out(one)]
    require_few(resource.said["item"], items)
    return items


def require_few(member: Member, items: Sequence[Member], most: int = LINES_MAX) -> None:
    """Raise Refused `claims.too_many_lines` if there are more than `most` items."""
    if len(items) > most:
        raise TOO_MANY_LINES(f"{member.path} has {len(items)}; the limit is {most}")


def _is_taken_out(item: Member) -> bool:
    """Return whether an updated request cancels this line."""
    changes = list(item["modifierExtension"])
    for one in changes:
        if not one["url"].text().endswith(("infoCancelled", "infoCancelledFlag")):
            raise one.refuse("this modifier extension changes the line's meaning and is not supported")
    is_cancelled = any(one["valueBoolean"].truth() for one in changes)
    if is_cancelled:
        strict.use(item.value)
    return is_cancelled


def _line(resource: Resource, item: Member, place: int, period: Days | None) -> Line:
    """Parse a line, or a detail if `period` is None. `place` is the default sequence number."""
    parts = [*item["detail"], *item["subDetail"]]
    require_few(item, parts)
    details = tuple(_line(resource, one, number, None) for number, one in enumerate(parts, 1))
    said, factor = item["quantity"]["value"].number(), item["factor"].number()
    units = _ONE if said is None else said
    if said is None and period is not None and resource.found.kind == "Claim":
        strict.note("A line without a quantity counts as one unit, as FHIR defines it.")
    price = resource.price(item["unitPrice"])
    price = price if price is None or factor is None else price * factor
    # A detail can be negative because it can be a discount. A line cannot.
    net = resource.sum(item["net"], may_be_negative=period is None)
    days = service_days(item, "serviced")
    days = (period or NO_DAYS) if days == NO_DAYS else days
    service = item["productOrService"].codes()
    if not service or all(name.startswith(ABSENT) for name in service):
        service = item["revenue"].codes() or service
    return Line(
        number=item["sequence"].whole(SEQUENCE_MAX) or place,
        service=service,
        called=_called(item["productOrService"]),
        modifiers=_all(item["modifier"]),
        first_day=days[0],
        last_day=days[1],
        units=units,
        net=_net(resource, item, price, units, details) if net is None else net,
        price=price,
        details=details,
    )


def _net(
    resource: Resource, item: Member, price: Decimal | None, units: Decimal, details: Sequence[Line]
) -> int:
    """Derive a line's missing charge from its unit price or its details."""
    if price is None:
        return _require_bounded(item, sum(line.net for line in details))
    product = price * units
    if product != product.to_integral_value():
        written = product.scaleb(-digits_of(resource.currency)).normalize()
        raise Refused("money.too_precise", f"{item.path}: {units:f} times its price is {written:f}")
    return _require_bounded(item, int(product))


def _require_bounded(member: Member, units: int) -> int:
    if abs(units) > UINT_MAX:
        raise Refused("money.too_large", f"{member.path}: {units} in all")
    return units


def service_days(said: Member, name: str) -> Days:
    """Return the first and last day of `servicedDate`, `servicedPeriod` or `billablePeriod`."""
    day, period = said[f"{name}Date"], said[f"{name}Period"]
    if day:
        return day_in(day), day_in(day, last=True)
    first, last = day_in(period["start"]), day_in(period["end"], last=True)
    if first and last and (first - last).days > 1:  # The two ends may be in different time zones.
        raise period.refuse(f"it ends on {last}, before its start on {first}")
    return first, last


def _called(concept: Member) -> str:
    return concept["text"].text() or next(
        (text for one in concept["coding"] if (text := one["display"].text())), ""
    )


def _all(concepts: Member) -> Names:
    return bounded(name for one in concepts for name in one.codes())
