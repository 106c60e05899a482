"""Read and write vaccinations as FHIR R4 Immunization resources with their patients. Other resources are ignored.

for one in read(raw):
    print(one.where, one.found or one.refusal)
write(vaccination)  # an Immunization that contains its Patient
"""

from __future__ import annotations

from datetime import date
from typing import Any, Final

from consilium.applications.vaccination.errors import BAD_ENTRY, BAD_FILE
from consilium.applications.vaccination.formats import cells, products, validity
from consilium.applications.vaccination.formats.tables import ParsedEntry
from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.entry import PersonName, Vaccination
from consilium.applications.vaccination.model.vaccines import SYSTEMS, Code
from consilium.formats import (
    Document,
    Found,
    Member,
    encode_document as encoded,
    read_resource,
    strict,
    terminology,
)
from consilium.ledger.api import Refused

STATES: Final = frozenset({"completed", "entered-in-error", "not-done"})
YEARS: Final = range(1880, 2201)
DAY_CHARS: Final = 10
HARMLESS: Final = (
    *("identifier", "encounter", "recorded", "site", "route", "performer", "education", "reasonCode"),
    *("reasonReference", "programEligibility", "fundingSource", "doseQuantity.unit", "doseQuantity.system"),
    *("doseQuantity.code", "protocolApplied.series", "protocolApplied.authority", "*.type", "*.identifier"),
    *("protocolApplied.targetDisease.coding.system", "protocolApplied.targetDisease.coding.code"),
)
"""Elements of an Immunization that a certificate does not state and that cannot make a dose invalid."""
HARMLESS_OF_PATIENT: Final = (
    *("identifier", "telecom", "gender", "address", "maritalStatus", "multipleBirth*", "photo", "contact"),
    *("communication", "generalPractitioner", "managingOrganization", "extension", "name"),
)


def read(raw: bytes, drugs: terminology.Tables | None = None) -> list[ParsedEntry]:
    """Read all vaccinations in a JSON or XML file. Raises `vaccination.bad_file` or `bundle.*`."""
    document = Document(raw, BAD_FILE)
    found = document.require("Immunization")
    retracted = {
        one.id
        for one in found
        if one.id and not one.container and one.value.get("status") == "entered-in-error"
    }
    return [
        _read(document, one, drugs, is_retracted=one.id in retracted and not one.container) for one in found
    ]


def read_dose(
    immunization: dict[str, Any], patient: dict[str, Any], drugs: terminology.Tables | None
) -> tuple[Vaccination, PersonName]:
    """Read an Immunization whose Patient the caller has already found. Raises `vaccination.bad_entry`."""
    linked = {**immunization, "patient": {"reference": "urn:patient"}}
    entries = [{"resource": linked}, {"fullUrl": "urn:patient", "resource": patient}]
    document = Document(
        encoded({"resourceType": "Bundle", "type": "collection", "entry": entries}), BAD_ENTRY
    )
    parsed = _read(document, document.require("Immunization")[0], drugs, is_retracted=False)
    if parsed.found is None:
        raise parsed.refusal or BAD_ENTRY()
    name = _chosen_name(Member(patient, "Patient", BAD_ENTRY)["name"])
    given = tuple(filter(None, (one.text() for one in name["given"])))
    return parsed.found, PersonName(name["family"].text(), given)


