"""Parse FHIR R4 prescriptions, dispenses and tasks, as national e-prescribing systems write them.

    prescription = read_prescription(raw)            # a MedicationRequest with its referenced resources
    limits = limits_of(prescription, rules)          # `limits.py`
    dispenses = read_dispenses(raw)                  # from a pharmacy's system

A document with several medicines becomes several prescriptions (`read_orders`). Each is encrypted separately, so a
pharmacy cannot read the others. Errors name the invalid element, and nothing is guessed. `fhir_export.py` writes
FHIR.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from datetime import date, tzinfo
from typing import Any, Final
from zoneinfo import ZoneInfo

from consilium.applications.prescription.errors import BAD_DOCUMENT, BAD_MEMBER
from consilium.applications.prescription.formats.fhir_values import (
    amount_of,
    days_of,
    document_of,
    extract_resource,
    member_of,
    report_extensions,
)
from consilium.applications.prescription.formats.medication import Medication, read_medication
from consilium.applications.prescription.model.amounts import require_amount
from consilium.applications.prescription.model.checks import is_same
from consilium.applications.prescription.model.document import (
    NAMES_MAX,
    Dispense,
    Names,
    Prescription,
)
from consilium.applications.prescription.model.products import SUBSTITUTION_CODES, Substitution
from consilium.applications.prescription.model.rules import form
from consilium.applications.prescription.model.rules.form import Rules
from consilium.formats import Document, LocatedResource, Member, read_resource, strict, values
from consilium.ledger.api import Refused

MULTIPLE_PRESCRIPTION_URL: Final = "https://fhir.kbv.de/StructureDefinition/KBV_EX_ERP_Multiple_Prescription"
"""The German extension for one part of a multiple prescription, which has its own validity period."""
PARTS_MAX: Final = 4
HANDED_OVER_STATUSES: Final = frozenset({"", "completed", "in-progress", "unknown"})
"""The MedicationDispense statuses which mean that the medicine has been or is being dispensed."""
REPORTABLE_STATUSES: Final = HANDED_OVER_STATUSES | {"preparation"}
"""The statuses that are accepted in a report of a pending dispensing."""
DISPENSE_STATUSES: Final = REPORTABLE_STATUSES | {
    "cancelled",
    "declined",
    "entered-in-error",
    "on-hold",
    "stopped",
}
ENDED_STATUSES: Final = frozenset({"cancelled", "completed", "entered-in-error", "stopped"})
"""The statuses of a MedicationRequest that has ended."""
REQUEST_STATUSES: Final = ENDED_STATUSES | {"", "active", "draft", "on-hold", "unknown"}
NOT_DISPENSABLE: Final = ENDED_STATUSES | {"draft", "on-hold"}
"""The statuses which say that a pharmacy must not dispense a MedicationRequest."""
ORDER_INTENTS: Final = frozenset(
    {"order", "original-order", "reflex-order", "filler-order", "instance-order"}
)
INTENTS: Final = ORDER_INTENTS | {"proposal", "plan", "option"}
DEFAULT_REQUEST_ID: Final = "prescription"
"""The id of an order that has neither an id nor an identifier."""
REFILL_PERCENT: Final = 75
"""A refill is due once this share of the previous fill's expected supply duration has passed."""

