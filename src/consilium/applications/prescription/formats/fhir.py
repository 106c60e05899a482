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
    member_of,
    report_extensions,
    taken,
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
from consilium.formats import Document, Found, Member, read_resource, strict, values
from consilium.ledger.api import Refused

PART: Final = "https://fhir.kbv.de/StructureDefinition/KBV_EX_ERP_Multiple_Prescription"
"""The German extension for one part of a multiple prescription, which has its own validity period."""
PARTS_MAX: Final = 4
LAST_DAY: Final = "https://gematik.de/fhir/erp/StructureDefinition/GEM_ERP_EX_ExpiryDate"
GIVEN: Final = frozenset({"", "completed", "in-progress", "unknown"})
"""The MedicationDispense statuses which mean that the medicine has been or is being dispensed."""
BEING_GIVEN: Final = GIVEN | {"preparation"}
"""The statuses that are accepted in a report of a pending dispensing."""
DISPENSED: Final = BEING_GIVEN | {"cancelled", "declined", "entered-in-error", "on-hold", "stopped"}
SECRETS: Final = ("AccessCode", "Secret")
"""The suffixes of identifier systems whose values are access tokens for a national service and not identifiers."""
OVER: Final = frozenset({"cancelled", "completed", "entered-in-error", "stopped"})
"""The statuses of a MedicationRequest that has ended."""
ORDERED: Final = OVER | {"", "active", "draft", "on-hold", "unknown"}
NOT_DISPENSABLE: Final = OVER | {"draft", "on-hold"}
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
        raise BAD_DOCUMENT(f"it has {len(orders)} prescriptions: issue each one separately")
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
    """Return the prescription's MedicationRequest, all in its document if none has its id, or none without FHIR."""
    try:
        document = document_of(prescription.bundle)
    except Refused:
        return []
    requests = [member_of(found.value, found.kind) for found in document.of("MedicationRequest")]
    return [request for request in requests if _request_id(request) == prescription.request] or requests


def _reason_not_to_dispense(request: Member, is_new: bool, *, extensions: bool = True) -> str | None:
    if request["doNotPerform"].truth():
        return "doNotPerform is true"
    status, intent = request["status"].word(ORDERED), request["intent"].word(INTENTS)
    if status in NOT_DISPENSABLE or (is_new and status != "active"):
        return f"status is {status or 'missing'}"
    if intent not in ORDER_INTENTS and (intent or is_new):
        return f"intent is {intent or 'missing'}"
    # FHIR forbids acting on a resource whose modifiers the reader does not understand.
    if request["implicitRules"]:
        return "implicitRules names rules that this program does not know"
    if extensions and (path := next(_modifier_extensions(request.value), None)):
        return f"{path} may change the meaning of the request"
    return None


def _modifier_extensions(element: Any) -> Iterator[str]:
    """Yield the path of each modifier extension in an element, except in contained resources."""
    for item in values.parts(element):
        for name, value in item.items():
            if name == "modifierExtension" and value:
                yield name
            elif name != "contained":
                yield from (f"{name}.{path}" for path in _modifier_extensions(value))


def _request_id(request: Member) -> str:
    return request["id"].text() or request["identifier"]["value"].text() or DEFAULT_REQUEST_ID


def read_orders(
    raw: bytes, rules: Rules | None = None, extra_marks: Callable[[Names], Collection[str]] = lambda codes: ()
) -> list[Order]:
    """Parse all prescriptions in a document, including those that `require_dispensable` rejects.

    `extra_marks` returns the markers that a drug table gives for a product's codes, such as its schedule.
    """
    document = document_of(raw)
    found = document.require("MedicationRequest")
    chosen = rules or rules_for_document(document)
    for kind in sorted({one.kind for one in document.found} - _KNOWN_RESOURCES):
        strict.skipped(kind)
    return [_order(document, one, chosen, extra_marks) for one in found]


def rules_for_document(document: Document) -> Rules:
    """Return the built-in rules of the country whose profiles the document uses, or else the general rules."""
    shown = {
        str(profile)
        for one in document.found
        if isinstance(meta := one.value.get("meta"), dict) and isinstance(meta.get("profile"), list)
        for profile in meta["profile"]
    }
    shown |= {mark for one in document.of("MedicationRequest") for mark in _marks(one.value)}
    known = form.shipped()
    return next(
        (rules for rules in known.values() if any(one.startswith(rules.profiles) for one in shown)),
        known[form.PLAIN],
    )


def _reading(found: Found, harmless: Collection[str], *, is_strict: bool) -> AbstractContextManager[Member]:
    """Open a resource. The strict reading rule applies only if the caller may act on the resource."""
    if is_strict:
        return read_resource(found.value, BAD_MEMBER, harmless)
    return nullcontext(member_of(found.value, found.kind))


