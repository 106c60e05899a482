"""Find the unconverted content that belongs to each record of a message."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from itertools import islice
from typing import Final

from consilium.formats.fhir.values import parts
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2 import leftovers, message_types
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.syntax import groups
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.marking import LOST_ENTRIES_MAX
from consilium.ingest.readers.unconverted import Quotation

_REQUESTS: Final = ("MedicationRequest", "ServiceRequest")
_MEDICATION_EVENTS: Final = ("MedicationDispense", "MedicationAdministration")


class RecordSources:
    """Relates the records of one patient's part of a message to the segments that can change their meaning."""

    def __init__(self, message: ParsedMessage) -> None:
        self._message = message
        self._of_specimens: dict[str, list[Quotation]] = {}
        self._quoted_segments: set[Segment] = set()

    def quotations(self, fields: Json, url: str, sources: Sequence[Segment]) -> list[Quotation]:
        """Return what a record lacks, once its mapping has run. A result also lacks what its specimen lacks."""
        resource_type, header = fields["resourceType"], self._message.header
        if resource_type == "Specimen":
            # The unconverted fields of an OBR belong to its report or order.
            specimen_segments = (segment for segment in sources if segment.name == "SPM")
            self._of_specimens[url] = leftovers.quotations(specimen_segments, header)
            return self._of_specimens[url]
        segments = dict.fromkeys(sources)
        if resource_type in (*_REQUESTS, *_MEDICATION_EVENTS, "Immunization"):
            segments |= dict.fromkeys(self._rest_of_order(resource_type, sources))
            for segment in segments:
                segment.is_of_order = True
        self._quoted_segments.update(segments)
        specimen_urls = (reference["reference"] for reference in parts(fields.get("specimen")))
        return [
            *leftovers.quotations(segments, header),
            *(quotation for specimen_url in specimen_urls for quotation in self._of_specimens[specimen_url]),
        ]

    def lost_entries(self) -> list[tuple[Segment, Quotation]]:
        """Return the facts that no record has or quotes. Call this after all of the message's records are built."""
        segments = (segment for segment in self._message.segments if segment not in self._quoted_segments)
        return list(islice(leftovers.lost_entries(segments, self._message.header), LOST_ENTRIES_MAX))

    def _rest_of_order(self, resource_type: str, sources: Sequence[Segment]) -> list[Segment]:
        """Return the segments of a record's order that have no record of their own."""
        order = next((self._orders[segment] for segment in sources if segment in self._orders), Order())
        is_event = resource_type in _MEDICATION_EVENTS
        treatments = [
            treatment
            for name in (("RXO", "RXE") if is_event else ("RXG",))
            for treatment in order.treatments_of(name)
        ]
        return [
            *(order.timings if is_event and treatments else ()),
            *(segment for treatment in treatments for segment in (treatment.head, *treatment.details)),
            *order.others,
        ]

    @cached_property
    def _orders(self) -> dict[Segment, Order]:
        message = self._message
        return {
            segment: order
            for order in groups.orders(
                message.segments, is_vaccination=message.kind in message_types.VACCINATIONS
            )
            for segment in (order.request, *(treatment.head for treatment in order.treatments))
            if segment is not None
        }