_IDENTIFIERS: Final = ("*identifier.use", "*identifier.type", "*identifier.assigner", "*identifier.period")
_HARMLESS: Final = (
    *_IDENTIFIERS,
    "extension",
    "*Interval.unit",
    "*Duration.unit",
    "*.system",
    "*.code",
    "*.type",
    "subject.reference",
)
_HARMLESS_IN_REQUESTS: Final = (
    *_HARMLESS,
    *(
        "requester",
        "recorder",
        "encounter",
        "insurance",
        "category",
        "priority",
        "reasonCode",
        "reasonReference",
    ),
    *("groupIdentifier", "courseOfTherapyType", "substitution.reason", "dispenseRequest.extension"),
    *("dosageInstruction", "note"),  # `display` shows these from the signed document.
)
_HARMLESS_IN_DISPENSES: Final = (
    *_HARMLESS,
    *("performer", "location", "context", "category", "type", "receiver", "destination", "whenPrepared"),
    *("substitution.reason", "substitution.responsibleParty"),
)
_KNOWN_RESOURCES: Final = frozenset(
    {
        *(
            "MedicationRequest",
            "Medication",
            "Patient",
            "Provenance",
            "Bundle",
            "Composition",
            "MessageHeader",
        ),
        *("Practitioner", "PractitionerRole", "Organization", "Location", "HealthcareService", "Coverage"),
    }
)
_KNOWN_EXTENSIONS: Final = (
    *("KBV_EX_ERP_Multiple_Prescription", "Extension-DM-ControlledDrug"),
    # These concern only payment and routing.
    *("KBV_EX_FOR_StatusCoPayment", "KBV_EX_ERP_StatusCoPayment", "KBV_EX_ERP_EmergencyServicesFee"),
    *("KBV_EX_ERP_BVG", "KBV_EX_FOR_SER", "KBV_EX_FOR_Accident", "KBV_EX_ERP_Accident"),
    *("Extension-DM-PrescriptionType", "Extension-DM-PerformerSiteType"),
)


@dataclass(frozen=True, slots=True)
class Order:
    """A parsed MedicationRequest with its FHIR status and the names that other resources use to refer to it."""

    prescription: Prescription
    status: str
    names: Names


@dataclass(frozen=True, slots=True)
class Dispensed:
    """A parsed MedicationDispense with its status, its authorising prescriptions and the day of handover."""

    dispense: Dispense
    status: str
    prescriptions: Names
    day: date | None


@dataclass(frozen=True, slots=True)
class Task:
    """A parsed Task: another system's prescription status, or a request such as `claim` or `release` in `text`."""

    id: str
    status: str
    text: str
    prescriptions: Names
    requester: Names
    owner: Names
    last_day: date | None


# --- prescriptions --------------------------------------------------------------------------------------------------


def read_prescription(raw: bytes, rules: Rules | None = None) -> Prescription:
    """Parse the only prescription in a document. `rules` defaults to the built-in rules for the document's country.

    Raises Refused `prescription.bad_document`, `prescription.bad_member`, `prescription.no_amount`, `bundle.*`.
    """
    orders = read_orders(raw, rules)
    if len(orders) > 1:
        raise BAD_DOCUMENT(f"the document has {len(orders)} prescriptions: issue each one separately")
    require_dispensable(orders[0].prescription, is_new=True)
    return orders[0].prescription


def require_dispensable(prescription: Prescription, *, is_new: bool = False) -> None:
    """Check that no modifier element of the prescription's MedicationRequest forbids dispensing.

    A program may build a prescription without a FHIR document. Such a prescription passes. A new
    prescription must also state that it is an active order. One that is already on the ledger need not, because earlier
    releases did not ask for that, and its patient still needs the medication.

    Raises:
        Refused: `prescription.bad_document` or `prescription.bad_member`, naming the element.
    """
    for request in requests_of(prescription):
        if reason := _reason_not_to_dispense(request, is_new):
            raise BAD_DOCUMENT(
                f"MedicationRequest.{reason}, so {_request_id(request)!r} is not an order to dispense. "
                "If the patient needs this medication, the prescriber must write an active order"
            )


def requests_of(prescription: Prescription) -> list[Member]:
    """Return the prescription's MedicationRequest as a list.

    If no request has the prescription's id, all requests in its document are returned. The list is empty if the
    prescription has no FHIR document.
    """
    try:
        document = document_of(prescription.bundle)
    except Refused:
        return []
    requests = [member_of(resource.value, resource.kind) for resource in document.of("MedicationRequest")]
    return [request for request in requests if _request_id(request) == prescription.request] or requests


