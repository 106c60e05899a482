"""Read and write vaccinations as FHIR R4 Immunization resources with their patients. Other resources are ignored.

for entry in read(raw):
    print(entry.where, entry.found or entry.refusal)
write(vaccination)  # an Immunization that contains its Patient
"""

from __future__ import annotations

from collections.abc import Sequence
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
    LocatedResource,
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
IGNORED_PATHS: Final = (
    *("identifier", "encounter", "recorded", "site", "route", "performer", "education", "reasonCode"),
    *("reasonReference", "programEligibility", "fundingSource", "doseQuantity.unit", "doseQuantity.system"),
    *("doseQuantity.code", "protocolApplied.series", "protocolApplied.authority", "*.type", "*.identifier"),
    *("protocolApplied.targetDisease.coding.system", "protocolApplied.targetDisease.coding.code"),
)
"""Elements of an Immunization that a certificate does not state and that cannot make a dose invalid."""
IGNORED_PATIENT_PATHS: Final = (
    *("identifier", "telecom", "gender", "address", "maritalStatus", "multipleBirth*", "photo", "contact"),
    *("communication", "generalPractitioner", "managingOrganization", "extension", "name"),
)


def read(raw: bytes, drugs: terminology.Tables | None = None) -> list[ParsedEntry]:
    """Read all vaccinations in a JSON or XML file. Raises `vaccination.bad_file` or `bundle.*`."""
    document = Document(raw, BAD_FILE)
    immunizations = document.require("Immunization")
    retracted_ids = {
        resource.id
        for resource in immunizations
        if resource.id and not resource.container and resource.value.get("status") == "entered-in-error"
    }
    return [
        _read(document, resource, drugs, is_retracted=resource.id in retracted_ids and not resource.container)
        for resource in immunizations
    ]


def read_dose(
    immunization: dict[str, Any], patient: dict[str, Any], drugs: terminology.Tables | None
) -> tuple[Vaccination, PersonName]:
    """Read an Immunization whose Patient the caller has already found. Raises `vaccination.bad_entry`."""
    linked_immunization = {**immunization, "patient": {"reference": "urn:patient"}}
    entries = [{"resource": linked_immunization}, {"fullUrl": "urn:patient", "resource": patient}]
    document = Document(
        encoded({"resourceType": "Bundle", "type": "collection", "entry": entries}), BAD_ENTRY
    )
    parsed = _read(document, document.require("Immunization")[0], drugs, is_retracted=False)
    if parsed.vaccination is None:
        raise parsed.refusal or BAD_ENTRY()
    name = _preferred_name(Member(patient, "Patient", BAD_ENTRY)["name"])
    given_names = tuple(filter(None, (name_part.text() for name_part in name["given"])))
    return parsed.vaccination, PersonName(name["family"].text(), given_names)


def write(one: Vaccination) -> bytes:
    """Serialise a vaccination as an Immunization with a contained Patient."""
    patient = {
        "resourceType": "Patient",
        "id": "patient",
        "name": [{"text": one.name}],
        "birthDate": one.birth_date,
    }
    return encoded({**immunization_of(one, "#patient"), "contained": [patient]})


def default_name(codes: Sequence[Code]) -> str:
    """Name a vaccine by its target diseases, so that a chart shows more than a code, or return an empty string."""
    return ", ".join(next(filter(None, map(vaccines.against, codes)), ()))


def immunization_of(vaccination: Vaccination, patient_reference: str) -> dict[str, Any]:
    """Return a vaccination as an Immunization."""
    protocol_applied: dict[str, Any] = {}
    if vaccination.illnesses:
        protocol_applied["targetDisease"] = [{"text": illness} for illness in vaccination.illnesses]
    if vaccination.dose is not None:
        protocol_applied["doseNumberPositiveInt"] = vaccination.dose
    if vaccination.doses is not None:
        protocol_applied["seriesDosesPositiveInt"] = vaccination.doses
    return {
        "resourceType": "Immunization",
        "status": "completed",
        "vaccineCode": {
            "coding": [{"system": SYSTEMS[code.system], "code": code.code} for code in vaccination.codes],
            **({"text": vaccination.vaccine} if vaccination.vaccine else {}),
        },
        "patient": {"reference": patient_reference},
        "occurrenceDateTime": vaccination.day.isoformat(),
        "primarySource": True,
        **({"lotNumber": vaccination.lot} if vaccination.lot else {}),
        **({"manufacturer": {"display": vaccination.product}} if vaccination.product else {}),
        **({"location": {"display": vaccination.place}} if vaccination.place else {}),
        **({"protocolApplied": [protocol_applied]} if vaccination.dose is not None else {}),
    }


