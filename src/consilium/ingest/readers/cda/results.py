"""Convert results, vital signs and other observations, and the organizers that group them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.ingest.readers.cda import quantities, statements
from consilium.ingest.readers.cda.builder import Builder, NotConvertedError
from consilium.ingest.readers.cda.concepts import (
    HL7,
    absent,
    absent_reason,
    coded,
    concept,
    identifiers,
    party,
    text,
)
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.times import stated_start
from consilium.ingest.readers.converted import Json

_STATUSES: Final = {
    "completed": "final",
    "active": "registered",
    "held": "registered",
    "suspended": "registered",
    "aborted": "cancelled",
    "cancelled": "cancelled",
    "nullified": "entered-in-error",
}


def observation(builder: Builder, node: Node, category: str | None, organizer: Node) -> Json:
    """Add an Observation. It has the organizer's time if it has none of its own."""
    statements.require_event(node)
    if statements.is_negated(node):
        raise NotConvertedError("an Observation cannot say that a finding is absent")
    said = text(node.child("text"))
    code, values = concept(node.child("code")), _values(builder, node)
    is_empty = not any(name.startswith("value") for one in values for name in one)
    if not code and is_empty and not said:
        raise NotConvertedError("it has neither a code nor a value")
    code = code or ({"text": said} if said else absent(node.child("code")))
    time = node.child("effectiveTime")
    when = builder.times.choice("effective", time)
    if not any(when.values()):
        time = organizer.child("effectiveTime")
        when = builder.times.choice("effective", time)
    components = [{"code": code, **one} for one in values] if len(values) > 1 else []
    value = {
        "resourceType": "Observation",
        "identifier": identifiers(node),
        "status": statements.status(node, _STATUSES) or "unknown",
        "category": [coded(f"{HL7}observation-category", category)],
        "code": code,
        "subject": builder.patient,
        **when,
        "performer": [party(one) for one in node.children("performer/assignedEntity")],
        **(values[0] if len(values) == 1 else {}),
        "interpretation": [_interpretation(one) for one in node.children("interpretationCode")],
        "note": [
            {"text": said if said != code.get("text") else None},
            *statements.notes(node, [said], own_text=False),
        ],
        "bodySite": concept(node.child("targetSiteCode")),
        "method": concept(node.child("methodCode")),
        "specimen": _specimen(node) or _specimen(organizer),
        "referenceRange": [_range(one) for one in node.children("referenceRange/observationRange")],
        "component": components + _components(builder, node),
    }
    # If an observation has neither an id nor a value, only its text tells it from others.
    words = said if is_empty and not value["identifier"] else None
    return builder.add(value, code.get("coding") or code, stated_start(time), words)


def report(builder: Builder, node: Node, results: Sequence[Json]) -> Json:
    """Add the DiagnosticReport for an organizer whose results have been added."""
    code = concept(node.child("code")) or absent(node.child("code"))
    when = builder.times.choice("effective", node.child("effectiveTime"))
    value = {
        "resourceType": "DiagnosticReport",
        "identifier": identifiers(node),
        "status": statements.status(node, _STATUSES) or "unknown",
        "code": code,
        "subject": builder.patient,
        **when,
        "performer": [party(one) for one in node.children("performer/assignedEntity")],
        "result": list(results),
        "conclusion": "\n".join(one["text"] for one in statements.notes(node)),
    }
    return builder.add(value, code.get("coding") or code, stated_start(node.child("effectiveTime")))


def _values(builder: Builder, node: Node) -> list[Json]:
    found = []
    for one in node.children("value"):
        if value := quantities.observed_value(one, builder.times):
            found.append(value)
        elif one.peek("nullFlavor"):
            found.append({"dataAbsentReason": coded(f"{HL7}data-absent-reason", absent_reason(one))})
    return found


def _components(builder: Builder, node: Node) -> list[Json]:
    """Return the observations inside an observation, such as a score's items or an organism's susceptibilities."""
    found = []
    for one in statements.inner_statements(node):
        is_plain = (
            one.name == "observation" and one.peek("moodCode") == "EVN" and one.peek("negationInd") != "true"
        )
        if not is_plain or one.child("subject") or len(one.children("value")) != 1:
            continue
        if one.child("statusCode").peek("code") not in ("", "completed"):
            continue
        with builder.attempt(one):
            code = concept(one.child("code"))
            value = quantities.observed_value(one.child("value"), builder.times)
            if not code or not value:
                raise NotConvertedError("it lacks a code or a value")
            interpretation = [_interpretation(part) for part in one.children("interpretationCode")]
            found.append({"code": code, **value, "interpretation": interpretation})
    return found


def _interpretation(node: Node) -> Json:
    found = concept(node)
    for one in found.get("coding", [])[:1]:
        # CDA fixes this code system, so senders may leave it out.
        one["system"] = one["system"] or f"{HL7}v3-ObservationInterpretation"
    return found


def _specimen(node: Node) -> Json:
    entity = node.child("specimen/specimenRole/specimenPlayingEntity")
    code = entity.child("code")
    return {
        "display": code.take("displayName") or text(code.child("originalText")) or text(entity.child("name"))
    }


def _range(node: Node) -> Json:
    value = node.child("value")
    limits = quantities.exclusive_bounds(value) if value.type.startswith("IVL") else text(value)
    said = [text(node.child("text")), limits]
    found = {**quantities.bounds(value), "text": "; ".join(dict.fromkeys(filter(None, said)))}
    meaning = node.child("interpretationCode")
    if not any(found.values()) or not meaning.peek("code"):
        return found
    # A range without a type is the normal one, so any other must say what it is.
    if meaning.peek("code") == "N":
        meaning.take_all()
        return found
    return {**found, "type": _interpretation(meaning)}
