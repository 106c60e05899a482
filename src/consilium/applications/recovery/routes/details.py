"""The details that reception registers and corrects, and their place in a Patient resource."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import date
from typing import Annotated, Any, Final, Literal

import msgspec

from consilium.appkit import RegisteredPatient, RouteError
from consilium.formats import is_deceased, name_of, parts, unstated_number, values
from consilium.ledger.api import Refused

Text = Annotated[str, msgspec.Meta(max_length=200, pattern=r"\A[^\s\x00-\x1f][^\x00-\x1f]*\Z")]
OptionalText = Annotated[str, msgspec.Meta(max_length=200, pattern=r"\A[^\x00-\x1f]*\Z")]
_FORMER_USES: Final = ("old", "maiden")
NATIONAL_NUMBER_SYSTEM: Final = "urn:consilium:national-number"
"""The system of a national number from an identity card, whose issuer reception does not ask for."""
_NATIONAL_NUMBER_TYPE: Final = {
    "coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "NI"}]
}

Resource = Mapping[str, Any]


class Details(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A patient's name, date of birth and contact details. An empty text means that there is no value.

    An empty `sex` or `national_number` leaves the stored value as it is.
    """

    given: Text
    family: Text
    born: date
    phone: OptionalText = ""
    email: OptionalText = ""
    street: OptionalText = ""
    postal_code: OptionalText = ""
    city: OptionalText = ""
    sex: Literal["", "female", "male", "other"] = ""
    national_number: OptionalText = ""


class Person(msgspec.Struct, frozen=True):
    """A registered patient. `version` identifies the state that a correction replaces, and `born` may be partial."""

    account: str
    version: str
    name: str
    numbers: tuple[str, ...]
    is_deceased: bool
    given: str
    family: str
    born: str
    phone: str
    email: str
    street: str
    postal_code: str
    city: str
    sex: str


def person_of(patient: RegisteredPatient) -> Person:
    """Describe a registered patient."""
    resource = patient.resource
    name, address = _current_name(resource), _current(resource, "address")
    return Person(
        account=patient.account.hex(),
        version=patient.record.hex(),
        name=name_of(resource),
        numbers=patient.numbers,
        is_deceased=is_deceased(resource),
        given=_joined(name.get("given"), " "),
        family=values.text(name.get("family")),
        born=values.text(resource.get("birthDate")),
        phone=values.text(_current(resource, "telecom", "phone").get("value")),
        email=values.text(_current(resource, "telecom", "email").get("value")),
        street=_joined(address.get("line"), ", "),
        postal_code=values.text(address.get("postalCode")),
        city=values.text(address.get("city")),
        sex=values.text(resource.get("gender")),
    )


def with_details(resource: Resource, details: Details) -> dict[str, Any]:
    """Return a Patient with these details. A replaced name stays as a former one, so that a search still finds it."""
    patient = dict(resource)
    name, given, family = _current_name(resource), details.given.strip(), details.family.strip()
    if (_joined(name.get("given"), " "), values.text(name.get("family"))) != (given, family):
        titles = {part: name[part] for part in ("prefix", "suffix") if part in name}
        former_names = [
            {**old_name, "use": "old"} if old_name is name or old_name.get("use") == "official" else old_name
            for old_name in parts(resource.get("name"))
        ]
        patient["name"] = [{"use": "official", "family": family, "given": [given], **titles}, *former_names]
    if resource.get("birthDate") != details.born.isoformat():
        patient.pop("_birthDate", None)  # It may have the time of birth.
        patient["birthDate"] = details.born.isoformat()
    if details.sex and resource.get("gender") != details.sex:
        patient.pop("_gender", None)
        patient["gender"] = details.sex
    if details.national_number.strip():
        _set_national_number(patient, details.national_number)
    for system, value in (("phone", details.phone.strip()), ("email", details.email.strip())):
        contact = _current(patient, "telecom", system)
        if values.text(contact.get("value")) != value:
            _replace(
                patient, "telecom", contact, {**contact, "system": system, "value": value} if value else {}
            )
    address = _current(resource, "address")
    street, postal_code, city = details.street.strip(), details.postal_code.strip(), details.city.strip()
    stored_address = (
        _joined(address.get("line"), ", "),
        values.text(address.get("postalCode")),
        values.text(address.get("city")),
    )
    if stored_address != (street, postal_code, city):
        new_address = {"line": street and [street], "postalCode": postal_code, "city": city}
        new_address = {part: value for part, value in new_address.items() if value}
        # Reception does not see the other parts, which are known to be right only within the same city.
        kept_parts = ("use", "district", "state", "country") if stored_address[2] == city else ("use",)
        kept_values = {part: address[part] for part in kept_parts if part in address}
        _replace(patient, "address", address, new_address and {**kept_values, **new_address})
    if patient != resource:
        patient.pop("text", None)  # The narrative would still have the earlier details.
    return patient


def _set_national_number(patient: dict[str, Any], written: str) -> None:
    """Replace the number that reception has entered. Raises RouteError if it is incomplete or a placeholder."""
    if (number := unstated_number(written)) is None:
        refusal = Refused("patients.bad_number", "the number is incomplete, or is a placeholder")
        raise RouteError(refusal, 400, field="national_number")
    identifier = {"type": _NATIONAL_NUMBER_TYPE, "system": NATIONAL_NUMBER_SYSTEM, "value": number.text}
    _replace(patient, "identifier", _current(patient, "identifier", NATIONAL_NUMBER_SYSTEM), identifier)


def _current_name(patient: Resource) -> Resource:
    current_name = name_of(patient)
    return next(
        (name for name in parts(patient.get("name")) if name_of({"name": [name]}) == current_name), {}
    )


def _current(patient: Resource, element: str, system: str | None = None) -> Resource:
    """Return the first address, or the first contact of a system, that is still in use."""
    return next(
        (
            part
            for part in parts(patient.get(element))
            if part.get("system") == system and part.get("use") not in _FORMER_USES
        ),
        {},
    )


def _replace(patient: dict[str, Any], element: str, old: Resource, new: Resource) -> None:
    entries = [new if value is old else value for value in parts(patient.pop(element, None))]
    if entries := list(filter(None, entries if old else [*entries, new])):
        patient[element] = entries


def _joined(words: list[str | None] | None, separator: str) -> str:
    return separator.join(filter(None, words or ()))