def _read(
    document: Document, resource: LocatedResource, drugs: terminology.Tables | None, *, is_retracted: bool
) -> ParsedEntry:
    location = resource.place or "Immunization"
    try:
        with read_resource(resource.value, BAD_ENTRY, IGNORED_PATHS) as immunization:
            _require_given(immunization)
            if is_retracted:
                raise immunization.refuse(f"another version of it is entered-in-error: {validity.RETRACTED}")
            patient_resource = document.follow(immunization["patient"].value, resource)
            if patient_resource is None or patient_resource.kind != "Patient":
                raise immunization["patient"].refuse(
                    "the file does not have the patient: export both together"
                )
            with read_resource(patient_resource.value, BAD_ENTRY, IGNORED_PATIENT_PATHS) as patient:
                vaccination = _vaccination(document, resource, immunization, patient, drugs)
                _require_possible(immunization, patient, vaccination.day)
        return ParsedEntry(location, vaccination)
    except Refused as refusal:
        return ParsedEntry(location, None, refusal)


def _require_given(immunization: Member) -> None:
    """Refuse a dose that was not given, not given in full, or given by another provider."""
    status = immunization["status"].word(STATES)
    if not status:
        raise immunization["status"].refuse("missing, so the file does not say that the dose was given")
    if status != "completed":
        reason = validity.NOT_GIVEN if status == "not-done" else validity.RETRACTED
        raise immunization["status"].refuse(f"it is {status}: {reason}")
    for name, reason in (
        ("notGiven", validity.NOT_GIVEN),  # FHIR STU3
        ("wasNotGiven", validity.NOT_GIVEN),  # FHIR DSTU2
        ("isSubpotent", validity.NOT_VALID),
    ):
        if immunization[name].truth():
            raise immunization[name].refuse(f"it is true: {reason}")
    if immunization["statusReason"].value:
        raise immunization["statusReason"].refuse(
            f"only a dose that was not done has one: {validity.NOT_GIVEN}"
        )
    if immunization["subpotentReason"].value and immunization["isSubpotent"].truth() is None:
        raise immunization["subpotentReason"].refuse(validity.NOT_VALID)
    if immunization["primarySource"].truth() is False:
        raise immunization["primarySource"].refuse(validity.OTHER_PROVIDER)
    if immunization["reportOrigin"].value and immunization["primarySource"].truth() is None:
        raise immunization["reportOrigin"].refuse(f"the record is second-hand: {validity.OTHER_PROVIDER}")
    if immunization["doseQuantity"]["value"].number() == 0:
        raise immunization["doseQuantity"].refuse(f"it is 0: {validity.NOT_GIVEN}")


def _require_possible(immunization: Member, patient: Member, day: date) -> None:
    """Refuse a dose from an expired lot, or for a patient who had died or whose record is not in use."""
    for element, check in (
        (immunization["expirationDate"], validity.require_unexpired),
        (patient["deceasedDateTime"], validity.require_alive),
    ):
        try:
            check(element.day(last=True, years=YEARS), day)
        except ValueError as error:
            raise element.refuse(str(error)) from None
    if patient["active"].truth() is False or patient["deceasedBoolean"].truth():
        strict.note("A patient is marked as inactive or deceased. That does not invalidate an earlier dose.")


