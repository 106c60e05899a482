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


def lines_of(resource: Resource, *, is_for_payment: bool) -> tuple[tuple[Line, ...], int]:
    """Return a claim's lines and its total.

    Raises Refused `claims.bad_member` if a required charge cannot be derived.
    """
    elements = resource.elements
    items = billed_items(resource)
    period = service_days(elements, "billable")
    lines = [_line(resource, item, position, period) for position, item in enumerate(items, 1)]
    line_sum, total = sum(line.net for line in lines), resource.sum(elements["total"])
    unpriced_indexes = [
        index for index, item in enumerate(items) if not (item["net"] or item["unitPrice"] or item["detail"])
    ]
    if unpriced_indexes and is_for_payment and (total is None or total > line_sum):
        if total is None or len(unpriced_indexes) > 1:
            raise items[unpriced_indexes[0]]["net"].refuse("missing: the line's charge cannot be derived")
        lines[unpriced_indexes[0]] = replace(lines[unpriced_indexes[0]], net=total - line_sum)
    return tuple(lines), _require_bounded(elements["item"], line_sum if total is None else total)


def billed_items(resource: Resource) -> list[Member]:
    """Return a claim's items, without those that an update cancels."""
    items = [item for item in resource.elements["item"] if not _is_cancelled_line(item)]
    require_item_limit(resource.elements["item"], items)
    return items


def require_item_limit(member: Member, items: Sequence[Member], limit: int = LINES_MAX) -> None:
    """Raise Refused `claims.too_many_lines` if there are more than `limit` items."""
    if len(items) > limit:
        raise TOO_MANY_LINES(f"{member.path} has {len(items)}; the limit is {limit}")


def _is_cancelled_line(item: Member) -> bool:
    """Return whether an updated request cancels this line."""
    extensions = list(item["modifierExtension"])
    for extension in extensions:
        if not extension["url"].text().endswith(("infoCancelled", "infoCancelledFlag")):
            raise extension.refuse("this modifier extension changes the line's meaning and is not supported")
    is_cancelled = any(extension["valueBoolean"].truth() for extension in extensions)
    if is_cancelled:
        strict.use(item.value)
    return is_cancelled


def _line(resource: Resource, item: Member, position: int, period: Days | None) -> Line:
    """Parse a line, or a detail if `period` is None. `position` is the default sequence number."""
    detail_items = [*item["detail"], *item["subDetail"]]
    require_item_limit(item, detail_items)
    details = tuple(
        _line(resource, detail_item, number, None) for number, detail_item in enumerate(detail_items, 1)
    )
    quantity, factor = item["quantity"]["value"].number(), item["factor"].number()
    units = _ONE if quantity is None else quantity
    if quantity is None and period is not None and resource.entry.kind == "Claim":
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
        number=item["sequence"].whole(SEQUENCE_MAX) or position,
        service=service,
        called=_display_text(item["productOrService"]),
        modifiers=_all_codes(item["modifier"]),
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
        amount = product.scaleb(-digits_of(resource.currency)).normalize()
        raise Refused("money.too_precise", f"{item.path}: {units:f} times its price is {amount:f}")
    return _require_bounded(item, int(product))


def _require_bounded(element: Member, minor_units: int) -> int:
    if abs(minor_units) > UINT_MAX:
        raise Refused("money.too_large", f"{element.path}: {minor_units} in all")
    return minor_units


def service_days(element: Member, prefix: str) -> Days:
    """Return the first and last day of `servicedDate`, `servicedPeriod` or `billablePeriod`."""
    day, period = element[f"{prefix}Date"], element[f"{prefix}Period"]
    if day:
        return day_in(day), day_in(day, last=True)
    first_day, last_day = day_in(period["start"]), day_in(period["end"], last=True)
    if (
        first_day and last_day and (first_day - last_day).days > 1
    ):  # The two ends may be in different time zones.
        raise period.refuse(f"the period ends on {last_day}, before its start on {first_day}")
    return first_day, last_day


def _display_text(concept: Member) -> str:
    return concept["text"].text() or next(
        (text for coding in concept["coding"] if (text := coding["display"].text())), ""
    )


def _all_codes(concepts: Member) -> Names:
    return bounded(name for concept in concepts for name in concept.codes())