def _order(
    document: Document, found: Found, rules: Rules, extra_marks: Callable[[Names], Collection[str]]
) -> Order:
    is_order = _reason_not_to_dispense(member_of(found.value, found.kind), is_new=False) is None
    with _reading(found, _HARMLESS_IN_REQUESTS, is_strict=is_order) as request:
        if is_order:
            _reason_not_to_dispense(
                request, is_new=False, extensions=False
            )  # This marks the modifiers as read.
            report_extensions(request, _KNOWN_EXTENSIONS)
            report_extensions(request["dispenseRequest"], _KNOWN_EXTENSIONS)
            _require_living(document.follow(request["subject"].value, found))
        medication = read_medication(document, found, request, is_strict=is_order)
        marks = {mark for one in _around(document, found) for mark in _marks(one)}
        category = rules.kind_of({*marks, *extra_marks(medication.codes)}).name
        prescription = _prescription(document, found, request, rules, medication, category)
        request["identifier"].names()  # `_names` reads them from the untracked resource.
        return Order(prescription, request["status"].word(ORDERED), _names(document, found))


def _require_living(subject: Found | None) -> None:
    if subject is None:
        return
    with read_resource(subject.value, BAD_MEMBER, ("*",)) as patient:
        patient["active"].truth()  # It describes the record, not the person.
        if patient["deceasedBoolean"].truth() or patient["deceasedDateTime"]:
            raise patient.refuse("the patient is recorded as deceased")


def _prescription(
    document: Document, found: Found, request: Member, rules: Rules, medication: Medication, category: str
) -> Prescription:
    supply, zone = request["dispenseRequest"], ZoneInfo(rules.zone)
    if supply["initialFill"]["quantity"]:
        raise supply["initialFill"].refuse(
            "a separate initial fill is not supported: issue it as its own prescription"
        )
    amount, unit = amount_of(supply["quantity"])
    if amount is not None:
        require_amount(amount)
    part = _part(request)
    period = part or supply["validityPeriod"]
    written = _written(document, found, request, period, zone)
    first_day = period["start"].day(zone)
    if part is not None and first_day is not None and first_day < written:
        raise period["start"].refuse(f"{first_day} is before {written}, when it was written")
    prior, repeats = request["priorPrescription"], supply["numberOfRepeatsAllowed"].whole()
    lasts_days = days_of(supply["expectedSupplyDuration"])
    refill_days = lasts_days * REFILL_PERCENT // 100 if repeats else 0
    return Prescription(
        bundle=taken(document, found),
        request=_request_id(request),
        patient=_person(document, found, request["subject"]),
        medicine=medication.name,
        products=medication.codes,
        amount=amount,
        unit=unit,
        repeats=repeats,
        every_days=days_of(supply["dispenseInterval"]) if supply["dispenseInterval"] else refill_days,
        written=written,
        first_day=first_day,
        last_day=period["end"].day(zone, last=True),
        may_substitute=_allowed(request["substitution"]) > Substitution.NONE,
        category=category,
        country=rules.country,
        replaces=(_id_of(prior["reference"].text()) or prior["identifier"]["value"].text()) or None,
    )


def _written(document: Document, found: Found, request: Member, period: Member, zone: tzinfo) -> date:
    """Return the date of the prescription. If `authoredOn` is missing, report which other date was used.

    A Provenance can be recorded years before the signature, so `recorded` is the last resort.
    """
    if (day := request["authoredOn"].day(zone)) is not None:
        return day
    provenances = [
        member_of(one.value, one.kind)
        for one in document.of("Provenance")
        if any(document.follow(target, one) is found for target in values.parts(one.value.get("target")))
    ]
    signed = provenances
    if not signed and len(document.of("Provenance")) == len(document.of("MessageHeader")) == 1:
        # One signature covers a whole NHS message, although its targets often omit some of the items.
        signed = [member_of(one.value, one.kind) for one in document.of("Provenance")]
    others = [signature["when"] for one in signed for signature in one["signature"]]
    others.append(period["start"])
    if not document.of("MedicationDispense"):
        others += [member_of(one.value, "Composition")["date"] for one in document.of("Composition")]
        others += [member_of(one.value, "Bundle")["timestamp"] for one in document.of("Bundle")]
    others += [one[name] for one in provenances for name in ("occurredDateTime", "recorded")]
    for member in others:
        if (day := member.day(zone)) is not None:
            strict.note(
                f"MedicationRequest.authoredOn is missing, so the date of writing is taken from {member.path}."
            )
            return day
    raise request["authoredOn"].refuse("the date of the prescription is missing")


