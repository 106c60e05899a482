"""A dose that the institution gave to one of its patients, on its way from the chart to a certificate."""

from __future__ import annotations

from typing import Literal

import msgspec

from consilium.applications.vaccination.model.entry import PersonName, Vaccination, folded

State = Literal["awaiting", "certified", "revoked"]


class CertificateReference(msgspec.Struct, frozen=True):
    """A certificate's key and root on the ledger. A correction can keep the key, but it always changes the root."""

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


def has_same_facts(one: Vaccination, other: Vaccination) -> bool:
    """Return whether two reports of a dose agree. Their wording may differ, and either may omit a fact."""
    optional = zip((one.lot, one.dose, one.doses), (other.lot, other.dose, other.doses), strict=True)
    return (
        is_same_name(one.name, other.name)
        and (one.birth_date, one.day) == (other.birth_date, other.day)
        and not set(one.codes).isdisjoint(other.codes)
        and all(first == second or not first or not second for first, second in optional)
    )


def is_same_name(one: str, other: str) -> bool:
    """Return whether two names are the same, apart from order, accents, titles and an omitted middle name."""
    shorter, longer = sorted((set(folded(one)), set(folded(other))), key=len)
    return shorter == longer or (len(shorter) > 1 and shorter < longer)
