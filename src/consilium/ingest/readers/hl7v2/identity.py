"""Derive stable keys for a sender's visits, orders, results, list entries and documents.

HL7 v2 has no resource ids, but a correction must be matched to its earlier version. The keys use the sender's order,
visit and document numbers, and the codes in repeated lists. Stored records are named after them, so a key that changes
must keep its earlier form in `ResourceKey.former`.

Sources: HL7 v2.5.1 chapters 3 (PV1-19, IAM-7), 4 (ORC-2, ORC-3), 6 (DG1-20), 7 (OBR-2, OBR-3, OBR-26, OBX-3, OBX-4),
9 (TXA-12), 10 (SCH-1, SCH-2) and 12 (PRB-4).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import minute_of

KeyParts = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ResourceKey:
    """A resource's key: its `topic` (a report, order, visit or list) and its `name` within the topic.

    Attributes:
        is_list: Whether the message carries the whole topic, so that omitted members are retracted.
        version_ms: When the sender issued this version, if the message says so.
        series: The key without its time, which a result or report shares with other measurements of the same test.
        former: The key under which release ef180154 stored the resource, if it differs.
        alias: The topic under the order's other number, if the message has both the placer's and the filler's.
    """

    topic: KeyParts
    name: KeyParts = ()
    is_list: bool = False
    version_ms: int | None = field(default=None, compare=False)
    series: KeyParts = field(default=(), compare=False)
    former: ResourceKey | None = field(default=None, compare=False)
    alias: KeyParts = field(default=(), compare=False)


def visit(segments: Sequence[Segment]) -> KeyParts:
    """Return a visit's key: its number, or else its start time, or else the message's key."""
    for one in segments:
        if one.name == "PV1":
            if _value(one, 19):
                return ("visit", _value(one, 19))
            if _value(one, 44):
                return ("visit from", _value(one, 44))
    return ("visit of", *message(segments[0]))


def message(header: Segment) -> KeyParts:
    """Return a message's key: its control ID and timestamp."""
    return (_value(header, 10), _value(header, 7))


def report(header: Segment, order: Order) -> ResourceKey:
    """Return the key of an order's report, preferring the filler's number to the placer's.

    The key includes the collection time, because one order may cover a series of measurements, and because small
    laboratories restart their numbering daily.
    """
    former = _numbered(header, order)
    times = (
        _value(one, place) for one, place in ((order.request, 7), *((one, 17) for one in order.specimens))
    )
    collected = next(filter(None, times), "")
    # The last part of the key is the day of collection. Without an order number, nothing connects two reports.
    series = former[:-1] if former[0].startswith("order") else ()
    topic = (*former, minute_of(collected)) if collected else former
    placer = _number(2, order.request, order.common) if former[0] == "order 3" else ()
    alias = ("order 2", *placer, *topic[3:]) if placer else ()
    return ResourceKey(topic, series=series, former=ResourceKey(former) if collected else None, alias=alias)


def result(obx: Segment, owner: ResourceKey) -> ResourceKey:
    """Return a result's key within its report or visit. It includes OBX-14 if that is not the report's own time."""
    series, observed = (_code(obx, 3), _value(obx, 4)), minute_of(_value(obx, 14))
    name = series if observed in ("", owner.topic[-1]) else (*series, observed)
    former = ResourceKey((owner.former or owner).topic, series)
    is_renamed = (former.topic, former.name) != (owner.topic, name)
    return replace(owner, name=name, series=series, former=former if is_renamed else None)


def request(header: Segment, order: Order) -> KeyParts:
    """Return an order's key, preferring the placer's number, because a new order has no filler's number yet."""
    for place in (2, 3):
        if number := _number(place, order.common, order.request):
            return (f"request {place}", *number)
    return ("request of", *message(header))


def request_alias(order: Order) -> KeyParts:
    """Return the key that an order with both numbers has in a message with only the filler's, or else nothing."""
    placer, filler = (_number(place, order.common, order.request) for place in (2, 3))
    return ("request 3", *filler) if placer and filler else ()


def order_number(order: Order) -> str:
    """Return the number that `request` uses, or an empty string."""
    numbers = (_value(one, place) for place in (2, 3) for one in (order.common, order.request))
    return next(filter(None, numbers), "")


def treatment(one: Segment, topic: KeyParts) -> ResourceKey:
    """Return the key of a dispense (RXD) or an administration (RXA) within its order."""
    product = _code(one, 2 if one.name == "RXD" else 5)
    return ResourceKey(topic, (product, minute_of(_value(one, 3))))


def diagnoses(stay: KeyParts, application: str) -> KeyParts:
    """Return the topic of one application's list of a visit's diagnoses."""
    return ("diagnoses", *stay, application)


def in_a_list(one: Segment, stay: KeyParts, application: str) -> ResourceKey:
    """Return the key of a diagnosis or allergy, as a member of the list that the sending application keeps."""
    name: KeyParts
    if one.name == "DG1":
        name = (_value(one, 20) or _code(one, 3) or _value(one, 4),)
        topic, former = diagnoses(stay, application), ResourceKey(("diagnoses", *stay), name)
    else:
        number = _value(one, 7) if one.name == "IAM" else ""
        name = ("number", number) if number else (_code(one, 3),)
        topic, former = ("allergies", application), ResourceKey(("allergies",), name)
    return ResourceKey(topic, name, is_list=True, former=former)


def problem(prb: Segment) -> ResourceKey:
    """Return a problem's key: its number, or else its code."""
    return ResourceKey(("problem", _value(prb, 4) or _code(prb, 3)))


def procedure(pr1: Segment, stay: KeyParts) -> ResourceKey:
    """Return a procedure's key within its visit: its number, or else its code and time."""
    name = (_value(pr1, 19),) if _value(pr1, 19) else (_code(pr1, 3) or _value(pr1, 4), _value(pr1, 5))
    return ResourceKey(("procedures", *stay), name)


def appointment(sch: Segment, header: Segment) -> ResourceKey:
    """Return a booking's key: the filler's number, or else the placer's, or else the message's key."""
    number = _value(sch, 2) or _value(sch, 1)
    return ResourceKey(("appointment", number) if number else ("appointment of", *message(header)))


def vaccination(one: Segment, common: Segment | None) -> ResourceKey:
    """Return a vaccination's key: its order number, or else its date and vaccine."""
    number = _value(common, 3) or _value(common, 2)
    parts = (number,) if number not in ("", "9999") else (_value(one, 3)[:8], _value(one, 5))
    return ResourceKey(("vaccination", *parts))


def document(number: str, header: Segment) -> KeyParts:
    """Return a document's key: its number, or else the message's key."""
    return ("document", number) if number else ("document of", *message(header))


def _numbered(header: Segment, order: Order) -> KeyParts:
    obr = order.request
    examined = ("", "", "") if obr is None else (_code(obr, 4), obr.peek(26, 0), _value(obr, 7)[:8])
    for place in (3, 2):
        if number := _number(place, obr, order.common):
            return (f"order {place}", *number, *examined)
    if _value(obr, 7):
        return ("taken", _value(obr, 7), *examined)
    return ("results of", *message(header), *examined)


def _number(place: int, *segments: Segment | None) -> KeyParts:
    """Return the first order number in this field of the segments, with its namespace, or else nothing."""
    return next(((_value(one, place), _value(one, place, 2)) for one in segments if _value(one, place)), ())


def _code(segment: Segment, place: int) -> str:
    return _value(segment, place) or _value(segment, place, 2) or _value(segment, place, 4)


def _value(segment: Segment | None, place: int, component: int = 1) -> str:
    return "" if segment is None else segment.peek(place, component, 1, 1)
