"""Compare an identity document that a clerk has checked with the institution's own registration of a patient."""

from __future__ import annotations

from datetime import date
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.database.connection import DatabaseTransaction
from consilium.database.exchange import registrations
from consilium.formats.national_identifiers import official_number
from consilium.formats.patient_numbers import unstated_number
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.comparison import compare
from consilium.ledger.errors import Refused

STORE: Final = "consilium.database.exchange.schema"
"""The module to list in the `after` of a `StoreSchema` whose transactions call `compare_with_registration`."""

_Name = Annotated[str, msgspec.Meta(max_length=200, pattern=r"\A(?=.*\S)[^\x00-\x1f]+\Z")]


class IdentityDocument(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a document shows. `national_number` may be empty, or begin with a scheme such as `us-ssn:`."""

    given: _Name
    family: _Name
    born: date
    national_number: Annotated[str, msgspec.Meta(max_length=100)] = ""


class DocumentComparison(NamedTuple):
    """The result of a comparison, and both sides as display text by label.

    `is_certain` means that the national number agrees, and that the names and the birth date support it.
    """

    is_certain: bool
    document: dict[str, str]
    registration: dict[str, str]


def validate(document: IdentityDocument) -> None:
    """Check a document's national number. Raises Refused `patients.*`."""
    _demographics_of(document)


def compare_with_registration(
    transaction: DatabaseTransaction, account: bytes, document: IdentityDocument | None
) -> DocumentComparison:
    """Compare a valid document with one of the institution's patients. This blocks."""
    registration = registrations.find(transaction, account)
    registered = registration.demographics if registration else discovery.Demographics()
    shown = _demographics_of(document) if document else discovery.Demographics()
    is_certain = (
        compare(shown, registered).number == "same"
        and discovery.grade(shown, registered, lambda term: 1.0) == "certain"
    )
    return DocumentComparison(is_certain, discovery.describe(shown), discovery.describe(registered))


def _demographics_of(document: IdentityDocument) -> discovery.Demographics:
    name = {"given": [document.given], "family": document.family}
    demographics = discovery.demographics_of({"name": [name], "birthDate": document.born.isoformat()})
    if not document.national_number.strip():
        return demographics
    scheme, has_scheme, written = document.national_number.partition(":")
    number = official_number(scheme, written) if has_scheme else unstated_number(document.national_number)
    if number is None:
        raise Refused("patients.bad_number", "the number is incomplete, or is a placeholder")
    return msgspec.structs.replace(demographics, numbers=discovery.demographics_of_number(number).numbers)
