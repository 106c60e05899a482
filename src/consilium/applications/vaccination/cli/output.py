"""Describe what a certificate proves and what it does not."""

from __future__ import annotations

from typing import Any, Final

from rich.console import Group

from consilium.appkit import Answer, one_line, sheet, when
from consilium.applications.vaccination.model import fields
from consilium.applications.vaccination.model.verification import VerifiedCertificate

FIELD_LABELS: Final = {
    "name": "name",
    "complete": "complete against",
    "against": "against",
    "born": "born",
    "vaccine": "vaccine",
    "code": "code",
    "dose": "dose",
    "day": "given on",
    "product": "product",
    "lot": "lot",
    "place": "place",
}
UNKNOWN_VALUE: Final = "not known"
UNNAMED_PERSON: Final = "A person whose name is not shown"


def sentences(verified: VerifiedCertificate, network: str) -> list[str]:
    """Return sentences that state the claim, who certified it, as of when it is proved, and what is not checked."""
    field_texts = {name: one_line(text) for name, text in verified.texts.items()}
    institution_name = one_line(verified.called) or verified.institution.hex()
    return [
        _claim(field_texts),
        f"{institution_name} certified that on {when(verified.certified_ms)}. An issuer of the network {network} "
        "authorises it to vaccinate, and vouches for its name.",
        f"Proved by the network's genesis file, as of {when(verified.stood_ms)}.",
        "Not checked: whether the certificate has since been corrected or withdrawn, which needs a node; "
        f"and {_identity_caveat(field_texts)}",
    ]


def _claim(field_texts: dict[str, str]) -> str:
    person_name = field_texts.get("name") or UNNAMED_PERSON
    completeness = field_texts.get("complete")
    illness_or_vaccine = field_texts.get("against") or field_texts.get("vaccine")
    if completeness == fields.INCOMPLETE:
        return (
            f"{person_name} was vaccinated{f' against {illness_or_vaccine}' if illness_or_vaccine else ''}, "
            "and doses are missing."
        )
    if completeness:
        return f"{person_name} is completely vaccinated: {completeness}."
    completeness_note = (
        " The certificate does not say whether any doses are missing." if completeness == "" else ""
    )
    return f"{person_name} was vaccinated{f': {illness_or_vaccine}' if illness_or_vaccine else ''}.{completeness_note}"


def _identity_caveat(field_texts: dict[str, str]) -> str:
    name = field_texts.get("name")
    if not name:
        return "whose certificate it is, because anyone could show it. Ask for one with a name."
    birth_clause = "" if not field_texts.get("born") else f", born {field_texts['born']},"
    return f"whether it is {name}{birth_clause} who shows it: look at an identity card."


def value(verified: VerifiedCertificate, network: str) -> dict[str, Any]:
    """Return the result of a check as a JSON object."""
    return {
        "fields": verified.texts,
        "certified_by": verified.institution.hex(),
        "called": verified.called,
        "certified_ms": verified.certified_ms,
        "as_of_ms": verified.stood_ms,
        "network": network,
        "says": sentences(verified, network),
    }


def answer(verified: VerifiedCertificate, network: str) -> Answer:
    """Format the result of a check, with a table of the disclosed fields."""
    rows = [(FIELD_LABELS[name], one_line(text) or UNKNOWN_VALUE) for name, text in verified.texts.items()]
    rows.append(("certified by", verified.institution.hex()))
    summary = "\n".join(sentences(verified, network))
    field_table = sheet("What it shows", rows)
    return Answer({"valid": True, **value(verified, network)}, Group(summary, "", field_table))
