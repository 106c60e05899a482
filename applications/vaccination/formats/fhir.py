"""Read and write vaccinations as FHIR R4 Immunization resources with their patients. Other resources are ignored.

for one in read(raw):
    print(one.where, one.found or one.refusal)
write(vaccination)  # an Immunization that contains its Patient
"""

from __future__ import annotations

from datetime import date
from typing import Any, Final

from consilium.applications.vaccination.errors import BAD_ENTRY, BAD_FILE
from consilium.applications.vaccination.formats import cells
from consilium.applications.vaccination.formats.tables import ParsedEntry
from consilium.applications.vaccination.model import vaccines
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.applications.vaccination.model.vaccines import SYSTEMS, Code
from consilium.formats import Document, Found, Member, encode_document as encoded
from consilium.ledger.api import Refused

STATES: Final = frozenset({"", "completed", "entered-in-error", "not-done"})
YEARS: Final = range(1880, 2201)
DAY_CHARS: Final = 10


def read(raw: bytes) -> list[ParsedEntry]:
    """Read all vaccinations in a JSON or XML file. Raises `vaccination.bad_file` or `bundle.*`."""
    document = Document(raw, BAD_FILE)
    return [_read(document, one) for one in document.require("Immunization")]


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
        "birthDate": one.born.isoformat(),
    }
    return encoded({**immunization, "contained": [patient]})


def _read(document: Document, found: Found) -> ParsedEntry:
    said = Member(found.value, "Immunization", BAD_ENTRY)
    where = found.place or "Immunization"
    try:
        return ParsedEntry(where, _vaccination(document, found, said))
    except Refused as refusal:
        return ParsedEntry(where, None, refusal)


def _vaccination(document: Document, found: Found, said: Member) -> Vaccination:
    status = said["status"].word(STATES)
    if status in ("entered-in-error", "not-done"):
        raise said["status"].refuse(f"it is {status}: nothing was given")
    if said["primarySource"].truth() is False:
        raise said["primarySource"].refuse("another provider gave this vaccination and must certify it")
    person = document.follow(said["patient"].value, found)
    if person is None:
        raise said["patient"].refuse("the file does not have the patient: export both together")
    patient = Member(person.value, "Patient", BAD_ENTRY)
    codes, others = _codes(said["vaccineCode"])
    protocol = next(iter(said["protocolApplied"]), said["protocolApplied"])
    illnesses = [_called(one) for one in protocol["targetDisease"]]
    return Vaccination(
        name=_name(patient["name"]),
        born=_day(patient["birthDate"]),
        day=_day(said["occurrenceDateTime"]),
        vaccine=_called(said["vaccineCode"]),
        codes=codes,
        against=tuple(dict.fromkeys(_plain(one) for one in illnesses if one)),
        dose=_dose(protocol, "doseNumber"),
        doses=_dose(protocol, "seriesDoses"),
        product=others or _referred(document, found, said["manufacturer"]),
        lot=said["lotNumber"].text(),
        place=_referred(document, found, said["location"]),
    )


def _plain(illness: str) -> str:
    """Remove SNOMED CT's semantic tag from a disease name, and the commas that would read as list separators."""
    return illness.removesuffix(" (disorder)").replace(", ", " ")


def _codes(concept: Member) -> tuple[tuple[Code, ...], str]:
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
    return tuple(dict.fromkeys(codes)), others


def _called(concept: Member) -> str:
    displays = (one["display"].text() for one in concept["coding"])
    return concept["text"].text() or next(filter(None, displays), "")


def _name(names: Member) -> str:
    """Return the patient's name, preferring the official one."""
    several = list(names)
    official = [one for one in several if one["use"].text() == "official"]
    for one in official or several:
        parts = [*(given.text() for given in one["given"]), one["family"].text()]
        written = " ".join(filter(None, parts)) or one["text"].text()
        if written:
            return written
    raise names.refuse("the patient has no name")


def _day(said: Member) -> date:
    text = said.text()
    if len(text) < DAY_CHARS:
        raise said.refuse(f"{text!r} is not a full date: write 2026-12-24" if text else "missing")
    day = said.day(years=YEARS)
    if day is None:
        raise said.refuse("missing")
    return day


def _dose(protocol: Member, name: str) -> int | None:
    """Parse a dose number from its integer or string element."""
    said = protocol[f"{name}PositiveInt"] or protocol[f"{name}String"]
    try:
        return cells.dose_of(said.text())[0]
    except ValueError as error:
        raise said.refuse(str(error)) from None


def _referred(document: Document, source: Found, reference: Member) -> str:
    """Return a Reference's display text, or else its target's name."""
    target = document.follow(reference.value, source)
    named = "" if target is None else Member(target.value, target.kind, BAD_ENTRY)["name"].text()
    return reference["display"].text() or named