def _vaccination(
    document: Document,
    resource: LocatedResource,
    immunization: Member,
    patient: Member,
    drugs: terminology.Tables | None,
) -> Vaccination:
    codes, product_name = _codes(immunization["vaccineCode"], drugs)
    protocols = list(immunization["protocolApplied"])
    illnesses = [_display_text(disease) for protocol in protocols for disease in protocol["targetDisease"]]
    dose_number, series_length = cells.least_complete([_series(protocol) for protocol in protocols])
    birth_date = patient["birthDate"].day(years=YEARS)
    if birth_date is None:
        raise patient["birthDate"].refuse("missing")
    return Vaccination(
        name=_full_name(_preferred_name(patient["name"])),
        born=birth_date,
        born_precision=cells.span_of(patient["birthDate"].text()[:DAY_CHARS]).precision,
        day=_day(immunization["occurrenceDateTime"]),
        vaccine=_display_text(immunization["vaccineCode"]),
        codes=codes,
        against=tuple(dict.fromkeys(_clean_illness(illness) for illness in illnesses if illness)),
        dose=dose_number,
        doses=series_length,
        product=product_name or _reference_name(document, resource, immunization["manufacturer"]),
        lot=immunization["lotNumber"].text(),
        place=_reference_name(document, resource, immunization["location"]),
    )


def _clean_illness(illness: str) -> str:
    """Remove SNOMED CT's semantic tag from a disease name, and the commas that would read as list separators."""
    return illness.removesuffix(" (disorder)").replace(", ", " ")


def _codes(concept: Member, drugs: terminology.Tables | None) -> tuple[tuple[Code, ...], str]:
    """Return the supported vaccine codes, and the display name of the first other coding as the product name."""
    codes, product_name = [], ""
    for coding in concept["coding"]:
        try:
            code = (
                vaccines.code_of(coding["system"].text(), coding["code"].text()) if coding["code"] else None
            )
        except ValueError as error:
            raise coding.refuse(str(error)) from None
        if code is None:
            product_name = product_name or coding["display"].text()
        else:
            codes.append(code)
    codings = [
        (coding["system"].text(), coding["code"].text()) for coding in concept["coding"] if coding["code"]
    ]
    try:
        return tuple(dict.fromkeys(codes or products.vaccine_codes(codings, drugs))), product_name
    except ValueError as error:
        raise concept.refuse(str(error)) from None


def _display_text(concept: Member) -> str:
    displays = (coding["display"].text() for coding in concept["coding"])
    return concept["text"].text() or next(filter(None, displays), "")


def _preferred_name(names: Member) -> Member:
    """Return the patient's name, preferring the official one, and then a current one."""
    all_names = list(names)
    official_names = [name for name in all_names if name["use"].text() == "official"]
    current_names = [name for name in all_names if name["use"].text() not in ("old", "maiden", "nickname")]
    for name in official_names or current_names or all_names:
        if _full_name(name):
            return name
    raise names.refuse("the patient has no name")


def _full_name(name: Member) -> str:
    parts = [*(given_name.text() for given_name in name["given"]), name["family"].text()]
    return " ".join(filter(None, parts)) or name["text"].text()


def _day(element: Member) -> date:
    text = element.text()
    if len(text) < DAY_CHARS:
        raise element.refuse(f"{text!r} is not a full date: write 2026-12-24" if text else "missing")
    day = element.day(years=YEARS)
    if day is None:
        raise element.refuse("missing")
    return day


def _series(protocol: Member) -> tuple[int | None, int | None]:
    """Return the dose number and the series length. A dose number that is a string may give both, as in `2/3`."""
    dose_number, series_length = _dose(protocol, "doseNumber")
    return dose_number, _dose(protocol, "seriesDoses")[0] or series_length


def _dose(protocol: Member, name: str) -> tuple[int | None, int | None]:
    """Parse a dose number from its integer or string element. FHIR R5 has only a string, without a suffix."""
    element = protocol[f"{name}PositiveInt"] or protocol[f"{name}String"] or protocol[name]
    try:
        return cells.dose_of(element.text())
    except ValueError as error:
        raise element.refuse(str(error)) from None


def _reference_name(document: Document, source: LocatedResource, reference: Member) -> str:
    """Return a Reference's display text, or else its target's name."""
    target = document.follow(reference.value, source)
    target_name = "" if target is None else Member(target.value, target.kind, BAD_ENTRY)["name"].text()
    return reference["display"].text() or target_name