def _reason_not_to_dispense(request: Member, is_new: bool, *, check_extensions: bool = True) -> str | None:
    if request["doNotPerform"].truth():
        return "doNotPerform is true"
    status, intent = request["status"].word(REQUEST_STATUSES), request["intent"].word(INTENTS)
    if status in NOT_DISPENSABLE or (is_new and status != "active"):
        return f"status is {status or 'missing'}"
    if intent not in ORDER_INTENTS and (intent or is_new):
        return f"intent is {intent or 'missing'}"
    # FHIR forbids acting on a resource whose modifiers the reader does not understand.
    if request["implicitRules"]:
        return "implicitRules names rules that this program does not know"
    if check_extensions and (path := next(_modifier_extensions(request.value), None)):
        return f"{path} may change the meaning of the request"
    return None


def _modifier_extensions(element: Any) -> Iterator[str]:
    """Yield the path of each modifier extension in an element, except in contained resources."""
    for part in values.parts(element):
        for name, value in part.items():
            if name == "modifierExtension" and value:
                yield name
            elif name != "contained":
                yield from (f"{name}.{path}" for path in _modifier_extensions(value))


def _request_id(request: Member) -> str:
    return request["id"].text() or request["identifier"]["value"].text() or DEFAULT_REQUEST_ID


def read_orders(
    raw: bytes,
    rules: Rules | None = None,
    drug_table_markers: Callable[[Names], Collection[str]] = lambda codes: (),
) -> list[Order]:
    """Parse all prescriptions in a document, including those that `require_dispensable` rejects.

    `drug_table_markers` returns the markers that a drug table gives for a product's codes, such as its schedule.
    """
    document = document_of(raw)
    request_resources = document.require("MedicationRequest")
    effective_rules = rules or rules_for_document(document)
    for resource_type in sorted({resource.kind for resource in document.found} - _KNOWN_RESOURCES):
        strict.skipped(resource_type)
    return [
        _parse_order(document, resource, effective_rules, drug_table_markers)
        for resource in request_resources
    ]


def rules_for_document(document: Document) -> Rules:
    """Return the built-in rules of the country whose profiles the document uses, or else the general rules."""
    profiles_and_markers = {
        str(profile)
        for resource in document.found
        if isinstance(meta := resource.value.get("meta"), dict) and isinstance(meta.get("profile"), list)
        for profile in meta["profile"]
    }
    profiles_and_markers |= {
        marker for resource in document.of("MedicationRequest") for marker in _markers(resource.value)
    }
    rules_by_country = form.shipped()
    return next(
        (
            rules
            for rules in rules_by_country.values()
            if any(marker.startswith(rules.profiles) for marker in profiles_and_markers)
        ),
        rules_by_country[form.PLAIN],
    )


def _open_resource(
    resource: LocatedResource, ignorable_paths: Collection[str], *, is_strict: bool
) -> AbstractContextManager[Member]:
    """Open a resource for reading.

    With `is_strict`, which is for a resource that the caller may act on, elements that are not read are reported.
    """
    if is_strict:
        return read_resource(resource.value, BAD_MEMBER, ignorable_paths)
    return nullcontext(member_of(resource.value, resource.kind))


def _parse_order(
    document: Document,
    resource: LocatedResource,
    rules: Rules,
    drug_table_markers: Callable[[Names], Collection[str]],
) -> Order:
    is_order = _reason_not_to_dispense(member_of(resource.value, resource.kind), is_new=False) is None
    with _open_resource(resource, _HARMLESS_IN_REQUESTS, is_strict=is_order) as request:
        if is_order:
            _reason_not_to_dispense(
                request, is_new=False, check_extensions=False
            )  # This marks the modifiers as read.
            report_extensions(request, _KNOWN_EXTENSIONS)
            report_extensions(request["dispenseRequest"], _KNOWN_EXTENSIONS)
            _require_living(document.follow(request["subject"].value, resource))
        medication = read_medication(document, resource, request, is_strict=is_order)
        markers = {
            marker
            for related_resource in _related_resources(document, resource)
            for marker in _markers(related_resource)
        }
        category = rules.kind_of({*markers, *drug_table_markers(medication.codes)}).name
        prescription = _parse_prescription(document, resource, request, rules, medication, category)
        request["identifier"].names()  # `_names` reads them from the untracked resource.
        return Order(prescription, request["status"].word(REQUEST_STATUSES), _names(document, resource))


