"""The details of a Patient resource that staff need to recognise and to call a patient."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from consilium.formats.fhir.values import parts, text

_NAME_RANKS: Final = {"official": 0, "usual": 1, "": 2, "old": 4, "maiden": 4}
"""The order of a patient's names by their use, as in the chart's banner (web/clinical/datatypes.ts)."""
_OTHER_NAME_RANK: Final = 3


def names_of(patient: Mapping[str, Any]) -> list[str]:
    """Return a Patient's distinct names, with the official one first and former names last."""
    full_names = []
    for name in sorted(parts(patient.get("name")), key=_name_rank):
        words = [*name.get("given", ()), name.get("family")]
        full_names.append(text(name.get("text")) or " ".join(word for word in words if word))
    return list(dict.fromkeys(filter(None, full_names)))


def is_deceased(patient: Mapping[str, Any]) -> bool:
    """Return whether a Patient resource reports a death."""
    return patient.get("deceasedBoolean") is True or bool(patient.get("deceasedDateTime"))


def name_of(patient: Mapping[str, Any]) -> str:
    """Return a Patient's current name, or an empty string."""
    return next(iter(names_of(patient)), "")


def _name_rank(name: Mapping[str, Any]) -> int:
    has_ended = "end" in name.get("period", ())
    return _NAME_RANKS.get("old" if has_ended else text(name.get("use")), _OTHER_NAME_RANK)


def phones_of(patient: Mapping[str, Any]) -> list[str]:
    """Return a Patient's telephone numbers that are in use, the preferred one first."""
    contacts = [
        contact
        for contact in parts(patient.get("telecom"))
        if contact.get("system") in ("phone", "sms") and contact.get("use") != "old"
    ]
    contacts.sort(key=lambda contact: ("rank" not in contact, contact.get("rank", 0)))
    return list(dict.fromkeys(filter(None, (text(contact.get("value")) for contact in contacts))))