def _part(request: Member) -> Member | None:
    """Return the validity period of a part of a multiple prescription, or None if the request is not such a part.

    Raises Refused `prescription.bad_member` if the extension is inconsistent.
    """
    for extension in request["extension"]:
        if extension["url"].text() == PART:
            said = {one["url"].text(): one for one in extension["extension"]}
            nothing = member_of(None, f"{extension.path}.extension")
            number, period = said.get("Nummerierung", nothing), said.get("Zeitraum", nothing)["valuePeriod"]
            if not said.get("Kennzeichen", nothing)["valueBoolean"].truth():
                if number or period:
                    raise extension.refuse(
                        "it has a part number or period but is not marked as a multiple prescription"
                    )
                return None
            part = number["valueRatio"]["numerator"]["value"].whole()
            parts = number["valueRatio"]["denominator"]["value"].whole()
            if not 1 <= part <= parts or not 2 <= parts <= PARTS_MAX:
                raise number.refuse(
                    f"part {part} of {parts}: a multiple prescription has 2 to {PARTS_MAX} parts"
                )
            if not period["start"]:
                raise period["start"].refuse("a part of a multiple prescription needs a start date")
            return period
    return None


def allowed_substitution(prescription: Prescription) -> Substitution:
    """Return the widest substitution that the prescriber allows. Without a code, that is a generic."""
    requests = requests_of(prescription)
    return _allowed(requests[0]["substitution"]) if requests else Substitution.GENERIC


def supply_days(prescription: Prescription) -> int:
    """Return the number of days that one fill is expected to last, or 0 if the prescriber does not say."""
    requests = requests_of(prescription)
    try:
        return days_of(requests[0]["dispenseRequest"]["expectedSupplyDuration"]) if requests else 0
    except Refused:  # An earlier release issued the prescription without reading this element.
        return 0


def _allowed(substitution: Member) -> Substitution:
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
    raw: bytes, prescription: Sequence[str] = (), *, states: Collection[str] = GIVEN
) -> list[Dispense]:
    """Parse the MedicationDispenses whose status is in `states`, optionally only those for the named `prescription`.

    Raises Refused `prescription.bad_document` (also if nothing was dispensed), `prescription.bad_member`,
    `bundle.*`.
    """
    dispensed = read_dispensed(raw)
    given = [one for one in dispensed if one.status in states and one.dispense.amount != 0]
    if not given:
        said = ", ".join(sorted({one.status for one in dispensed if one.status not in states}))
        raise BAD_DOCUMENT(
            f"nothing was dispensed: {f'the status is {said}' if said else 'the quantity is 0'}"
        )
    return [
        one.dispense
        for one in given
        if not prescription or is_same(prescription, one.prescriptions) is not False
    ]


def read_dispensed(raw: bytes) -> list[Dispensed]:
    """Parse every MedicationDispense in a document, whatever its status.

    Raises the same errors as `read_dispenses`.
    """
    document = document_of(raw)
    found = document.require("MedicationDispense")
    dispensed = []
    for one in found:
        is_given = member_of(one.value, one.kind)["status"].word(DISPENSED) in BEING_GIVEN
        with _reading(one, _HARMLESS_IN_DISPENSES, is_strict=is_given) as member:
            dispensed.append(_dispensed(document, one, member, is_given))
    return dispensed


def declared_substitution(dispense: Dispense) -> Substitution | None:
    """Return the substitution that a dispense's resource declares, or None if it says nothing."""
    try:
        found = document_of(dispense.resource).of("MedicationDispense")
    except Refused:
        return None
    return _declared(member_of(found[0].value, found[0].kind)["substitution"]) if found else None


def _declared(substitution: Member) -> Substitution | None:
    """Return the declared kind of substitution. Without a known code, a substitution counts as a generic."""
    was_substituted, kinds = substitution["wasSubstituted"].truth(), _substitutions(substitution["type"])
    if was_substituted is False and any(kinds):
        strict.note(f"{substitution.path} has a type although wasSubstituted is false. The type applies.")
    if was_substituted is None:
        return max(kinds, default=None)
    return max(kinds, default=Substitution.GENERIC if was_substituted else Substitution.NONE)


def _dispensed(document: Document, found: Found, said: Member, is_given: bool) -> Dispensed:
    if is_given:
        report_extensions(said, ("urn:consilium:pack",))
        _declared(said["substitution"])
    amount, unit = amount_of(said["quantity"])
    products = read_medication(document, found, said, is_strict=is_given).codes
    resource = taken(document, found)
    dispense = Dispense(
        id=said["id"].text() or said["identifier"]["value"].text() or hashlib.sha256(resource).hexdigest(),
        patient=_person(document, found, said["subject"]),
        products=products,
        amount=amount,
        unit=unit if amount is not None else "",
        resource=resource,
    )
    handed = said["whenHandedOver"] or said["whenPrepared"]
    prescriptions = [
        name for one in said["authorizingPrescription"] for name in _referred(document, found, one)
    ]
    prescriptions += said["identifier"].names()
    day = handed.day(ZoneInfo("UTC"))
    return Dispensed(dispense, said["status"].word(DISPENSED), tuple(dict.fromkeys(prescriptions)), day)


