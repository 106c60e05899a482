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
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import date, tzinfo
from typing import Any, Final
from zoneinfo import ZoneInfo

from consilium.applications.prescription.errors import BAD_DOCUMENT
from consilium.applications.prescription.formats.fhir_values import (
    amount_of,
    days_of,
    document_of,
    member_of,
    taken,
)
from consilium.applications.prescription.model.amounts import require_amount
from consilium.applications.prescription.model.checks import is_same
from consilium.applications.prescription.model.document import (
    NAMES_MAX,
    WORD_CHARS_MAX,
    Dispense,
    Names,
    Prescription,
)
from consilium.applications.prescription.rules import form
from consilium.applications.prescription.rules.form import Rules
from consilium.formats import Document, Found, Member, values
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
NO_PRODUCTS: Final = "https://fhir.kbv.de/CodeSystem/KBV_CS_ERP_Medication_Type|"
"""The system of codes that mark a free-text, ingredient or compounded prescription and are not product numbers."""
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


def _reason_not_to_dispense(request: Member, is_new: bool) -> str | None:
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
    if path := next(_modifier_extensions(request.value), None):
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
    return request["id"].text() or request["identifier"]["value"].text() or "prescription"


def read_orders(raw: bytes, rules: Rules | None = None) -> list[Order]:
    """Parse all prescriptions in a document, including those that `require_dispensable` rejects."""
    document = document_of(raw)
    found = document.require("MedicationRequest")
    chosen = rules or rules_for_document(document)
    return [_order(document, one, chosen) for one in found]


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


def _order(document: Document, found: Found, rules: Rules) -> Order:
    request, zone = member_of(found.value, "MedicationRequest"), ZoneInfo(rules.zone)
    supply = request["dispenseRequest"]
    if supply["initialFill"]["quantity"]:
        raise supply["initialFill"].refuse(
            "a separate initial fill is not supported: issue it as its own prescription"
        )
    amount, unit = amount_of(supply["quantity"])
    if amount is not None:
        require_amount(amount)
    part = _part(request)
    period = part or supply["validityPeriod"]
    written = _written(document, request, period, zone)
    first_day = period["start"].day(zone)
    if part is not None and first_day is not None and first_day < written:
        raise period["start"].refuse(f"{first_day} is before {written}, when it was written")
    medicine, products = _medicine(document, found, request)
    marks = {mark for one in _around(document, found) for mark in _marks(one)}
    prior = request["priorPrescription"]
    prescription = Prescription(
        bundle=taken(document, found),
        request=_request_id(request),
        patient=_person(document, found, request["subject"]),
        medicine=medicine,
        products=products,
        amount=amount,
        unit=unit,
        repeats=supply["numberOfRepeatsAllowed"].whole(),
        every_days=days_of(supply["dispenseInterval"]),
        written=written,
        first_day=first_day,
        last_day=period["end"].day(zone, last=True),
        may_substitute=_may_substitute(request["substitution"]),
        category=rules.kind_of(marks).name,
        country=rules.country,
        replaces=(_id_of(prior["reference"].text()) or prior["identifier"]["value"].text()) or None,
    )
    return Order(prescription, request["status"].word(ORDERED), _names(document, found))


def _written(document: Document, request: Member, period: Member, zone: tzinfo) -> date:
    """Return the date of the prescription, falling back to its first valid day and then to the document's date."""
    others = []
    if not document.of("MedicationDispense"):
        others += [member_of(one.value, "Composition")["date"] for one in document.of("Composition")]
        others += [member_of(one.value, "Bundle")["timestamp"] for one in document.of("Bundle")]
    for member in (request["authoredOn"], period["start"], *others):
        day = member.day(zone)
        if day is not None:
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


def _may_substitute(said: Member) -> bool:
    allowed = said["allowedBoolean"].truth()
    codes = [name.rpartition("|")[2] for name in said["allowedCodeableConcept"].names()]
    return allowed if allowed is not None else "N" not in codes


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
    return [_dispensed(document, one) for one in found]


def _dispensed(document: Document, found: Found) -> Dispensed:
    said = member_of(found.value, "MedicationDispense")
    amount, unit = amount_of(said["quantity"])
    _, products = _medicine(document, found, said)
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


def _names(document: Document, found: Found) -> Names:
    """Return the names that can refer to a resource: its identifiers, its Bundle's identifiers and its id."""
    own = member_of(found.value, found.kind)["identifier"].names()
    is_alone = found.container is None and len(document.of(found.kind)) == 1
    bundles = document.of("Bundle") if is_alone else []
    held = [name for one in bundles for name in member_of(one.value, "Bundle")["identifier"].names()]
    return (*own, *held, *([f"{found.kind}|{found.id}"] if found.id else []))


def _referred(document: Document, source: Found, reference: Member) -> Names:
    """Return the names of the resource that a Reference points to."""
    target = document.follow(reference.value, source)
    if target is not None:
        return _names(document, target)
    named = reference["identifier"].names()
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


def _medicine(document: Document, source: Found, said: Member) -> tuple[str, Names]:
    """Return a medicine's display name and product codes. Compounded and ingredient prescriptions have no codes."""
    concept, substances = said["medicationCodeableConcept"], []
    target = document.follow(said["medicationReference"].value, source)
    if target is not None:
        medicine = member_of(target.value, target.kind)
        concept = medicine["code"]
        items = [one["itemCodeableConcept"] for one in medicine["ingredient"]]
        substances = [one["text"].text() or one["coding"]["display"].text() for one in items]
    displayed = [one["display"].text() for one in concept["coding"]]
    called = [concept["text"].text(), *displayed, said["medicationReference"]["display"].text()]
    products = tuple(one for one in concept["coding"].names() if not one.startswith(NO_PRODUCTS))
    made_of = ", ".join(filter(None, substances))[:WORD_CHARS_MAX]
    return next((one for one in (*called, made_of, *products) if one), ""), products[:NAMES_MAX]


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
