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
        is_guess: Whether the key was derived from the content, because the sender gave no number.
        is_update: Whether the message says that it changes an earlier version.
        cleared: The elements whose earlier values the message deletes.
    """

    topic: KeyParts
    name: KeyParts = ()
    is_list: bool = False
    version_ms: int | None = field(default=None, compare=False)
    series: KeyParts = field(default=(), compare=False)
    former: ResourceKey | None = field(default=None, compare=False)
    alias: KeyParts = field(default=(), compare=False)
    is_guess: bool = field(default=False, compare=False)
    is_update: bool = field(default=False, compare=False)
    cleared: tuple[str, ...] = field(default=(), compare=False)


def visit(segments: Sequence[Segment]) -> KeyParts:
    """Return a visit's key: its number, or else its start time, or else the message's key."""
    for segment in segments:
        if segment.name == "PV1":
            if _value(segment, 19):
                return ("visit", _value(segment, 19))
            if _value(segment, 44):
                return ("visit from", _value(segment, 44))
    return ("visit of", *message(segments[0]))


def message(header: Segment) -> KeyParts:
    """Return a message's key: its control ID and timestamp."""
    return (_value(header, 10), _value(header, 7))


def report(header: Segment, order: Order) -> ResourceKey:
    """Return the key of an order's report, preferring the filler's number to the placer's.

    The key includes the collection time, because one order may cover a series of measurements, and because small
    laboratories restart their numbering daily.
    """
    former_topic = _numbered(header, order)
    times = (
        _value(segment, field_number)
        for segment, field_number in ((order.request, 7), *((segment, 17) for segment in order.specimens))
    )
    collection_time = next(filter(None, times), "")
    # The last part of the key is the day of collection. Without an order number, nothing connects two reports.
    series = former_topic[:-1] if former_topic[0].startswith("order") else ()
    topic = (*former_topic, minute_of(collection_time)) if collection_time else former_topic
    placer = _number(2, order.request, order.common) if former_topic[0] == "order 3" else ()
    alias = ("order 2", *placer, *topic[3:]) if placer else ()
    return ResourceKey(
        topic,
        series=series,
        former=ResourceKey(former_topic) if collection_time else None,
        alias=alias,
        is_guess=not series,
    )


def result(obx: Segment, owner: ResourceKey) -> ResourceKey:
    """Return a result's key within its report or visit. It includes OBX-14 if that is not the report's own time."""
    series, observation_time = (_code(obx, 3), _value(obx, 4)), minute_of(_value(obx, 14))
    name = series if observation_time in ("", owner.topic[-1]) else (*series, observation_time)
    former_key = ResourceKey((owner.former or owner).topic, series)
    is_renamed = (former_key.topic, former_key.name) != (owner.topic, name)
    is_guess = owner.is_guess or owner.topic[0] == "measured"
    return replace(
        owner, name=name, series=series, former=former_key if is_renamed else None, is_guess=is_guess
    )


def request(header: Segment, order: Order) -> KeyParts:
    """Return an order's key, preferring the placer's number, because a new order has no filler's number yet."""
    for field_number in (2, 3):
        if number := _number(field_number, order.common, order.request):
            return (f"request {field_number}", *number)
    return ("request of", *message(header))


def request_alias(order: Order) -> KeyParts:
    """Return an order's alternative key, which uses the filler's number. It is empty unless the order has both a
    placer's and a filler's number.
    """
    placer, filler = (_number(field_number, order.common, order.request) for field_number in (2, 3))
    return ("request 3", *filler) if placer and filler else ()


def order_number(order: Order) -> str:
    """Return the number that `request` uses, or an empty string."""
    numbers = (
        _value(segment, field_number) for field_number in (2, 3) for segment in (order.common, order.request)
    )
    return next(filter(None, numbers), "")


def treatment(segment: Segment, topic: KeyParts) -> ResourceKey:
    """Return the key of a dispense (RXD) or an administration (RXA) within its order."""
    product = _code(segment, 2 if segment.name == "RXD" else 5)
    return ResourceKey(topic, (product, minute_of(_value(segment, 3))))


def diagnoses(visit_key: KeyParts, application: str) -> KeyParts:
    """Return the key of the diagnosis list that one sending application keeps for a visit."""
    return ("diagnoses", *visit_key, application)