# --- tasks ----------------------------------------------------------------------------------------------------------


def read_task(raw: bytes) -> Task:
    """Parse the only Task in a document.

    Raises Refused `prescription.bad_document`, `prescription.bad_member`, `bundle.*`.
    """
    document = document_of(raw)
    found = document.of("Task")
    if len(found) != 1:
        raise BAD_DOCUMENT(f"it has {len(found)} Tasks instead of one")
    task = member_of(found[0].value, "Task")
    ends = [one["valueDate"] for one in task["extension"] if one["url"].text() == LAST_DAY]
    ends.append(task["restriction"]["period"]["end"])
    last_day = next((day for one in ends if (day := one.day(ZoneInfo("UTC"), last=True)) is not None), None)
    own = [name for name in task["identifier"].names() if not name.partition("|")[0].endswith(SECRETS)]
    names = (*_referred(document, found[0], task["focus"]), *own)
    return Task(
        id=task["id"].text(),
        status=task["status"].text(),
        text=task["code"]["text"].text(),
        prescriptions=tuple(dict.fromkeys(names)),
        requester=_person(document, found[0], task["requester"]),
        owner=_person(document, found[0], task["owner"]),
        last_day=last_day,
    )


# --- names ----------------------------------------------------------------------------------------------------------


def identifiers_of(prescription: Prescription) -> Names:
    """Return the business identifiers of a prescription's MedicationRequest, or else those of its Bundle."""
    try:
        document = document_of(prescription.bundle)
    except Refused:
        return ()
    found = document.of("MedicationRequest")
    named = [one for one in found if _request_id(member_of(one.value, one.kind)) == prescription.request]
    if not found:
        return ()
    request = (named or found)[0]
    names = member_of(request.value, request.kind)["identifier"].names() or _names(document, request)
    return tuple(one for one in names if not one.startswith("MedicationRequest|"))


def _names(document: Document, found: Found) -> Names:
    """Return the names that can refer to a resource: its identifiers, its Bundle's identifiers and its id."""
    own = member_of(found.value, found.kind)["identifier"].names()
    is_alone = found.container is None and len(document.of(found.kind)) == 1
    bundles = document.of("Bundle") if is_alone else []
    held = [name for one in bundles for name in member_of(one.value, "Bundle")["identifier"].names()]
    return (*own, *held, *([f"{found.kind}|{found.id}"] if found.id else []))


def _referred(document: Document, source: Found, reference: Member) -> Names:
    """Return the names of the resource that a Reference points to."""
    target, named = document.follow(reference.value, source), reference["identifier"].names()
    if target is not None:
        return _names(document, target)
    written = reference["reference"].text()
    kind = written.partition("/_history/")[0].rpartition("/")[0].rpartition("/")[2]
    return (*named, f"{kind or reference['type'].text()}|{_id_of(written)}") if written else named


def _person(document: Document, source: Found, reference: Member) -> Names:
    """Return the identifiers of a person or institution. A resource id is a last resort, as it varies by document."""
    target = document.follow(reference.value, source)
    identified = () if target is None else member_of(target.value, target.kind)["identifier"].names()
    found = (*reference["identifier"].names(), *identified)
    if found or target is not None:
        return tuple(dict.fromkeys(found))[:NAMES_MAX]
    written = reference["reference"].text()
    return (f"{written.rpartition('/')[0]}|{_id_of(written)}",) if written else ()


def _id_of(reference: str) -> str:
    return reference.partition("/_history/")[0].rpartition("/")[2]


# --- markers that select the rules ------------------------------------------------------------------------------------


def _around(document: Document, found: Found) -> Iterator[Any]:
    """Yield the resources that determine which rules apply: the request, its medication, coverage and Composition."""
    yield {name: value for name, value in found.value.items() if name != "contained"}
    references = [found.value.get("medicationReference"), *_listed(found.value.get("insurance"))]
    for reference in references:
        target = document.follow(reference, found)
        if target is not None:
            yield target.value
    if len(document.of("MedicationRequest")) == 1:
        yield from (one.value for one in document.of("Composition"))


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _marks(value: Any) -> Iterator[str]:
    """Yield each coding as `system|code`, and the URL of each extension whose value is true."""
    if isinstance(value, list):
        for one in value:
            yield from _marks(one)
    elif isinstance(value, dict):
        if isinstance(value.get("code"), str):
            yield f"{value.get('system') or ''}|{value['code']}"
        url, inner = value.get("url"), _listed(value.get("extension"))
        if isinstance(url, str) and any(
            isinstance(one, dict) and one.get("valueBoolean") is True for one in (value, *inner)
        ):
            yield url
        for one in value.values():
            if isinstance(one, dict | list):
                yield from _marks(one)