def _require_living(subject: LocatedResource | None) -> None:
    if subject is None:
        return
    with read_resource(subject.value, BAD_MEMBER, ("*",)) as patient:
        patient["active"].truth()  # It describes the record, not the person.
        if patient["deceasedBoolean"].truth() or patient["deceasedDateTime"]:
            raise patient.refuse("the patient is recorded as deceased")


def _parse_prescription(
    document: Document,
    resource: LocatedResource,
    request: Member,
    rules: Rules,
    medication: Medication,
    category: str,
) -> Prescription:
    dispense_request, zone = request["dispenseRequest"], ZoneInfo(rules.zone)
    if dispense_request["initialFill"]["quantity"]:
        raise dispense_request["initialFill"].refuse(
            "a separate initial fill is not supported: issue it as its own prescription"
        )
    amount, unit = amount_of(dispense_request["quantity"])
    if amount is not None:
        require_amount(amount)
    part_period = _part_period(request)
    period = part_period or dispense_request["validityPeriod"]
    written_date = _date_written(document, resource, request, period, zone)
    first_day = period["start"].day(zone)
    if part_period is not None and first_day is not None and first_day < written_date:
        raise period["start"].refuse(f"{first_day} is before {written_date}, when it was written")
    prior_prescription, repeats = (
        request["priorPrescription"],
        dispense_request["numberOfRepeatsAllowed"].whole(),
    )
    duration_days = days_of(dispense_request["expectedSupplyDuration"])
    refill_days = duration_days * REFILL_PERCENT // 100 if repeats else 0
    return Prescription(
        bundle=extract_resource(document, resource),
        request=_request_id(request),
        patient=_party_identifiers(document, resource, request["subject"]),
        medicine=medication.name,
        products=medication.codes,
        amount=amount,
        unit=unit,
        repeats=repeats,
        every_days=days_of(dispense_request["dispenseInterval"])
        if dispense_request["dispenseInterval"]
        else refill_days,
        written=written_date,
        first_day=first_day,
        last_day=period["end"].day(zone, last=True),
        may_substitute=_parse_allowed_substitution(request["substitution"]) > Substitution.NONE,
        category=category,
        country=rules.country,
        replaces=(
            _id_of(prior_prescription["reference"].text()) or prior_prescription["identifier"]["value"].text()
        )
        or None,
    )


def _date_written(
    document: Document, resource: LocatedResource, request: Member, period: Member, zone: tzinfo
) -> date:
    """Return the date of the prescription. If `authoredOn` is missing, report which other date was used.

    A Provenance can be recorded years before the signature, so `recorded` is the last resort.
    """
    if (day := request["authoredOn"].day(zone)) is not None:
        return day
    provenances = [
        member_of(provenance.value, provenance.kind)
        for provenance in document.of("Provenance")
        if any(
            document.follow(target, provenance) is resource
            for target in values.parts(provenance.value.get("target"))
        )
    ]
    signed_provenances = provenances
    if not signed_provenances and len(document.of("Provenance")) == len(document.of("MessageHeader")) == 1:
        # One signature covers a whole NHS message, although its targets often omit some of the items.
        signed_provenances = [
            member_of(provenance.value, provenance.kind) for provenance in document.of("Provenance")
        ]
    date_elements = [
        signature["when"] for provenance in signed_provenances for signature in provenance["signature"]
    ]
    date_elements.append(period["start"])
    if not document.of("MedicationDispense"):
        date_elements += [
            member_of(composition.value, "Composition")["date"] for composition in document.of("Composition")
        ]
        date_elements += [member_of(bundle.value, "Bundle")["timestamp"] for bundle in document.of("Bundle")]
    date_elements += [
        provenance[name] for provenance in provenances for name in ("occurredDateTime", "recorded")
    ]
    for date_element in date_elements:
        if (day := date_element.day(zone)) is not None:
            strict.note(
                f"MedicationRequest.authoredOn is missing, so the date of writing is taken from {date_element.path}."
            )
            return day
    raise request["authoredOn"].refuse("the date of the prescription is missing")


