"""Complete a converted resource with the elements that its message left empty.

In HL7 v2, an empty field says nothing, and `""` deletes a value. For example, an update with empty PID-29 and PID-30
keeps the patient's death. A C-CDA document replaces a resource whole, except that it never undoes a death by omission.

Source: HL7 v2.5.1 chapter 2.5.3.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

import msgspec

from consilium.formats.us_core.missing_data import EXTENSION, is_placeholder

DEATH: Final = "deceased"
KEPT_ELEMENTS: Final = {
    "Patient": (
        *("name", "telecom", "gender", "birthDate", "address", "multipleBirth", DEATH, "extension"),
        "contact",
    ),
    "AllergyIntolerance": ("type", "category", "criticality", "reaction", "onset", "recordedDate"),
    "Encounter": (
        *("type", "serviceType", "participant", "reasonCode", "hospitalization", "location"),
        *("period.start", "period.end"),
    ),
    "Condition": ("severity", "onset", "recordedDate", "asserter"),
    "Procedure": ("performer", "reasonCode"),
    "Immunization": ("lotNumber", "manufacturer", "expirationDate", "site", "route", "doseQuantity"),
    "DiagnosticReport": ("conclusion", "conclusionCode", "presentedForm"),
}
"""The elements that a new version keeps if it lacks them. A result and an order are always replaced whole, because an
old flag or dose beside a new value would mislead.
"""
_CHOICES: Final = {
    DEATH: ("DateTime", "Boolean"),
    "multipleBirth": ("Boolean", "Integer"),
    "onset": ("DateTime", "String", "Period"),
}
_members_decoder: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])


def kept_elements(resource_type: str, cleared: Collection[str]) -> list[str]:
    """Return the elements that an HL7 v2 update keeps, unless it states them."""
    return [element for element in KEPT_ELEMENTS.get(resource_type, ()) if element not in cleared]


def has_element(resource: Mapping[str, Any], element: str) -> bool:
    """Return whether a resource has a top-level element, under any of its types."""
    return any(name in resource for name in _names(element))


def completed(new: bytes, old: bytes, elements: Collection[str]) -> bytes:
    """Return `new` with those of the `elements` that only `old` has. All values keep their bytes."""
    new_members, old_members = _members_decoder.decode(new), _members_decoder.decode(old)
    members = dict(new_members)
    for element in elements:
        parent, _, child = element.partition(".")
        if child and parent in old_members:
            own_part = bytes(members.get(parent, b"{}"))
            if (part := completed(own_part, bytes(old_members[parent]), [child])) != own_part:
                members[parent] = msgspec.Raw(part)
        elif element == "extension" and element in members and element in old_members:
            members[element] = _with_extensions(members[element], old_members[element])
        elif _is_placeholder(members, element):
            if element in old_members and not _is_placeholder(old_members, element):
                members.pop(f"_{element}", None)
                members[element] = old_members[element]
        elif not has_element(members, element) or _adds_time_of_death(element, members, old_members):
            for name in _names(element):
                members.pop(name, None)
                if name in old_members:
                    members[name] = old_members[name]
    is_still_discharged = "period.end" in elements and bytes(old_members.get("status", b"")) == b'"finished"'
    if is_still_discharged and bytes(members.get("status", b"")) in (b'"in-progress"', b'"unknown"'):
        members["status"] = old_members["status"]
    return new if members == new_members else msgspec.json.encode(members)


def _is_placeholder(members: Mapping[str, msgspec.Raw], element: str) -> bool:
    """Return whether an element only says that the message left it empty."""
    raw_values = {name: bytes(members[name]) for name in (element, f"_{element}") if name in members}
    return is_placeholder(
        {name: msgspec.json.decode(raw) for name, raw in raw_values.items() if EXTENSION.encode() in raw},
        element,
    )


def _with_extensions(new: msgspec.Raw, old: msgspec.Raw) -> msgspec.Raw:
    """Return a Patient's extensions, such as the race, with those that only the earlier version has."""
    new_extensions, old_extensions = (msgspec.json.decode(extensions) for extensions in (new, old))
    urls = {extension["url"] for extension in new_extensions}
    kept_extensions = [extension for extension in old_extensions if extension["url"] not in urls]
    return msgspec.Raw(msgspec.json.encode(new_extensions + kept_extensions)) if kept_extensions else new


def _adds_time_of_death(element: str, new: Mapping[str, msgspec.Raw], old: Mapping[str, msgspec.Raw]) -> bool:
    return (
        element == DEATH and bytes(new.get("deceasedBoolean", b"")) == b"true" and "deceasedDateTime" in old
    )


def _names(element: str) -> list[str]:
    return [element + suffix for suffix in _CHOICES.get(element, ("",))]