def write(one: Vaccination) -> bytes:
    """Serialise a vaccination as an Immunization with a contained Patient."""
    applied: dict[str, Any] = {}
    if one.illnesses:
        applied["targetDisease"] = [{"text": illness} for illness in one.illnesses]
    if one.dose is not None:
        applied["doseNumberPositiveInt"] = one.dose
    if one.doses is not None:
        applied["seriesDosesPositiveInt"] = one.doses
    immunization: dict[str, Any] = {
        "resourceType": "Immunization",
        "status": "completed",
        "vaccineCode": {
            "coding": [{"system": SYSTEMS[code.system], "code": code.code} for code in one.codes],
            **({"text": one.vaccine} if one.vaccine else {}),
        },
        "patient": {"reference": "#patient"},
        "occurrenceDateTime": one.day.isoformat(),
        "primarySource": True,
        **({"lotNumber": one.lot} if one.lot else {}),
        **({"manufacturer": {"display": one.product}} if one.product else {}),
        **({"location": {"display": one.place}} if one.place else {}),
        **({"protocolApplied": [applied]} if one.dose is not None else {}),
    }
    patient = {
        "resourceType": "Patient",
        "id": "patient",
        "name": [{"text": one.name}],
        "birthDate": one.birth_date,
    }
    return encoded({**immunization, "contained": [patient]})


def _read(
    document: Document, found: Found, drugs: terminology.Tables | None, *, is_retracted: bool
) -> ParsedEntry:
    where = found.place or "Immunization"
    try:
        with read_resource(found.value, BAD_ENTRY, HARMLESS) as said:
            _require_given(said)
            if is_retracted:
                raise said.refuse(f"another version of it is entered-in-error: {validity.RETRACTED}")
            person = document.follow(said["patient"].value, found)
            if person is None or person.kind != "Patient":
                raise said["patient"].refuse("the file does not have the patient: export both together")
            with read_resource(person.value, BAD_ENTRY, HARMLESS_OF_PATIENT) as patient:
                one = _vaccination(document, found, said, patient, drugs)
                _require_possible(said, patient, one.day)
        return ParsedEntry(where, one)
    except Refused as refusal:
        return ParsedEntry(where, None, refusal)


def _require_given(said: Member) -> None:
    """Refuse a dose that was not given, not given in full, or given by another provider."""
    status = said["status"].word(STATES)
    if not status:
        raise said["status"].refuse("missing, so the file does not say that the dose was given")
    if status != "completed":
        reason = validity.NOT_GIVEN if status == "not-done" else validity.RETRACTED
        raise said["status"].refuse(f"it is {status}: {reason}")
    for name, reason in (
        ("notGiven", validity.NOT_GIVEN),  # FHIR STU3
        ("wasNotGiven", validity.NOT_GIVEN),  # FHIR DSTU2
        ("isSubpotent", validity.NOT_VALID),
    ):
        if said[name].truth():
            raise said[name].refuse(f"it is true: {reason}")
    if said["statusReason"].value:
        raise said["statusReason"].refuse(f"only a dose that was not done has one: {validity.NOT_GIVEN}")
    if said["subpotentReason"].value and said["isSubpotent"].truth() is None:
        raise said["subpotentReason"].refuse(validity.NOT_VALID)
    if said["primarySource"].truth() is False:
        raise said["primarySource"].refuse(validity.OTHER_PROVIDER)
    if said["reportOrigin"].value and said["primarySource"].truth() is None:
        raise said["reportOrigin"].refuse(f"the record is second-hand: {validity.OTHER_PROVIDER}")
    if said["doseQuantity"]["value"].number() == 0:
        raise said["doseQuantity"].refuse(f"it is 0: {validity.NOT_GIVEN}")


def _require_possible(said: Member, patient: Member, day: date) -> None:
    """Refuse a dose from an expired lot, or for a patient who had died or whose record is not in use."""
    for element, check in (
        (said["expirationDate"], validity.require_unexpired),
        (patient["deceasedDateTime"], validity.require_alive),
    ):
        try:
            check(element.day(last=True, years=YEARS), day)
        except ValueError as error:
            raise element.refuse(str(error)) from None
    if patient["active"].truth() is False or patient["deceasedBoolean"].truth():
        strict.note("A patient is marked as inactive or deceased. That does not invalidate an earlier dose.")


