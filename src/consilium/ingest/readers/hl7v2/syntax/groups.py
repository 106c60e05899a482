"""Group a patient's segments by the order that they belong to.

Sources: the message structures of HL7 v2.5.1 chapters 4 and 7.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from consilium.ingest.readers.hl7v2.syntax.segments import Segment

_PHARMACY: Final = frozenset({"RXO", "RXE", "RXD", "RXG", "RXA"})
_DETAILS: Final = frozenset({"TQ1", "RXR", "RXC"})
_SEPARATE: Final = frozenset({"AL1", "IAM", "IAR", "PRB", "PR1", "NTE"})
"""The segments that belong to another record or segment, wherever they occur."""


@dataclass(slots=True)
class Treatment:
    """A pharmacy segment with the timings (TQ1), routes (RXR) and components (RXC) that follow it."""

    head: Segment
    details: list[Segment] = field(default_factory=list)

    def all(self, name: str) -> list[Segment]:
        """Return the details with this name."""
        return [segment for segment in self.details if segment.name == name]


@dataclass(slots=True)
class Order:
    """An order's segments. Those that precede a patient's first order form one without `common` and `request`.

    Attributes:
        common: The ORC segment.
        request: The OBR segment.
        timings: The TQ1 segments that precede any treatment.
        others: The segments that have no mapping, such as TQ2.
    """

    common: Segment | None = None
    request: Segment | None = None
    timings: list[Segment] = field(default_factory=list)
    treatments: list[Treatment] = field(default_factory=list)
    results: list[Segment] = field(default_factory=list)
    specimens: list[Segment] = field(default_factory=list)
    diagnoses: list[Segment] = field(default_factory=list)
    others: list[Segment] = field(default_factory=list)

    def treatments_of(self, name: str) -> list[Treatment]:
        """Return the treatments whose first segment has this name."""
        return [treatment for treatment in self.treatments if treatment.head.name == name]

    def add(self, segment: Segment) -> None:
        """Add a segment other than ORC and OBR."""
        name = segment.name
        if name in _PHARMACY:
            self.treatments.append(Treatment(segment))
        elif name in _DETAILS and self.treatments:
            self.treatments[-1].details.append(segment)
            # One route follows all the RXA segments of an administration.
            for treatment in reversed(self.treatments[:-1]) if name == "RXR" else ():
                if treatment.details or not treatment.head.name == self.treatments[-1].head.name == "RXA":
                    break
                treatment.details.append(segment)
        else:
            segments_by_name = {
                "TQ1": self.timings,
                "OBX": self.results,
                "SPM": self.specimens,
                "DG1": self.diagnoses,
            }
            if name in segments_by_name:
                segments_by_name[name].append(segment)
            elif name not in _SEPARATE and (self.common or self.request or self.treatments):
                self.others.append(segment)


def medication_orders(order: Order) -> list[Order]:
    """Split an order in which a sender lists several medications (RXE or RXO) under one ORC."""
    names = {treatment.head.name for treatment in order.treatments}
    if names in ({"RXE"}, {"RXO"}):
        return [replace(order, treatments=[treatment]) for treatment in order.treatments]
    return [order]


def orders(segments: Sequence[Segment], *, is_vaccination: bool) -> list[Order]:
    """Group segments into orders. If `is_vaccination` is set, each RXA has its own observations."""
    order_groups = [Order()]
    names = [segment.name for segment in segments if segment.name in ("ORC", "OBR", "SPM")]
    is_by_specimen = names[:1] == ["SPM"]  # In OUL^R22 and OML^O33, a specimen precedes its orders.
    is_request_first = [name for name in names if name != "SPM"][:2] == ["OBR", "ORC"]
    specimens: list[Segment] = []
    for segment in segments:
        last_order = order_groups[-1]
        if segment.name == "SPM" and is_by_specimen:
            specimens = [segment]
            order_groups.append(Order(specimens=specimens))
        elif segment.name == "ORC":
            if (
                is_request_first
                and last_order.request is not None
                and last_order.common is None
                and not last_order.results
            ):
                last_order.common = segment
            else:
                is_request_first = False
                order_groups.append(Order(segment, specimens=[*specimens]))
        elif segment.name == "OBR":
            if last_order.common is not None and last_order.request is None and not last_order.results:
                last_order.request = segment
            else:
                order_groups.append(
                    Order(None if is_request_first else last_order.common, segment, specimens=[*specimens])
                )
        else:
            if segment.name == "RXA" and is_vaccination and (last_order.treatments or last_order.results):
                order_groups.append(Order(last_order.common))
            order_groups[-1].add(segment)
    return order_groups
