"""Describe what a certificate proves and what it does not."""

from __future__ import annotations

from typing import Any, Final

from rich.console import Group

from consilium.appkit import Answer, one_line, sheet, when
from consilium.applications.vaccination.model import fields
from consilium.applications.vaccination.model.verification import VerifiedCertificate

CALLED: Final = {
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
UNSAID: Final = "not known"
UNNAMED_PERSON: Final = "A person whose name is not shown"


def sentences(checked: VerifiedCertificate, network: str) -> list[str]:
    """Return sentences that state the claim, who certified it, as of when it is proved, and what is not checked."""
    texts = {name: one_line(text) for name, text in checked.texts.items()}
    called = one_line(checked.called) or checked.institution.hex()
    return [
        _claim(texts),
        f"{called} certified that on {when(checked.certified_ms)}. An issuer of the network {network} "
        "authorises it to vaccinate, and vouches for its name.",
        f"Proved by the network's genesis file, as of {when(checked.stood_ms)}.",
        "Not checked: whether the certificate has since been corrected or withdrawn, which needs a node; "
        f"and {_person(texts)}",
    ]


def _claim(texts: dict[str, str]) -> str:
    who = texts.get("name") or UNNAMED_PERSON
    complete = texts.get("complete")
    about = texts.get("against") or texts.get("vaccine")
    if complete == fields.INCOMPLETE:
        return f"{who} was vaccinated{f' against {about}' if about else ''}, and doses are missing."
    if complete:
        return f"{who} is completely vaccinated: {complete}."
    unknown = " The certificate does not say whether any doses are missing." if complete == "" else ""
    return f"{who} was vaccinated{f': {about}' if about else ''}.{unknown}"


def _person(texts: dict[str, str]) -> str:
    name = texts.get("name")
    if not name:
        return "whose certificate it is, because anyone could show it. Ask for one with a name."
    beside = "" if not texts.get("born") else f", born {texts['born']},"
    return f"whether it is {name}{beside} who shows it: look at an identity card."


def value(checked: VerifiedCertificate, network: str) -> dict[str, Any]:
    """Return the result of a check as a JSON object."""
    return {
        "fields": checked.texts,
        "certified_by": checked.institution.hex(),
        "called": checked.called,
        "certified_ms": checked.certified_ms,
        "as_of_ms": checked.stood_ms,
        "network": network,
        "says": sentences(checked, network),
    }


def answer(checked: VerifiedCertificate, network: str) -> Answer:
    """Format the result of a check, with a table of the disclosed fields."""
    rows = [(CALLED[name], one_line(text) or UNSAID) for name, text in checked.texts.items()]
    rows.append(("certified by", checked.institution.hex()))
    told = "\n".join(sentences(checked, network))
    shown = sheet("What it shows", rows)
    return Answer({"valid": True, **value(checked, network)}, Group(told, "", shown))
