"""Detect orders that a message cancels, discontinues, holds, releases or completes without repeating them.

Source: HL7 v2.5.1 chapter 4.5.1 (ORC-1, ORC-5).
"""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.hl7v2 import identity, message_types
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.resources.orders import order_status
from consilium.ingest.readers.hl7v2.syntax import groups
from consilium.ingest.readers.hl7v2.syntax.groups import Order

_NEEDS_CONTENT: Final = frozenset({"NW", "RO", "XO", "XX", "CH", "PA"})
"""The order control codes that create or modify an order, so that a status alone would not convey them."""
_PRODUCTS: Final = {"RXO": (1, 6), "RXE": (2,)}
_REASON, _CONFIDENTIALITY = 16, 28


def of_message(message: ParsedMessage) -> list[tuple[Order, str]]:
    """Return the orders whose status alone the message changes, each with its new status."""
    order_groups = (
        groups.orders(message.segments, is_vaccination=False) if message.kind in message_types.ORDERS else []
    )
    return [(order, status) for order in order_groups if (status := new_status(order))]


def new_status(order: Order) -> str | None:
    """Return an order's new status if the message changes only the status: it has an order number but no service or
    medication. Otherwise return None.
    """
    orc, obr = order.common, order.request
    if orc is None or orc.peek(1).upper() in _NEEDS_CONTENT or not identity.order_number(order):
        return None
    if obr is not None and obr.has_content(obr.source(4)):
        return None
    for treatment in order.treatments:
        fields = _PRODUCTS.get(treatment.head.name)
        if (
            fields is None
            or treatment.all("RXC")
            or any(treatment.head.has_content(treatment.head.source(field)) for field in fields)
        ):
            return None
    status = order_status(orc)
    return None if status == "unknown" else status


def both_numbers(order: Order) -> tuple[str, ...]:
    """Return an order's different numbers, if it has several. A status message often assigns the filler's."""
    segments = filter(None, (order.common, order.request))
    numbers = {segment.peek(field) for segment in segments for field in (2, 3)} - {""}
    return tuple(sorted(numbers)) if len(numbers) > 1 else ()


def report_rest(order: Order) -> None:
    """Report a status change's segments as unconverted. A reason, a comment or a confidentiality code needs review."""
    for segment in filter(
        None, (order.common, order.request, *(treatment.head for treatment in order.treatments))
    ):
        has_more = segment.name == "ORC" and any(
            segment.peek(field, 0) for field in (_REASON, _CONFIDENTIALITY)
        )
        segment.drop("only the order's new status is applied", is_clinical=has_more or bool(segment.notes))
