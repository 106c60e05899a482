"""Join a systolic and a diastolic Observation, the *halves* of a blood pressure, into the panel of US Core.

For example, two results of 128 and 82 mmHg with one time become one Observation with the code 85354-9 and two
components. A half whose partner is missing or uncertain stays an Observation of its own.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from copy import deepcopy
from typing import Any, Final

from consilium.formats.fhir import values
from consilium.formats.us_core.missing_data import LOINC, Json, absent_value, coded
from consilium.formats.us_core.vital_signs import (
    CATEGORIES,
    DIASTOLIC,
    PANEL,
    SYSTOLIC,
    code_of,
    codes_of,
    normalised,
)

HALVES: Final = (SYSTOLIC, DIASTOLIC)
CODES: Final = codes_of(SYSTOLIC) | codes_of(DIASTOLIC)
"""Every code that a half may have."""

_JOINED_CODE: Final = coded(LOINC, PANEL) | {"text": "Blood pressure"}
_POSTURES: Final = {
    **dict.fromkeys(("8459-0", "8453-3"), "sitting"),
    **dict.fromkeys(("8460-8", "8454-1"), "standing"),
    **dict.fromkeys(("8461-6", "8455-8"), "supine"),
}
_COMPONENT_ELEMENTS: Final = ("code", "value", "dataAbsentReason", "interpretation", "referenceRange")
_LISTS: Final = ("identifier", "note", "performer")
"""The elements in which a panel has the members of both halves."""
_MAY_DIFFER: Final = frozenset({"id", "status", "category", "extension", *_LISTS})
_STATUSES: Final = ("unknown", "cancelled", "registered", "final", "amended", "corrected", "preliminary")
"""A panel has the later of its halves' statuses in this order. A half that was entered in error joins no panel."""


def half_of(observation: Mapping[str, Any]) -> str:
    """Return SYSTOLIC or DIASTOLIC if an Observation is one half of a blood pressure, or else an empty string."""
    code = code_of(observation)
    return code if code in HALVES and "component" not in observation else ""


def components_of(observation: Mapping[str, Any]) -> dict[str, Json]:
    """Return a panel's systolic and diastolic components by their codes, or nothing for any other Observation."""
    if code_of(observation) != PANEL:
        return {}
    components = {code_of(component): component for component in values.parts(observation.get("component"))}
    return {code: components[code] for code in HALVES} if components.keys() >= set(HALVES) else {}


def pairs[Key](observations: Mapping[Key, Json]) -> Iterator[tuple[Key, Key]]:
    """Yield the keys of each systolic and diastolic Observation that form one measurement.

    The Observations must come from one order or organizer, in the source's order. If one time and posture has
    several measurements, the first systolic value belongs to the first diastolic value, and so on.
    """
    keys_by_time: dict[str, dict[str, list[Key]]] = {}
    for key, observation in observations.items():
        if (half := half_of(observation)) and observation.get("status") in _STATUSES:
            time = [value for name, value in observation.items() if name.startswith("effective")]
            keys_by_time.setdefault(
                repr((time, sorted(_postures(observation)))), {SYSTOLIC: [], DIASTOLIC: []}
            )[half].append(key)
    for keys in keys_by_time.values():
        if len(keys[SYSTOLIC]) == len(keys[DIASTOLIC]):
            for systolic_key, diastolic_key in zip(keys[SYSTOLIC], keys[DIASTOLIC], strict=True):
                if _agree(observations[systolic_key], observations[diastolic_key]):
                    yield systolic_key, diastolic_key


def panel(systolic: Json, diastolic: Json) -> Json:
    """Return the panel of two halves. It has the id of the systolic one, and so continues that record."""
    fields = _shared(systolic)
    fields |= {name: value for name, value in _shared(diastolic).items() if name not in fields}
    components = [_component(half) for half in (systolic, diastolic)]
    if diastolic.get("extension", fields.get("extension")) != fields.get("extension"):
        components[1]["extension"] = diastolic["extension"]
    return fields | {
        **_joined_lists([systolic, diastolic]),
        "status": max(systolic["status"], diastolic["status"], key=_STATUSES.index),
        "category": [coded(CATEGORIES, "vital-signs")],
        "code": deepcopy(_JOINED_CODE),
        "component": components,
    }


def split(observation: Mapping[str, Any]) -> dict[str, Json]:
    """Return the halves that `panel` joined, by their codes. A panel that its sender coded has none."""
    if observation.get("code") != _JOINED_CODE:
        return {}
    fields = {
        name: value for name, value in _shared(dict(observation)).items() if name not in ("component", "text")
    }
    return {code: fields | component for code, component in components_of(observation).items()}


def with_half(stored_panel: Json, code: str, half: Json | None) -> Json:
    """Return a panel in which a later Observation replaces one component. With None, that component has no value."""
    old_component = components_of(stored_panel)[code]
    new_component = _component({"code": old_component["code"]} if half is None else half)
    components = [new_component if part is old_component else part for part in stored_panel["component"]]
    if half is None:
        return stored_panel | {"component": components}
    # The other half of a preliminary panel is still preliminary.
    statuses = [status for status in (stored_panel["status"], half["status"]) if status in _STATUSES]
    later_fields: Json = {name: half[name] for name in ("modifierExtension", "issued") if name in half}
    return {
        **stored_panel,
        **_joined_lists([stored_panel, half]),
        **later_fields,
        "status": max(statuses, key=_STATUSES.index),
        "component": components,
    }


def has_posture_of(stored_panel: Json, half: Json) -> bool:
    """Return False if the codes of a panel and of a half name different postures, such as sitting and standing."""
    return len(_postures(half, *components_of(stored_panel).values())) <= 1


def _postures(*halves: Json) -> set[str]:
    return {_POSTURES[code] for half in halves for code in values.code(half.get("code")) if code in _POSTURES}


def _agree(systolic: Json, diastolic: Json) -> bool:
    """Return whether two halves have the same method, site, labels and so on, as far as both state them.

    A panel cannot hold a value that is not a quantity, such as `palpated`.
    """
    if any(name.startswith("value") and name != "valueQuantity" for name in (*systolic, *diastolic)):
        return False
    first, second = _shared(systolic), _shared(diastolic)
    return all(first[name] == second[name] for name in (first.keys() & second.keys()) - _MAY_DIFFER)


def _shared(half: Json) -> Json:
    return {name: value for name, value in half.items() if not name.startswith(_COMPONENT_ELEMENTS)}


def _component(half: Json) -> Json:
    component = {
        name: value for name, value in normalised(half).items() if name.startswith(_COMPONENT_ELEMENTS)
    }
    has_value = any(name.startswith("value") for name in component)
    return component if has_value else absent_value() | component


def _joined_lists(observations: Sequence[Json]) -> Json:
    return {
        name: list(members.values())
        for name in _LISTS
        if (members := {repr(member): member for source in observations for member in source.get(name, ())})
    }
