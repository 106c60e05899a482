"""Decide which resources one patient's segments become, by the message type."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from consilium.ingest.readers.hl7v2 import (
    confidentiality,
    identity,
    message_types,
    opt_outs,
    status_changes,
    updates,
)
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
    referrals,
)
from consilium.ingest.readers.hl7v2.results import ResultConverter
from consilium.ingest.readers.hl7v2.syntax import groups
from consilium.ingest.readers.hl7v2.syntax.datatypes import code_system, present, without_empty
from consilium.ingest.readers.hl7v2.syntax.groups import Order
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import time_ms
from consilium.ingest.validation.statements import gives_no_information, statement_of

_SUPERSEDED: Final = "a later message in the file replaces it"
_OVERRIDDEN: Final = "a later segment changes the same diagnosis"
_REPORTED: Final = frozenset("FCPAR")
"""The values of OBR-25 that show that an order has results, even if its message is not a result message."""


class Conversion:
    """Converts one patient's part of a message. `patient` is the reference to that patient."""

    def __init__(self, message: ParsedMessage, patient: str) -> None:
        self._message = message
        self._patient = patient
        self._visit_key = identity.visit(message.segments)
        self._results = ResultConverter(message)

    def drafts(self, is_latest: Callable[[str], bool]) -> Iterator[Draft]:
        """Yield each resource after those that it references. `is_latest` is as in `ResourceBuilder.build`."""
        event = self._message.event
        for draft in self._drafts(is_latest):
            if draft.value is not None:
                is_cancelled = draft.value.get("status") == "cancelled" and not draft.key.is_guess
                draft.key = replace(
                    draft.key,
                    is_update=is_cancelled or draft.key.is_update or updates.is_update(draft.sources, event),
                    cleared=updates.cleared_elements(draft.value["resourceType"], draft.sources, event),
                )
            yield draft

    def _drafts(self, is_latest: Callable[[str], bool]) -> Iterator[Draft]:
        message = self._message
        if not message.is_converted:
            return
        yield from opt_outs.drafts(message)
        if message.kind == "ADT":
            yield from self._visit(self._current_segments("PV1", is_latest))
        order_groups = groups.orders(
            message.segments, is_vaccination=message.kind in message_types.VACCINATIONS
        )
        if message.has_diagnosis_changes:
            yield from self._changed_diagnoses(order_groups)
        else:
            yield from self._diagnoses(order_groups, {*self._current_segments("DG1", is_latest)})
        yield from self._allergies({*self._current_segments("AL1", is_latest)})
        for prb in message.all("PRB"):
            yield Draft(
                conditions.problem(prb), replace(identity.problem(prb), version_ms=time_ms(prb, 2)), [prb]
            )
        for pr1 in message.all("PR1"):
            yield Draft(procedures.procedure(pr1), identity.procedure(pr1, self._visit_key), [pr1])
        if message.kind == "MDM":
            yield from self._document(order_groups)
            return
        if message.kind == "SIU":
            yield from self._appointment()
        if message.kind == "REF":
            for rf1 in message.all("RF1")[:1]:
                key, labels = (
                    identity.referral(rf1, message.header),
                    confidentiality.of_visit(message.segments),
                )
                yield Draft(referrals.referral(rf1, message.event), key, [rf1], labels)
        for order in sorted(
            order_groups, key=lambda group: bool(group.request and group.request.peek(26, 0))
        ):
            yield from self._order(order)

    def _current_segments(self, segment_name: str, is_latest: Callable[[str], bool]) -> list[Segment]:
        """Return the segments with this name, unless they are a snapshot that a later ADT message replaces."""
        current_segments = []
        for segment in self._message.all(segment_name):
            if self._message.kind != "ADT" or is_latest(identity.snapshot_name(segment)):
                current_segments.append(segment)
            else:
                segment.drop(_SUPERSEDED, is_clinical=False)
        return current_segments

    def _visit(self, visits: Sequence[Segment]) -> Iterator[Draft]:
        for pv1 in visits[:1]:
            resource = encounters.encounter(pv1, self._message.first("PV2"), self._message.event)
            if resource is not None:
                yield Draft(
                    resource,
                    ResourceKey(self._visit_key),
                    [pv1],
                    confidentiality.of_visit(self._message.segments),
                )

    def _diagnoses(self, order_groups: Sequence[Order], current_segments: set[Segment]) -> Iterator[Draft]:
        for order in order_groups:
            for dg1 in order.diagnoses:
                if dg1 in current_segments and dg1.has_content(dg1.source(3) + dg1.source(4)):
                    key = identity.list_member(dg1, self._visit_key, self._message.application)
                    if self._message.kind != "ADT":
                        key = ResourceKey(("diagnoses of", *self._subject(order)), key.name)
                    yield Draft(
                        conditions.diagnosis(dg1), key, [dg1], confidentiality.of_segments([order.common])
                    )

    def _changed_diagnoses(self, order_groups: Sequence[Order]) -> Iterator[Draft]:
        """Yield diagnoses that each change one entry of the list. Of several changes to one entry, the last counts."""
        later_drafts: dict[KeyParts, list[Draft]] = {}
        drafts = []
        diagnoses = [(dg1, order.common) for order in order_groups for dg1 in order.diagnoses]
        for dg1, orc in reversed(diagnoses):
            is_numbered, is_deleted = bool(dg1.peek(20)), dg1.peek(21).upper() == "D"
            if not (dg1.has_content(dg1.source(3) + dg1.source(4)) or (is_numbered and is_deleted)):
                continue
            key = identity.list_member(dg1, self._visit_key, self._message.application)
            draft = Draft(
                conditions.diagnosis(dg1, needs_code=not is_deleted),
                replace(key, is_list=False, is_guess=not is_numbered),
                [dg1],
                confidentiality.of_segments([orc]),
            )
            namesakes = later_drafts.setdefault(key.name, [])
            if later := next((other for other in namesakes if _overrides(other, draft)), None):
                dg1.drop(_OVERRIDDEN, is_clinical=False)
                later.key = replace(later.key, is_update=True)
            else:
                namesakes.append(draft)
                drafts.append(draft)
        return reversed(drafts)

    def _subject(self, order: Order) -> KeyParts:
        """Return the key of what a message is about: an order, a booking, or else the visit."""
        if order.common or order.request:
            return identity.request(self._message.header, order)
        sch = self._message.first("SCH")
        return self._visit_key if sch is None else identity.appointment(sch, self._message.header).topic

    def _allergies(self, current_segments: set[Segment]) -> Iterator[Draft]:
        entries: list[list[Segment]] = []
        for segment in self._message.segments:
            if segment.name == "IAM" or segment in current_segments:
                entries.append([segment])
            elif segment.name == "IAR" and entries:
                entries[-1].append(segment)
        for allergy_segment, *reactions in entries:
            key = identity.list_member(allergy_segment, self._visit_key, self._message.application)
            resource = allergies.allergy(allergy_segment, reactions)
            if resource is not None and gives_no_information(resource):
                allergy_segment.drop("it says only that the allergies are unknown", is_clinical=False)
            else:
                yield Draft(resource, key, [allergy_segment, *reactions])

    def _document(self, order_groups: Sequence[Order]) -> Iterator[Draft]:
        message = self._message
        contents = message.all("OBX")
        requests = [segment for order in order_groups for segment in present(order.common, order.request)]
        for txa in message.all("TXA")[:1]:
            resource = documents.document(txa, contents, requests, message.event)
            if resource is None and (message.event == "T11" or txa.peek(19).upper() in ("CA", "OB")):
                txa.drop("it withdraws a document", is_clinical=False)
                continue
            key = ResourceKey(identity.document(identity.document_number(txa, 12), message.header))
            yield Draft(resource, key, [txa, *contents], confidentiality.of_segments(requests))

    def _appointment(self) -> Iterator[Draft]:
        message = self._message
        details = [segment for segment in message.segments if segment.name in appointments.SEGMENTS]
        for sch in message.all("SCH")[:1]:
            resource = appointments.appointment(sch, details, message.event, self._patient)
            key = identity.appointment(sch, message.header)
            yield Draft(resource, key, [sch, *details], confidentiality.of_visit(message.segments))

    def _order(self, order: Order) -> Iterator[Draft]:
        message_type, obr = self._message.kind, order.request
        if message_type in message_types.ORDERS and status_changes.new_status(order):
            status_changes.report_rest(order)
            yield from self._results.observations(order, self._order_key(order), {})
        elif order.treatments:
            yield from self._treatments(order)
        elif obr is None:
            if order.common is not None and message_type in message_types.ORDERS:
                order.common.drop("the order names no service or medication, so no record was changed")
            yield from self._unordered(order)
        elif message_type in message_types.RESULTS or (
            order.results and (message_type not in message_types.ORDERS or obr.peek(25).upper() in _REPORTED)
        ):
            yield from self._results.report(order, obr)
        else:
            yield from self._request(order, obr)

    def _unordered(self, order: Order) -> Iterator[Draft]:
        """Yield the specimens and observations that belong to no OBR segment."""
        header = self._message.header
        is_of_visit = order.common is None and self._message.kind not in message_types.RESULTS
        key = ResourceKey(("measured", *self._visit_key)) if is_of_visit else identity.report(header, order)
        if order.results or self._message.first("OBR") is None:
            yield from self._results.specimens(order, key)
        yield from self._results.observations(order, None if is_of_visit else key, {})

    def _request(self, order: Order, obr: Segment) -> Iterator[Draft]:
        key = self._order_key(order)
        yield from self._results.specimens(order, key)
        resource = orders.service_request(order, obr)
        resource = resource and resource | without_empty(specimen=self._results.specimen_references(order))
        sources = [*present(order.common), obr, *order.timings]
        yield Draft(resource, replace(key, name=(obr.peek(4) or obr.peek(4, 2),)), sources)
        yield from self._results.observations(order, key, {})

    def _treatments(self, order: Order) -> Iterator[Draft]:
        key, labels = self._order_key(order), confidentiality.of_segments([order.common])
        events = [treatment for treatment in order.treatments if treatment.head.name in ("RXA", "RXD")]
        common_fields = {}
        for treatment in events:
            sources = [treatment.head, *treatment.details]
            if treatment.head.name == "RXD":
                resource, treatment_key = (
                    medications.medication_dispense(order, treatment),
                    identity.treatment(treatment.head, key.topic),
                )
            elif self._is_vaccination(treatment.head):
                resource, treatment_key = (
                    immunizations.immunization(order, treatment),
                    identity.vaccination(treatment.head, order.common),
                )
                former_key = identity.report(self._message.header, replace(order, request=None))
                key = replace(treatment_key, former=former_key)
            else:
                resource = medications.medication_administration(order, treatment)
                treatment_key = identity.treatment(treatment.head, key.topic)
            draft = Draft(resource, treatment_key, sources, labels)
            yield draft
            common_fields = {"partOf": [{"reference": draft.reference}]} if draft.reference else {}
        for request in () if events else groups.medication_orders(order):
            sources = [
                part
                for treatment in request.treatments
                for part in (treatment.head, *treatment.details)
                if treatment.head.name != "RXG"
            ]
            yield Draft(
                medications.medication_request(request),
                key,
                [*present(order.common), *sources, *order.timings],
            )
        yield from self._results.observations(order, key, common_fields)

    def _is_vaccination(self, rxa: Segment) -> bool:
        return self._message.kind in message_types.VACCINATIONS or code_system(rxa.peek(5, 3)) == code_system(
            "CVX"
        )

    def _order_key(self, order: Order) -> ResourceKey:
        return ResourceKey(identity.request(self._message.header, order), alias=identity.request_alias(order))


def _overrides(later: Draft, earlier: Draft) -> bool:
    """Return whether two changes with one number or code mean the same diagnosis. Two additions may both apply."""
    if not earlier.key.is_guess:
        return True
    is_change = any(updates.is_update(draft.sources, "") for draft in (later, earlier))
    return is_change and not statement_of(later.value or {}).conflicts_with(statement_of(earlier.value or {}))
