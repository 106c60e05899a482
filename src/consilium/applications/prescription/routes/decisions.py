"""The routes with which a prescriber decides about any medicine in a chart, and records a review of the list.

For example, Dr Lee stops the ramipril that a hospital ordered. Her institution files her decision, ends its own
prescriptions of ramipril, and sends a notice to the hospital, which then suspends its own.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated, Any, Final, Literal

import msgspec

from consilium.appkit import (
    Context,
    PersonChart,
    Request,
    Response,
    RouteError,
    fhir_problems,
    filing,
    members,
    sensitive_terms,
    sensitivity,
)
from consilium.applications.prescription import contract
from consilium.applications.prescription.client import SlipStatus
from consilium.applications.prescription.database import restrictions
from consilium.applications.prescription.database.restrictions import Action, Restriction
from consilium.applications.prescription.errors import BAD_DECISION, NO_EARLIER_ORDER
from consilium.applications.prescription.routes import confirmations, decision_effects, decision_lines
from consilium.applications.prescription.routes.decision_lines import Audience, Line, Record
from consilium.applications.prescription.routes.ordering import Id
from consilium.applications.prescription.routes.shared import is_readable, store_of
from consilium.applications.prescription.workflows import chart_entries
from consilium.applications.prescription.workflows.dispensing_point import portal_dispensing_point
from consilium.client import notify
from consilium.contracts.api import classes
from consilium.database import DatabaseTransaction
from consilium.formats import decision_records, dosage_text, encode_document, values

REQUEST_SYSTEM: Final = "urn:consilium:prescription:decision"
NEUTRAL_REASON: Final = "Clinical decision"
"""Stands in for a sensitive reason. It is also the portal's default, so it does not show that there is another."""
DOSAGE_STEPS_MAX: Final = 20
_ACTIONS: Final[dict[str, Action]] = {"stop": "end", "change": "end", "pause": "pause", "resume": "resume"}
_ORDER_ID: Final = re.compile(rf"{chart_entries.ID_PREFIX}([0-9a-f]{{32}})")


