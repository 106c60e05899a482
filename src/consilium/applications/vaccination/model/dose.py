"""The stored record of an administered dose, which links the patient's chart to the dose's certificate."""

from __future__ import annotations

from typing import Literal

import msgspec

from consilium.applications.vaccination.model.entry import PersonName, Vaccination
from consilium.formats import person_matching

State = Literal["awaiting", "certified", "revoked"]


class CertificateReference(msgspec.Struct, frozen=True):
    """A certificate's state key and Merkle root on the ledger. A correction can keep the key, but it always changes the
    root.
    """

    key: bytes
    root: bytes


class Dose(msgspec.Struct, frozen=True):
    """A stored dose.

    Attributes:
        account: The patient's id on the ledger. It is empty for a certificate file, which names no account.
        source: The Immunization in the chart, once the dose has been found there.
        order: The sender's number for the dose, by which it can correct the date or the vaccine.
        is_outdated: Whether the Immunization was changed or withdrawn after the dose was certified.
        performer: The institution's name, as the issuer of its permit vouches for it.
        changed_by: The name of the person or service that last certified or revoked the dose.
    """

    account: bytes
    vaccination: Vaccination
    name: PersonName
    state: State = "awaiting"
    source: str = ""
    order: str = ""
    is_outdated: bool = False
    certificate: CertificateReference | None = None
    performer: str = ""
    changed_by: str = ""
    changed_ms: int = 0


def has_same_facts(report: Vaccination, other_report: Vaccination) -> bool:
    """Return whether two reports of a dose agree. Their wording may differ, and either may omit a detail."""
    optional_pairs = zip(
        (report.lot, report.dose, report.doses),
        (other_report.lot, other_report.dose, other_report.doses),
        strict=True,
    )
    return (
        is_same_name(report.name, other_report.name, report.birth_date)
        and (report.birth_date, report.day) == (other_report.birth_date, other_report.day)
        and not set(report.codes).isdisjoint(other_report.codes)
        and all(fact == other_fact or not fact or not other_fact for fact, other_fact in optional_pairs)
    )


def is_same_name(name: str, other_name: str, birth_date: str = "") -> bool:
    """Return whether two full names pass the identity check. With a shared `birth_date`, one may omit a Jr."""
    people = (person_matching.named_person(text, birth_date=birth_date) for text in (name, other_name))
    check = person_matching.check_people(*people)
    return check.has_full_name and not check.differing