def _part_period(request: Member) -> Member | None:
    """Return the validity period of a part of a multiple prescription, or None if the request is not such a part.

    Raises Refused `prescription.bad_member` if the extension is inconsistent.
    """
    for extension in request["extension"]:
        if extension["url"].text() == MULTIPLE_PRESCRIPTION_URL:
            extensions_by_url = {
                inner_extension["url"].text(): inner_extension for inner_extension in extension["extension"]
            }
            absent_member = member_of(None, f"{extension.path}.extension")
            numbering, period = (
                extensions_by_url.get("Nummerierung", absent_member),
                extensions_by_url.get("Zeitraum", absent_member)["valuePeriod"],
            )
            if not extensions_by_url.get("Kennzeichen", absent_member)["valueBoolean"].truth():
                if numbering or period:
                    raise extension.refuse(
                        "it has a part number or period but is not marked as a multiple prescription"
                    )
                return None
            part_number = numbering["valueRatio"]["numerator"]["value"].whole()
            part_count = numbering["valueRatio"]["denominator"]["value"].whole()
            if not 1 <= part_number <= part_count or not 2 <= part_count <= PARTS_MAX:
                raise numbering.refuse(
                    f"part {part_number} of {part_count}: a multiple prescription has 2 to {PARTS_MAX} parts"
                )
            if not period["start"]:
                raise period["start"].refuse("a part of a multiple prescription needs a start date")
            return period
    return None


def allowed_substitution(prescription: Prescription) -> Substitution:
    """Return the widest substitution that the prescriber allows. If the prescription does not say, generics are
    allowed.
    """
    requests = requests_of(prescription)
    return _parse_allowed_substitution(requests[0]["substitution"]) if requests else Substitution.GENERIC


def supply_days(prescription: Prescription) -> int:
    """Return the number of days that one fill is expected to last, or 0 if the prescriber does not say."""
    requests = requests_of(prescription)
    try:
        return days_of(requests[0]["dispenseRequest"]["expectedSupplyDuration"]) if requests else 0
    except Refused:  # An earlier release issued the prescription without reading this element.
        return 0


def _parse_allowed_substitution(substitution: Member) -> Substitution:
    is_allowed, concept = substitution["allowedBoolean"].truth(), substitution["allowedCodeableConcept"]
    if is_allowed is not None or not concept:
        return Substitution.NONE if is_allowed is False else Substitution.GENERIC
    if kinds := _substitutions(concept):
        return Substitution.NONE if Substitution.NONE in kinds else max(kinds)
    strict.note(
        f"{concept.path} has no code of v3-substanceAdminSubstitution, so no substitution is allowed."
    )
    return Substitution.NONE


def _substitutions(concept: Member) -> list[Substitution]:
    codes = [name.rpartition("|")[2].upper() for name in concept["coding"].names()]
    return [SUBSTITUTION_CODES[code] for code in codes if code in SUBSTITUTION_CODES]


# --- dispenses ------------------------------------------------------------------------------------------------------


