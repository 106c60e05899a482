"""The details of a Patient resource that staff need to recognise and to call a patient."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consilium.formats.fhir.values import parts, text


def name_of(patient: Mapping[str, Any]) -> str:
    """Return a Patient's official name, or else the first one that is in use."""
    names = sorted(
        parts(patient.get("name")),
        key=lambda human_name: (human_name.get("use") != "official", human_name.get("use") == "old"),
    )
    for name in names:
        words = [*name.get("given", ()), name.get("family")]
        if full_name := name.get("text") or " ".join(word for word in words if word):
            return str(full_name)
    return ""


def phones_of(patient: Mapping[str, Any]) -> list[str]:
    """Return a Patient's telephone numbers that are in use, the preferred one first."""
    contacts = [
        contact
        for contact in parts(patient.get("telecom"))
        if contact.get("system") in ("phone", "sms") and contact.get("use") != "old"
    ]
    contacts.sort(key=lambda contact: ("rank" not in contact, contact.get("rank", 0)))
    return list(dict.fromkeys(filter(None, (text(contact.get("value")) for contact in contacts))))
