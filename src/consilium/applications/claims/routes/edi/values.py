"""Convert single values between X12 and the application: amounts, codes, people and free text."""

from __future__ import annotations

import re
import unicodedata
from decimal import Decimal
from typing import Final

from consilium.applications.claims.formats import x12
from consilium.applications.claims.model.documents import Line, Names
from consilium.applications.claims.workflows.members import Member
from consilium.formats import digits_of, minor_units
from consilium.ledger.api import Refused

CPT: Final = "http://www.ama-assn.org/go/cpt"
HCPCS: Final = "https://www.cms.gov/Medicare/Coding/HCPCSReleaseCodeSets"
CDT: Final = "http://www.ada.org/cdt"
REVENUE: Final = "https://www.nubc.org/CodeSystem/RevenueCodes"
NDC: Final = "http://hl7.org/fhir/sid/ndc"
NPI: Final = "http://hl7.org/fhir/sid/us-npi"
SERVICE_TYPES: Final = "https://codesystem.x12.org/005010/1365"
ADJUSTMENT_REASONS: Final = "https://x12.org/codes/claim-adjustment-reason-codes"
REMARKS: Final = "https://x12.org/codes/remittance-advice-remark-codes"
MESSAGE_CHARS_MAX: Final = 264

_OTHER_CODES: Final = "urn:consilium:x12:code"
_NOT_IN_MESSAGES: Final = re.compile(r"[^A-Za-z0-9 !\"&'()+,./;?=%@_#$-]+")


def minor(amount: Decimal, currency: str, element: str) -> int:
    """Convert an amount to minor units. Raises Refused `money.*`, naming the element."""
    try:
        return minor_units(amount, digits_of(currency), by_program=True)
    except Refused as refusal:
        raise Refused(refusal.code, f"{element}: {refusal.words}") from None


def major(units: int, currency: str) -> Decimal:
    """Convert minor units to an X12 amount."""
    return Decimal(units).scaleb(-digits_of(currency))


def code_system(qualifier: str, code: str) -> str:
    """Return the FHIR system of a procedure code. HC stands for both CPT codes, which start with a digit, and HCPCS."""
    if qualifier == "HC":
        return CPT if code[:1].isdigit() else HCPCS
    return {"AD": CDT, "N4": NDC, "NU": REVENUE}.get(qualifier, f"{_OTHER_CODES}:{qualifier}")


def procedure_of(line: Line) -> tuple[str, str]:
    """Return a line's X12 qualifier and code. A code of an unknown system has the qualifier ER, for local codes."""
    qualified_codes = [
        (_qualifier(system), code)
        for system, _, code in (service.rpartition("|") for service in line.service)
    ]
    return min(
        qualified_codes,
        key=lambda qualified_code: qualified_code[0] in ("ER", "N4", "NU"),
        default=("ER", ""),
    )


def bare(names: Names) -> tuple[str, ...]:
    """Return codes without their systems."""
    return tuple(name.rpartition("|")[2] for name in names)


def full_name(party: x12.Name) -> str:
    """Return a person's given and family names, or an organisation's name."""
    return " ".join(filter(None, (party.given, party.name)))


def member_of(subscriber: x12.Party, dependent: x12.Party | None, payer: x12.Name | None) -> Member:
    """Return the patient that a transaction names."""
    patient = dependent or subscriber
    return Member(
        id=subscriber.id,
        name=full_name(patient),
        birth_date="" if patient.birth_date is None else patient.birth_date.isoformat(),
        is_dependent=dependent is not None,
        payer=() if payer is None else tuple(filter(None, (payer.name, payer.id))),
    )


def plain_text(text: str, chars_max: int = MESSAGE_CHARS_MAX) -> str:
    """Fit a text into X12's character set, without delimiters. Letters lose their accents."""
    unaccented_text = "".join(
        char for char in unicodedata.normalize("NFKD", text) if not unicodedata.combining(char)
    )
    return " ".join(_NOT_IN_MESSAGES.sub(" ", unaccented_text.replace(": ", " - ")).split())[
        :chars_max
    ].strip()


def _qualifier(system: str) -> str:
    lowercase_system = system.lower()
    if system.startswith(f"{_OTHER_CODES}:"):
        return system.rpartition(":")[2]
    patterns = (("AD", "cdt"), ("HC", "cpt|hcpcs"), ("NU", "revenue"), ("N4", "ndc"))
    return next((qualifier for qualifier, pattern in patterns if re.search(pattern, lowercase_system)), "ER")