def _vaccination(
    document: Document, found: Found, said: Member, patient: Member, drugs: terminology.Tables | None
) -> Vaccination:
    codes, others = _codes(said["vaccineCode"], drugs)
    protocols = list(said["protocolApplied"])
    illnesses = [_called(one) for protocol in protocols for one in protocol["targetDisease"]]
    dose, doses = cells.least_complete([_series(one) for one in protocols])
    born = patient["birthDate"].day(years=YEARS)
    if born is None:
        raise patient["birthDate"].refuse("missing")
    return Vaccination(
        name=_written(_chosen_name(patient["name"])),
        born=born,
        born_precision=cells.span_of(patient["birthDate"].text()[:DAY_CHARS]).precision,
        day=_day(said["occurrenceDateTime"]),
        vaccine=_called(said["vaccineCode"]),
        codes=codes,
        against=tuple(dict.fromkeys(_plain(one) for one in illnesses if one)),
        dose=dose,
        doses=doses,
        product=others or _referred(document, found, said["manufacturer"]),
        lot=said["lotNumber"].text(),
        place=_referred(document, found, said["location"]),
    )


def _plain(illness: str) -> str:
    """Remove SNOMED CT's semantic tag from a disease name, and the commas that would read as list separators."""
    return illness.removesuffix(" (disorder)").replace(", ", " ")


def _codes(concept: Member, drugs: terminology.Tables | None) -> tuple[tuple[Code, ...], str]:
    """Return the supported vaccine codes, and the display name of the first other coding as the product name."""
    codes, others = [], ""
    for one in concept["coding"]:
        try:
            code = vaccines.code_of(one["system"].text(), one["code"].text()) if one["code"] else None
        except ValueError as error:
            raise one.refuse(str(error)) from None
        if code is None:
            others = others or one["display"].text()
        else:
            codes.append(code)
    codings = [(one["system"].text(), one["code"].text()) for one in concept["coding"] if one["code"]]
    try:
        return tuple(dict.fromkeys(codes or products.vaccine_codes(codings, drugs))), others
    except ValueError as error:
        raise concept.refuse(str(error)) from None


def _called(concept: Member) -> str:
    displays = (one["display"].text() for one in concept["coding"])
    return concept["text"].text() or next(filter(None, displays), "")


def _chosen_name(names: Member) -> Member:
    """Return the patient's name, preferring the official one, and then a current one."""
    several = list(names)
    official = [one for one in several if one["use"].text() == "official"]
    current = [one for one in several if one["use"].text() not in ("old", "maiden", "nickname")]
    for one in official or current or several:
        if _written(one):
            return one
    raise names.refuse("the patient has no name")


def _written(name: Member) -> str:
    parts = [*(given.text() for given in name["given"]), name["family"].text()]
    return " ".join(filter(None, parts)) or name["text"].text()


def _day(said: Member) -> date:
    text = said.text()
    if len(text) < DAY_CHARS:
        raise said.refuse(f"{text!r} is not a full date: write 2026-12-24" if text else "missing")
    day = said.day(years=YEARS)
    if day is None:
        raise said.refuse("missing")
    return day


def _series(protocol: Member) -> tuple[int | None, int | None]:
    """Return the dose number and the series length. A dose number that is a string may give both, as in `2/3`."""
    dose, doses = _dose(protocol, "doseNumber")
    return dose, _dose(protocol, "seriesDoses")[0] or doses


def _dose(protocol: Member, name: str) -> tuple[int | None, int | None]:
    """Parse a dose number from its integer or string element. FHIR R5 has only a string, without a suffix."""
    said = protocol[f"{name}PositiveInt"] or protocol[f"{name}String"] or protocol[name]
    try:
        return cells.dose_of(said.text())
    except ValueError as error:
        raise said.refuse(str(error)) from None


def _referred(document: Document, source: Found, reference: Member) -> str:
    """Return a Reference's display text, or else its target's name."""
    target = document.follow(reference.value, source)
    named = "" if target is None else Member(target.value, target.kind, BAD_ENTRY)["name"].text()
    return reference["display"].text() or named