def list_member(segment: Segment, visit_key: KeyParts, application: str) -> ResourceKey:
    """Return the key of a diagnosis or allergy, as a member of the list that the sending application keeps."""
    if segment.name == "DG1":
        name: KeyParts = (_value(segment, 20) or _code(segment, 3) or _value(segment, 4),)
        former_key = ResourceKey(("diagnoses", *visit_key), name)
        return ResourceKey(diagnoses(visit_key, application), name, is_list=True, former=former_key)
    number = _value(segment, 7) if segment.name == "IAM" else ""
    name = ("number", number) if number else (_code(segment, 3),)
    return ResourceKey(
        allergies(application), name, former=ResourceKey(("allergies",), name), is_guess=not number
    )


def allergies(application: str) -> KeyParts:
    """Return the key of the allergy list that one sending application keeps."""
    return ("allergies", application)


def snapshot_name(segment: Segment) -> str:
    """Return the name under which a later ADT message in a file repeats a segment. An allergy counts as repeated only
    if its content is the same.
    """
    fields = range(2, len(segment) + 1) if segment.name == "AL1" else ()
    return "|".join((segment.name, *map(segment.source, fields)))


def problem(prb: Segment) -> ResourceKey:
    """Return a problem's key: its number, or else its code."""
    return ResourceKey(("problem", _value(prb, 4) or _code(prb, 3)))


def procedure(pr1: Segment, visit_key: KeyParts) -> ResourceKey:
    """Return a procedure's key within its visit: its number, or else its code and time."""
    name = (_value(pr1, 19),) if _value(pr1, 19) else (_code(pr1, 3) or _value(pr1, 4), _value(pr1, 5))
    return ResourceKey(("procedures", *visit_key), name)


def appointment(sch: Segment, header: Segment) -> ResourceKey:
    """Return a booking's key: the filler's number, or else the placer's, or else the message's key."""
    number = _value(sch, 2) or _value(sch, 1)
    return ResourceKey(("appointment", number) if number else ("appointment of", *message(header)))


def referral(rf1: Segment, header: Segment) -> ResourceKey:
    """Return a referral's key: the number that its sender gave it, or else the message's key."""
    number = _value(rf1, 6)
    return ResourceKey(("referral", number) if number else ("referral of", *message(header)))


def vaccination(rxa: Segment, common: Segment | None) -> ResourceKey:
    """Return a vaccination's key: its order number, or else its date and vaccine."""
    number = _value(common, 3) or _value(common, 2)
    parts = (number,) if number not in ("", "9999") else (_value(rxa, 3)[:8], _value(rxa, 5))
    return ResourceKey(("vaccination", *parts))


def document_number(txa: Segment, field_number: int) -> str:
    """Return the number in TXA-12 or TXA-13. Some senders put it in the third component, or in the second."""
    return next(filter(None, (_value(txa, field_number, component) for component in (1, 3, 2))), "")


def document(number: str, header: Segment) -> KeyParts:
    """Return a document's key: its number, or else the message's key."""
    return ("document", number) if number else ("document of", *message(header))


def _numbered(header: Segment, order: Order) -> KeyParts:
    obr = order.request
    test_parts = ("", "", "") if obr is None else (_code(obr, 4), obr.peek(26, 0), _value(obr, 7)[:8])
    for field_number in (3, 2):
        if number := _number(field_number, obr, order.common):
            return (f"order {field_number}", *number, *test_parts)
    if _value(obr, 7):
        return ("taken", _value(obr, 7), *test_parts)
    return ("results of", *message(header), *test_parts)


def _number(field_number: int, *segments: Segment | None) -> KeyParts:
    """Return the first order number in this field of the segments, with its namespace, or else nothing."""
    return next(
        (
            (_value(segment, field_number), _value(segment, field_number, 2))
            for segment in segments
            if _value(segment, field_number)
        ),
        (),
    )


def _code(segment: Segment, field_number: int) -> str:
    return (
        _value(segment, field_number) or _value(segment, field_number, 2) or _value(segment, field_number, 4)
    )


def _value(segment: Segment | None, field_number: int, component: int = 1) -> str:
    return "" if segment is None else segment.peek(field_number, component, 1, 1)