def read_dispenses(
    raw: bytes, order_identifiers: Sequence[str] = (), *, statuses: Collection[str] = HANDED_OVER_STATUSES
) -> list[Dispense]:
    """Parse the MedicationDispenses whose status is in `statuses`. If `order_identifiers` is given, omit the dispenses
    that name a different order.

    Raises Refused `prescription.bad_document` (also if nothing was dispensed), `prescription.bad_member`, `bundle.*`.
    """
    all_dispenses = read_dispensed(raw)
    accepted_dispenses = [
        parsed_dispense
        for parsed_dispense in all_dispenses
        if parsed_dispense.status in statuses and parsed_dispense.dispense.amount != 0
    ]
    if not accepted_dispenses:
        other_statuses = ", ".join(
            sorted(
                {
                    parsed_dispense.status
                    for parsed_dispense in all_dispenses
                    if parsed_dispense.status not in statuses
                }
            )
        )
        raise BAD_DOCUMENT(
            f"nothing was dispensed: {f'the status is {other_statuses}' if other_statuses else 'the quantity is 0'}"
        )
    return [
        parsed_dispense.dispense
        for parsed_dispense in accepted_dispenses
        if not order_identifiers or is_same(order_identifiers, parsed_dispense.prescriptions) is not False
    ]


def read_dispensed(raw: bytes) -> list[Dispensed]:
    """Parse every MedicationDispense in a document, whatever its status.

    Raises the same errors as `read_dispenses`.
    """
    document = document_of(raw)
    resources = document.require("MedicationDispense")
    parsed_dispenses = []
    for resource in resources:
        is_reportable = (
            member_of(resource.value, resource.kind)["status"].word(DISPENSE_STATUSES) in REPORTABLE_STATUSES
        )
        with _open_resource(resource, _HARMLESS_IN_DISPENSES, is_strict=is_reportable) as member:
            parsed_dispenses.append(_parse_dispense(document, resource, member, is_reportable))
    return parsed_dispenses


def declared_substitution(dispense: Dispense) -> Substitution | None:
    """Return the substitution that a dispense's resource declares, or None if it says nothing."""
    try:
        resources = document_of(dispense.resource).of("MedicationDispense")
    except Refused:
        return None
    return (
        _parse_declared_substitution(member_of(resources[0].value, resources[0].kind)["substitution"])
        if resources
        else None
    )


def _parse_declared_substitution(substitution: Member) -> Substitution | None:
    """Return the declared kind of substitution. Without a known code, a substitution counts as a generic."""
    was_substituted, kinds = substitution["wasSubstituted"].truth(), _substitutions(substitution["type"])
    if was_substituted is False and any(kinds):
        strict.note(f"{substitution.path} has a type although wasSubstituted is false. The type applies.")
    if was_substituted is None:
        return max(kinds, default=None)
    return max(kinds, default=Substitution.GENERIC if was_substituted else Substitution.NONE)


def _parse_dispense(
    document: Document, resource: LocatedResource, dispense_element: Member, is_reportable: bool
) -> Dispensed:
    if is_reportable:
        report_extensions(dispense_element, ("urn:consilium:pack",))
        _parse_declared_substitution(dispense_element["substitution"])
    amount, unit = amount_of(dispense_element["quantity"])
    products = read_medication(document, resource, dispense_element, is_strict=is_reportable).codes
    excerpt = extract_resource(document, resource)
    dispense = Dispense(
        id=dispense_element["id"].text()
        or dispense_element["identifier"]["value"].text()
        or hashlib.sha256(excerpt).hexdigest(),
        patient=_party_identifiers(document, resource, dispense_element["subject"]),
        products=products,
        amount=amount,
        unit=unit if amount is not None else "",
        resource=excerpt,
    )
    handover_time = dispense_element["whenHandedOver"] or dispense_element["whenPrepared"]
    prescription_names = [
        name
        for reference in dispense_element["authorizingPrescription"]
        for name in _referenced_names(document, resource, reference)
    ]
    prescription_names += dispense_element["identifier"].names()
    day = handover_time.day(ZoneInfo("UTC"))
    return Dispensed(
        dispense,
        dispense_element["status"].word(DISPENSE_STATUSES),
        tuple(dict.fromkeys(prescription_names)),
        day,
    )


