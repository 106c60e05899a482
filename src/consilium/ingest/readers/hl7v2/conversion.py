"""Decide which resources one patient's segments become, by the message type."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from consilium.ingest.readers.hl7v2 import confidentiality, identity, message_types, status_changes
from consilium.ingest.readers.hl7v2.drafts import Draft
from consilium.ingest.readers.hl7v2.identity import KeyParts, ResourceKey
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.hl7v2.resources import (
    allergies,
    appointments,
    conditions,
    documents,
    encounters,
    immunizations,
    medications,
    orders,
    procedures,
)
from consilium.ingest.readers.hl7v2.results import ResultConverter
from consilium.ingest.readers.hl7v2.syntax import groups
from consilium.ingest.readers.hl7v2.syntax.datatypes import code_system, present, without_empty
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import time_ms

_SUPERSEDED: Final = "a later message in the file replaces it"
_REPORTED: Final = frozenset("FCPAR")
"""The values of OBR-25 that show that an order in another type of message has results."""


class Conversion:
    """Converts one patient's part of a message. `patient` is the reference to that patient."""

    def __init__(self, message: ParsedMessage, patient: str) -> None:
        self._message = message
        self._patient = patient
        self._stay = identity.visit(message.segments)
        self._results = ResultConverter(message)

    def drafts(self, stands: Callable[[str], bool]) -> Iterator[Draft]:
        """Yield each resource after those that it references. `stands` is as in `ResourceBuilder.made`."""
        message = self._message
        if not message.is_converted:
            return
        if message.kind == "ADT":
            yield from self._visit(self._current("PV1", stands))
        grouped = groups.orders(message.segments, is_vaccination=message.kind in message_types.VACCINATIONS)
        yield from self._diagnoses(grouped, {*self._current("DG1", stands)})
        yield from self._allergies({*self._current("AL1", stands)})
        for prb in message.all("PRB"):
            yield Draft(
                conditions.problem(prb), replace(identity.problem(prb), version_ms=time_ms(prb, 2)), [prb]
            )
        for pr1 in message.all("PR1"):
            yield Draft(procedures.procedure(pr1), identity.procedure(pr1, self._stay), [pr1])
        if message.kind == "MDM":
            yield from self._document(grouped)
            return
        if message.kind == "SIU":
            yield from self._appointment()
        for order in sorted(grouped, key=lambda one: bool(one.request and one.request.peek(26, 0))):
            yield from self._order(order)

    def _current(self, name: str, stands: Callable[[str], bool]) -> list[Segment]:
        """Return the segments with this name, unless they are a snapshot that a later ADT message replaces."""
        found = self._message.all(name)
        if self._message.kind != "ADT" or not found or stands(name):
            return found
        for one in found:
            one.drop(_SUPERSEDED, is_clinical=False)
        return []

    def _visit(self, visits: Sequence[Segment]) -> Iterator[Draft]:
        for pv1 in visits[:1]:
            value = encounters.encounter(pv1, self._message.first("PV2"), self._message.event)
            if value is not None:
                yield Draft(
                    value, ResourceKey(self._stay), [pv1], confidentiality.of_visit(self._message.segments)
                )

    def _diagnoses(self, grouped: Sequence[Order], current: set[Segment]) -> Iterator[Draft]:
        for order in grouped:
            for dg1 in order.diagnoses:
                if dg1 in current and dg1.has_content(dg1.source(3) + dg1.source(4)):
                    key = identity.in_a_list(dg1, self._stay, self._message.application)
                    if self._message.kind != "ADT":
                        key = ResourceKey(("diagnoses of", *self._subject(order)), key.name)
                    yield Draft(
                        conditions.diagnosis(dg1), key, [dg1], confidentiality.of_segments([order.common])
                    )

    def _subject(self, order: Order) -> KeyParts:
        """Return the key of what a message is about: an order, a booking, or else the visit."""
        if order.common or order.request:
            return identity.request(self._message.header, order)
        sch = self._message.first("SCH")
        return self._stay if sch is None else identity.appointment(sch, self._message.header).topic

    def _allergies(self, current: set[Segment]) -> Iterator[Draft]:
        entries: list[list[Segment]] = []
        for one in self._message.segments:
            if one.name == "IAM" or one in current:
                entries.append([one])
            elif one.name == "IAR" and entries:
                entries[-1].append(one)
        for first, *reactions in entries:
            key = identity.in_a_list(first, self._stay, self._message.application)
            is_list = first.name == "AL1" and self._message.kind == "ADT"
            yield Draft(
                allergies.allergy(first, reactions), replace(key, is_list=is_list), [first, *reactions]
            )

    def _document(self, grouped: Sequence[Order]) -> Iterator[Draft]:
        message = self._message
        contents = message.all("OBX")
        requests = [one for order in grouped for one in present(order.common, order.request)]
        for txa in message.all("TXA")[:1]:
            value = documents.document(txa, contents, requests, message.event)
            if value is None and (message.event == "T11" or txa.peek(19).upper() in ("CA", "OB")):
                txa.drop("it withdraws a document", is_clinical=False)
                continue
            key = ResourceKey(identity.document(txa.peek(12, part=1), message.header))
            yield Draft(value, key, [txa, *contents], confidentiality.of_segments(requests))

    def _appointment(self) -> Iterator[Draft]:
        message = self._message
        details = [one for one in message.segments if one.name in appointments.SEGMENTS]
        for sch in message.all("SCH")[:1]:
            value = appointments.appointment(sch, details, message.event, self._patient)
            key = identity.appointment(sch, message.header)
            yield Draft(value, key, [sch, *details], confidentiality.of_visit(message.segments))

    def _order(self, order: Order) -> Iterator[Draft]:
        kind, obr = self._message.kind, order.request
        if kind in message_types.ORDERS and status_changes.new_status(order):
            status_changes.report_rest(order)
            yield from self._results.observations(order, self._order_key(order), {})
        elif order.treatments:
            yield from self._treatments(order)
        elif obr is None:
            if order.common is not None and kind in message_types.ORDERS:
                order.common.drop("the order names no service or medication, so no record was changed")
            yield from self._unordered(order)
        elif kind in message_types.RESULTS or (
            order.results and (kind not in message_types.ORDERS or obr.peek(25).upper() in _REPORTED)
        ):
            yield from self._results.report(order, obr)
        else:
            yield from self._request(order, obr)

    def _unordered(self, order: Order) -> Iterator[Draft]:
        """Yield the specimens and observations that belong to no request."""
        header = self._message.header
        is_of_visit = order.common is None and self._message.kind not in message_types.RESULTS
        key = ResourceKey(("measured", *self._stay)) if is_of_visit else identity.report(header, order)
        if order.results or self._message.first("OBR") is None:
            yield from self._results.specimens(order, key)
        yield from self._results.observations(order, None if is_of_visit else key, {})

    def _request(self, order: Order, obr: Segment) -> Iterator[Draft]:
        key = self._order_key(order)
        yield from self._results.specimens(order, key)
        value = orders.service_request(order, obr)
        value = value and value | without_empty(specimen=self._results.specimen_references(order))
        sources = [*present(order.common), obr, *order.timings]
        yield Draft(value, replace(key, name=(obr.peek(4) or obr.peek(4, 2),)), sources)
        yield from self._results.observations(order, key, {})

    def _treatments(self, order: Order) -> Iterator[Draft]:
        key, labels = self._order_key(order), confidentiality.of_segments([order.common])
        events = [one for one in order.treatments if one.head.name in ("RXA", "RXD")]
        shared = {}
        for one in events:
            sources = [one.head, *one.details]
            if one.head.name == "RXD":
                value, name = (
                    medications.medication_dispense(order, one),
                    identity.treatment(one.head, key.topic),
                )
            elif self._is_vaccination(one.head):
                value, name = (
                    immunizations.immunization(order, one),
                    identity.vaccination(one.head, order.common),
                )
                former = identity.report(self._message.header, replace(order, request=None))
                key = replace(name, former=former)
            else:
                value = medications.medication_administration(order, one)
                name = identity.treatment(one.head, key.topic)
            draft = Draft(value, name, sources, labels)
            yield draft
            shared = {"partOf": [{"reference": draft.reference}]} if draft.reference else {}
        for request in () if events else groups.medication_orders(order):
            sources = [
                part
                for one in request.treatments
                for part in (one.head, *one.details)
                if one.head.name != "RXG"
            ]
            yield Draft(
                medications.medication_request(request),
                key,
                [*present(order.common), *sources, *order.timings],
            )
        yield from self._results.observations(order, key, shared)

    def _is_vaccination(self, rxa: Segment) -> bool:
        return self._message.kind in message_types.VACCINATIONS or code_system(rxa.peek(5, 3)) == code_system(
            "CVX"
        )

    def _order_key(self, order: Order) -> ResourceKey:
        return ResourceKey(identity.request(self._message.header, order), alias=identity.request_alias(order))