class Decision(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A decision about a medicine. It applies to all records on that medicine's line.

    Attributes:
        record: One of those records, such as `MedicationRequest/<id>`. For a change, it names the product to take.
        reason: Why the prescriber decided so. Only `confirm` needs none.
        is_reason_sensitive: Whether to restrict the reason even if it has no sensitive keyword.
        dosage: The new FHIR Dosage elements of a change.
        medication: The CodeableConcept of another strength or brand to which a change switches. It needs a `text`.
    """

    patient: Id
    record: Annotated[str, msgspec.Meta(max_length=100)]
    kind: Literal["stop", "pause", "resume", "change", "confirm"]
    reason: Annotated[str, msgspec.Meta(max_length=500, pattern=r"\A[^\x00]*\Z")] = ""
    is_reason_sensitive: bool = False
    dosage: Annotated[list[dict[str, Any]], msgspec.Meta(max_length=DOSAGE_STEPS_MAX)] = []
    medication: dict[str, Any] | None = None

    def __post_init__(self) -> None:
        if self.kind != "confirm" and not self.reason.strip():
            raise ValueError("give a `reason`")
        if (self.kind == "change") != bool(self.dosage):
            raise ValueError("a change needs a `dosage`, and other decisions take none")
        if self.medication is not None and (
            self.kind != "change" or not values.text(self.medication.get("text"))
        ):
            raise ValueError("only a change takes a `medication`, which needs a `text`")


class Outcome(msgspec.Struct, frozen=True):
    """What a stored decision has caused.

    Attributes:
        notified: The institutions for which a notice is queued, because they have ordered the medicine.
        has_outside_orders: Whether an order is no prescription of this network, so that nothing can block it.
        is_on_hold: Whether a prescription of this institution is suspended, for example because a pharmacy holds it.
        is_pending: Whether a prescription of this network may not follow the decision yet. The gateways keep trying.
        unconfirmed: The notified institutions that have not confirmed that their prescriptions are blocked.
    """

    notified: list[str]
    has_outside_orders: bool
    is_on_hold: bool
    is_pending: bool
    unconfirmed: list[str]


class Review(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The patient whose medication list the caller has reviewed."""

    patient: Id


@dataclass(frozen=True, slots=True)
class _Case:
    """A decision with its medicine. `product` is the record that the prescriber named."""

    decision: Decision
    line: Line
    product: Record
    time_ms: int

    @property
    def name(self) -> str:
        """The name of the product that the patient should take after a change."""
        return values.text((self.decision.medication or {}).get("text")).strip() or self.product.name

    def keeps(self, order: Record) -> bool:
        """Return whether a change continues an order exactly, so that its prescription stays valid."""
        dosage = dosage_text(decision_records.dosage_steps(order.resource))
        is_same = (order.name, dosage) == (self.name, dosage_text(self.decision.dosage))
        return self.decision.kind == "change" and is_same

    @property
    def outdated_orders(self) -> list[Record]:
        """The orders that the decision concerns, including those that a refill has replaced."""
        return [
            record
            for record in self.line.records
            if self.decision.kind != "confirm"
            and record.type == "MedicationRequest"
            and not record.is_prohibition
            and (record in self.line.basis or record.has("active", "on-hold"))
            and not self.keeps(record)
        ]


async def decide(context: Context, request: Request) -> Response:
    """Store a decision with all its effects in one transaction, and then apply them."""
    decision: Decision = request.value
    patient = bytes.fromhex(decision.patient)
    person = await _chart_for_prescriber(context, patient, allows_dead=decision.kind == "stop")
    match = await decision_lines.find_line(person, decision.record)
    if match is None and decision.kind == "stop":
        match = await asyncio.to_thread(decision_lines.find_unconfirmed_line, person, decision.record)
    if match is None:
        raise NO_EARLIER_ORDER(
            "the chart has no such medicine that you may read. An unconfirmed record can only be stopped, and only "
            "if no confirmed record lists its medicine as current"
        )
    line, product = match
    earlier = [record for record in line.records if person.chart.medication_list.decisions.kind(record)]
    # A request that is repeated after a crash finds its own record.
    stored = [record for record in earlier if _identifier(context) in record.resource.get("identifier", ())]
    time_ms = max([await _now_ms(context), *(decision_records.asserted_ms(record) + 1 for record in earlier)])
    case = _Case(decision, line, product, decision_records.asserted_ms(stored[0]) if stored else time_ms)
    origins = await decision_lines.origins_of(context, line)
    audiences = await asyncio.to_thread(decision_lines.audiences_of, line, origins, patient)
    notices = list(_notices(context, case, origins))
    requested = await _restrictions(context, case, person)
    if stored:
        requested = await store_of(context).run(
            lambda transaction: list(
                filter(None, (restrictions.find(transaction, restriction.order) for restriction in requested))
            )
        )
    else:
        _require_applicable(case)
        resources = await asyncio.to_thread(_resources, context, case, audiences)
        await _require_write_basis(context, resources)

        def store(transaction: DatabaseTransaction) -> None:
            filing.add(transaction, "prescription", *resources)
            for restriction in requested:
                restrictions.request(transaction, restriction)
            for notice in notices:
                members.send(transaction, notice, context.session.clock_ms)
                for restriction in _restrictions_for_own_pharmacy(notice):
                    restrictions.request(transaction, restriction)

        await store_of(context).run(store, write=True)
    statuses, refusals = await decision_effects.apply_all(context, requested)
    await store_of(context).wait_until_backed_up()
    if decision.kind != "confirm":
        is_general = not any(audience.categories for audience in audiences)
        await notify(context.session, patient, representatives=is_general)
    outcome = await _outcome(context, case, notices, statuses, has_failed=bool(refusals))
    return Response(outcome, patients=[patient])


async def _outcome(
    context: Context,
    case: _Case,
    notices: Sequence[members.Notice],
    statuses: Sequence[SlipStatus],
    *,
    has_failed: bool,
) -> Outcome:
    def addressees(some_notices: Sequence[members.Notice]) -> list[str]:
        return sorted(
            {context.institution_name(notice.member) or notice.member.hex() for notice in some_notices}
        )

    blocking = [notice for notice in notices if notice.records and notice.kind != "prescription.resume"]
    unconfirmed = await confirmations.unconfirmed_among(context, blocking)
    # A restore can lose the slip of an order that is in the chart.
    notified_records = {notice.subject.hex() for notice in notices}
    own_ids = {
        order_id
        for order in case.outdated_orders
        if order.entry.record not in notified_records and case.decision.kind != "resume"
        for order_id in chart_entries.order_ids(order.resource)
    }
    patient = bytes.fromhex(case.decision.patient)
    is_pending = has_failed or not await decision_effects.are_blocked(context, patient, own_ids)
    held = [
        status for status in statuses if status.state.stopped and status.state.state in ("issued", "claimed")
    ]
    return Outcome(
        addressees(notices),
        has_outside_orders=not all(chart_entries.order_ids(order.resource) for order in case.outdated_orders),
        is_on_hold=any([await is_readable(context.desk, status) for status in held]),
        is_pending=is_pending or bool(unconfirmed),
        unconfirmed=addressees(unconfirmed),
    )


def _restrictions_for_own_pharmacy(notice: members.Notice) -> Iterator[Restriction]:
    """Yield the other issuer's prescriptions that have ended for good. The own pharmacy then needs no chart."""
    if notice.kind in ("prescription.stop", "prescription.change"):
        for order_id in notice.records:
            order = f"{chart_entries.ID_PREFIX}{order_id.hex()}"
            yield Restriction(notice.patient, order, "end", notice.event_ms, is_pending=False)


async def review(context: Context, request: Request) -> Response:
    """Record that the caller has reviewed a patient's medication list."""
    patient = bytes.fromhex(request.value.patient)
    await _chart_for_prescriber(context, patient, allows_dead=False)
    resource = decision_records.review(_prescriber(context), decision_records.instant(await _now_ms(context)))
    resource |= _header(context, "review", patient, frozenset())
    await _require_write_basis(context, [resource])
    await filing.file(context.database, "prescription", resource)
    return Response(patients=[patient])


async def _chart_for_prescriber(context: Context, patient: bytes, *, allows_dead: bool) -> PersonChart:
    if context.caller.is_service:
        raise contract.NOT_ACCREDITED(
            "a prescriber must log in to decide about a medicine, and a service cannot"
        )
    await portal_dispensing_point(context.desk, "prescribe")
    person = await context.person_chart(patient, *chart_entries.CHART_TYPES)
    if person.has_died and not allows_dead:
        raise RouteError(BAD_DECISION("the patient is recorded as deceased"), 422, field="patient")
    return person


async def _require_write_basis(context: Context, resources: Sequence[dict[str, Any]]) -> None:
    """Refuse records that would be unconfirmed, because every list would ignore them."""
    for account in sorted(
        {resource["subject"]["reference"].removeprefix("Patient/") for resource in resources}
    ):
        if not await members.has_write_basis(
            context.session, context.session.identity, bytes.fromhex(account)
        ):
            problem = (
                f"your institution has no recent treatment or consent for the account {account}, so no medication "
                "list would change: check the patient in or ask for consent, and then try again"
            )
            raise RouteError(BAD_DECISION(problem), 409)


def _require_applicable(case: _Case) -> None:
    """Refuse a decision that the list has overtaken. A past medicine can be stopped, to end its prescriptions."""
    if case.decision.kind != "stop" and not case.line.shown:
        raise RouteError(BAD_DECISION("the medicine is no longer current"), 409)
    if case.decision.kind == "resume" and not any(record.has("on-hold") for record in case.line.shown):
        raise RouteError(BAD_DECISION("the medicine is not paused"), 409)
    substances = {decision_records.substance_key(record.name) for record in case.line.records} - {""}
    is_other_product = case.name != case.product.name
    if is_other_product and decision_records.substance_key(case.name) not in substances:
        problem = "it is another substance or form: stop this medicine, and prescribe the other"
        raise RouteError(BAD_DECISION(problem), 422, field="medication")


def _resources(context: Context, case: _Case, audiences: Sequence[Audience]) -> list[dict[str, Any]]:
    """Return one decision for each audience that sees the medicine, and a sensitive reason's record. This blocks."""
    decision, reason = case.decision, case.decision.reason.strip()
    reason_categories = frozenset(
        sensitive_terms.categories_in(reason)
        or ([classes.RESTRICTED] if decision.is_reason_sensitive else [])
    )
    resources = []
    for index, audience in enumerate(audiences):
        if not (cited_records := _cited_records(case, audience)):
            continue
        is_named = decision.kind == "change" or case.product in cited_records
        product = case.product if is_named else cited_records[0]
        elements = {
            **decision_records.decision(decision.kind, product, cited_records),
            **_header(context, f"decision {index}", audience.patient, audience.categories),
            **({"medicationCodeableConcept": decision.medication} if decision.medication else {}),
            "identifier": [_identifier(context)],
            "dateAsserted": decision_records.instant(case.time_ms),
            "informationSource": _prescriber(context),
            "statusReason": reason and [{"text": NEUTRAL_REASON if reason_categories else reason}],
            "dosage": decision.dosage or _dosage_of(product),
        }
        resources.append({name: value for name, value in elements.items() if value})
        _require_valid(resources[-1], case, audience)
        if reason and reason_categories and case.product in audience.records:
            categories = reason_categories | audience.categories
            resources.append(
                _reason_record(context, case) | _header(context, "reason", audience.patient, categories)
            )
    return resources


def _cited_records(case: _Case, audience: Audience) -> list[Record]:
    """Return the records that make the medicine current, for the prescriber or for a reader of only this audience."""
    cited = {*case.line.basis, case.product}
    if case.decision.kind != "confirm":
        cited.update(decision_records.current_among(audience.records, case.time_ms))
    return [record for record in audience.records if record in cited]


def _dosage_of(record: Record) -> list[Any]:
    steps = decision_records.dosage_steps(record.resource)
    if record.type != "MedicationAdministration":
        return steps
    return [{"text": text}] if (text := dosage_text(steps)) else []


def _require_valid(resource: dict[str, Any], case: _Case, audience: Audience) -> None:
    problem, dosage = "; ".join(fhir_problems(resource)), case.decision.dosage
    if not problem and dosage:
        entered = {"dosage": dosage, "medicationCodeableConcept": case.decision.medication or {}}
        categories = sensitivity.categories_of(
            encode_document({"resourceType": "MedicationStatement", **entered})
        )
        if not dosage_text(dosage).strip() or b"\\u0000" in msgspec.json.encode(entered):
            problem = "the dosage is not readable"
        elif categories - audience.categories:
            problem = "the dosage names a sensitive topic, which belongs in the reason"
    if problem:
        raise RouteError(BAD_DECISION(problem), 422, field="dosage")


def _reason_record(context: Context, case: _Case) -> dict[str, Any]:
    return {
        "resourceType": "ClinicalImpression",
        "status": "completed",
        "code": {"text": f"Reason to {case.decision.kind} {case.product.title}"},
        "date": decision_records.instant(case.time_ms),
        "assessor": _prescriber(context),
        "summary": case.decision.reason.strip(),
        "supportingInfo": [{"identifier": _identifier(context)}],
    }


def _notices(
    context: Context, case: _Case, origins: dict[Record, members.Origin]
) -> Iterator[members.Notice]:
    kinds = dict.fromkeys(case.outdated_orders, case.decision.kind)
    for record in filter(case.keeps, case.line.basis if case.line.is_paused else ()):
        if record.type == "MedicationRequest":
            kinds[record] = "resume"
    for order, kind in kinds.items():
        origin = origins.get(order)
        if origin and origin.author != context.session.identity and not order.entry.is_patient_supplied:
            matches = map(_ORDER_ID.fullmatch, sorted(chart_entries.order_ids(order.resource)))
            yield members.Notice(
                origin.author,
                f"prescription.{kind}",
                origin.patient,
                bytes.fromhex(order.entry.record),
                tuple(bytes.fromhex(match[1]) for match in matches if match),
                event_ms=case.time_ms,
            )


async def _restrictions(context: Context, case: _Case, person: PersonChart) -> list[Restriction]:
    """Return what must happen to the institution's prescriptions of the medicine, also to those outside the chart."""
    if (action := _ACTIONS.get(case.decision.kind)) is None:
        return []
    names = {record.name for record in case.line.records}
    # An ATC code would also match another form of the substance, which has a line of its own.
    keys_of = person.chart.medication_list.decisions.keys
    codes = {key for record in case.line.records for key in keys_of(record) if "/atc|" not in key}
    line_ids, kept_ids = set[str](), set[str]()
    for record in case.line.records:
        for element in (record.resource, *values.parts(record.resource.get("authorizingPrescription"))):
            line_ids |= chart_entries.order_ids(element)
        kept_ids |= chart_entries.order_ids(record.resource) if case.keeps(record) else set()
    # A change also ends a pause, so a prescription that it keeps is released.
    return [
        Restriction(account, order_id, "resume" if order_id in kept_ids else action, case.time_ms)
        for account in sorted(person.accounts)
        for order_id, saved_slip in (await decision_effects.open_slips(context, account)).items()
        if order_id in line_ids or decision_effects.is_for(saved_slip, names, codes)
    ]


def _header(context: Context, name: str, patient: bytes, categories: frozenset[int]) -> dict[str, Any]:
    return {
        "id": context.stable_secret(name)[:16].hex(),
        "meta": {"security": sensitivity.security_labels(categories)},
        "subject": {"reference": f"Patient/{patient.hex()}"},
    }


def _identifier(context: Context) -> dict[str, str]:
    return {"system": REQUEST_SYSTEM, "value": context.idempotency_key}


def _prescriber(context: Context) -> dict[str, Any]:
    caller = context.caller
    return {**chart_entries.party(caller.person), "display": caller.name or caller.person.hex()}


async def _now_ms(context: Context) -> int:
    return max(context.session.clock_ms, await context.session.tip_ms())