# --- tasks ----------------------------------------------------------------------------------------------------------


# --- names ----------------------------------------------------------------------------------------------------------


def identifiers_of(prescription: Prescription) -> Names:
    """Return the business identifiers of a prescription's MedicationRequest, or else those of its Bundle."""
    try:
        document = document_of(prescription.bundle)
    except Refused:
        return ()
    requests = document.of("MedicationRequest")
    matching_requests = [
        resource
        for resource in requests
        if _request_id(member_of(resource.value, resource.kind)) == prescription.request
    ]
    if not requests:
        return ()
    request = (matching_requests or requests)[0]
    names = member_of(request.value, request.kind)["identifier"].names() or _names(document, request)
    return tuple(name for name in names if not name.startswith("MedicationRequest|"))


def _names(document: Document, resource: LocatedResource) -> Names:
    """Return the names that can refer to a resource: its identifiers, its Bundle's identifiers and its id."""
    identifiers = member_of(resource.value, resource.kind)["identifier"].names()
    is_alone = resource.container is None and len(document.of(resource.kind)) == 1
    bundles = document.of("Bundle") if is_alone else []
    bundle_identifiers = [
        name for bundle in bundles for name in member_of(bundle.value, "Bundle")["identifier"].names()
    ]
    return (*identifiers, *bundle_identifiers, *([f"{resource.kind}|{resource.id}"] if resource.id else []))


def _referenced_names(document: Document, source: LocatedResource, reference: Member) -> Names:
    """Return the names of the resource that a Reference points to."""
    target, identifiers = document.follow(reference.value, source), reference["identifier"].names()
    if target is not None:
        return _names(document, target)
    reference_text = reference["reference"].text()
    resource_type = reference_text.partition("/_history/")[0].rpartition("/")[0].rpartition("/")[2]
    return (
        (*identifiers, f"{resource_type or reference['type'].text()}|{_id_of(reference_text)}")
        if reference_text
        else identifiers
    )


def _party_identifiers(document: Document, source: LocatedResource, reference: Member) -> Names:
    """Return the identifiers of a person or institution. A resource id is a last resort, as it varies by document."""
    target = document.follow(reference.value, source)
    target_identifiers = () if target is None else member_of(target.value, target.kind)["identifier"].names()
    identifiers = (*reference["identifier"].names(), *target_identifiers)
    if identifiers or target is not None:
        return tuple(dict.fromkeys(identifiers))[:NAMES_MAX]
    reference_text = reference["reference"].text()
    return (f"{reference_text.rpartition('/')[0]}|{_id_of(reference_text)}",) if reference_text else ()


def _id_of(reference: str) -> str:
    return reference.partition("/_history/")[0].rpartition("/")[2]


# --- markers that select the rules ------------------------------------------------------------------------------------


def _related_resources(document: Document, request: LocatedResource) -> Iterator[Any]:
    """Yield the resources that determine which rules apply: the request, its medication, coverage and Composition."""
    yield {name: value for name, value in request.value.items() if name != "contained"}
    references = [request.value.get("medicationReference"), *_as_list(request.value.get("insurance"))]
    for reference in references:
        target = document.follow(reference, request)
        if target is not None:
            yield target.value
    if len(document.of("MedicationRequest")) == 1:
        yield from (composition.value for composition in document.of("Composition"))


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _markers(json_value: Any) -> Iterator[str]:
    """Yield each coding as `system|code`, and the URL of each extension whose value is true."""
    for element in values.objects(json_value):
        if isinstance(element.get("code"), str):
            yield f"{element.get('system') or ''}|{element['code']}"
        url, inner_extensions = element.get("url"), _as_list(element.get("extension"))
        if isinstance(url, str) and any(
            isinstance(extension, dict) and extension.get("valueBoolean") is True
            for extension in (element, *inner_extensions)
        ):
            yield url
