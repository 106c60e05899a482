"""Convert results, vital signs and other observations, and the organizers that group them."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Final

import msgspec

from consilium.formats.fhir import display
from consilium.formats.us_core.categories import report_categories
from consilium.formats.us_core.missing_data import LOINC
from consilium.ingest.readers.cda import quantities, statements
from consilium.ingest.readers.cda.builder import Builder, NotConvertedError, Result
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
from consilium.ingest.readers.order_kinds import OrderKind, kind_of_order

TRANSLATIONS_MAX: Final = 10
NAME_CHARS_MAX: Final = 200
"""Each result of a panel searches this much of the panel's codes and names for the kind of study."""

_STATUSES: Final = {
    "completed": "final",
    "active": "registered",
    "held": "registered",
    "suspended": "registered",
    "aborted": "cancelled",
    "cancelled": "cancelled",
    "nullified": "entered-in-error",
}
_SMOKING_STATUS: Final = statements.templates(ccda="78")
_LIMIT_SIGNS: Final = (("from", "low"), ("up to", "high"))
_decoder: Final = msgspec.json.Decoder(float_hook=Decimal)


def observation(builder: Builder, node: Node, category: str | None, organizer: Node) -> Json:
    """Add an Observation. It has the organizer's time if it has none of its own."""
    statements.require_event(node)
    if statements.is_negated(node):
        raise NotConvertedError("an Observation cannot say that a finding is absent")
    entry_text = text(node.child("text"))
    code, values = concept(node.child("code")), _values(builder, node)
    is_empty = not any(name.startswith("value") for value_fields in values for name in value_fields)
    if not code and is_empty and not entry_text:
        raise NotConvertedError("it has neither a code nor a value")
    code = code or ({"text": entry_text} if entry_text else absent(node.child("code")))
    time_node = node.child("effectiveTime")
    time_fields = builder.times.choice("effective", time_node)
    if not any(time_fields.values()):
        time_node = organizer.child("effectiveTime")
        time_fields = builder.times.choice("effective", time_node)
    kind = _kind(category, node, organizer)
    components = [{"code": code, **value_fields} for value_fields in values] if len(values) > 1 else []
    resource = {
        "resourceType": "Observation",
        "identifier": identifiers(node),
        "status": statements.status(node, _STATUSES) or "unknown",
        "category": [coded(f"{HL7}observation-category", None if kind == "pathology" else kind)],
        "code": code,
        "subject": builder.patient,
        **time_fields,
        "performer": [party(performer) for performer in node.children("performer/assignedEntity")],
        **(values[0] if len(values) == 1 else {}),
        "interpretation": [_interpretation(code_node) for code_node in node.children("interpretationCode")],
        "note": [
            {"text": entry_text if entry_text != code.get("text") else None},
            *statements.notes(node, [entry_text], own_text=False),
        ],
        "bodySite": concept(node.child("targetSiteCode")),
        "method": concept(node.child("methodCode")),
        "specimen": _specimen(node) or _specimen(organizer),
        "referenceRange": [
            _range(builder, range_node) for range_node in node.children("referenceRange/observationRange")
        ],
        "component": components + _components(builder, node),
    }
    resource["note"] += statements.details(node)
    # If an observation has neither an id nor a value, only its text tells it from others.
    identifying_text = entry_text if is_empty and not resource["identifier"] else None
    converted_fields = {name: resource[name] for name in ("category", "referenceRange")}
    if (
        node.templates & _SMOKING_STATUS
        and node.child("code").peek("code") == "ASSERTION"
        and not time_fields.get("effectivePeriod")
    ):
        # C-CDA 1.1 names a smoking status only by its template. US Core's code means the status at one moment.
        converted_fields["code"] = code | {"coding": [*code["coding"], {"system": LOINC, "code": "72166-2"}]}
    if not resource["identifier"]:
        resource |= _identifying_fields(node, category, resource["referenceRange"])
    reference = builder.add(
        resource,
        code.get("coding") or code,
        stated_start(time_node),
        identifying_text,
        extra=converted_fields,
    )
    builder.results[reference["reference"]] = Result(organizer.element, kind, time_fields)
    return reference


def _identifying_fields(node: Node, category: str | None, ranges: Sequence[Json]) -> Json:
    """Return the category and ranges that the id of an observation without identifiers depends on.

    Stored records are named after these values, so they must not change when the conversion improves.
    """
    identifying_ranges = []
    for range_node, converted in zip(node.children("referenceRange/observationRange"), ranges, strict=True):
        value = range_node.child("value")
        limits = quantities.exclusive_bounds(value) if value.type.startswith("IVL") else text(value)
        range_text = "; ".join(dict.fromkeys(filter(None, (text(range_node.child("text")), limits))))
        identifying_ranges.append(
            converted | {"text": range_text} if range_text or quantities.bounds(value) else {}
        )
    return {
        "category": [coded(f"{HL7}observation-category", category)],
        "referenceRange": identifying_ranges,
    }


def report(builder: Builder, node: Node, results: Sequence[Json]) -> Json:
    """Add the DiagnosticReport for an organizer whose results have been added."""
    code = concept(node.child("code")) or absent(node.child("code"))
    time_fields = builder.times.choice("effective", node.child("effectiveTime"))
    resource = {
        "resourceType": "DiagnosticReport",
        "identifier": identifiers(node),
        "status": statements.status(node, _STATUSES) or "unknown",
        "code": code,
        "subject": builder.patient,
        **time_fields,
        "performer": [party(performer) for performer in node.children("performer/assignedEntity")],
        "result": list(results),
        "conclusion": "\n".join(note["text"] for note in statements.notes(node)),
    }
    members = [builder.results[result["reference"]] for result in results]
    kinds = {member.kind for member in members} or {_study_kind(node) or "laboratory"}
    derived_fields: Json = {"category": report_categories([], kinds)}
    # Before C-CDA 2, an organizer had no time of its own.
    if not any(time_fields.values()) and all(
        member.time_fields == members[0].time_fields for member in members
    ):
        derived_fields |= members[0].time_fields if members else {}
    start = stated_start(node.child("effectiveTime"))
    return builder.add(resource, code.get("coding") or code, start, extra=derived_fields)


def _kind(category: str | None, node: Node, organizer: Node) -> str | None:
    """Return an observation's category, or `pathology`.

    A results section also holds imaging, pathology and functional tests.
    """
    if category != "laboratory":
        return category
    order_kind = _study_kind(organizer) or _study_kind(node, by_name=not organizer.child("code").peek("code"))
    return order_kind or category


def _study_kind(node: Node, *, by_name: bool = True) -> OrderKind | None:
    """Return the kind of a result that comes from imaging, pathology or a functional test, and not a laboratory."""
    code_nodes = [node.child("code"), *node.children("code/translation")[:TRANSLATIONS_MAX]]
    names = [code.peek("displayName")[:NAME_CHARS_MAX] for code in code_nodes] if by_name else []
    return kind_of_order(((code.peek("code"), code.peek("codeSystem")) for code in code_nodes), names)


def _values(builder: Builder, node: Node) -> list[Json]:
    values = []
    for value_node in node.children("value"):
        if value := quantities.observed_value(value_node, builder.times):
            values.append(value)
        elif value_node.peek("nullFlavor"):
            values.append({"dataAbsentReason": coded(f"{HL7}data-absent-reason", absent_reason(value_node))})
    return values


def _components(builder: Builder, node: Node) -> list[Json]:
    """Return the observations inside an observation, such as a score's items or an organism's susceptibilities."""
    components = []
    for statement in statements.inner_statements(node):
        is_plain = (
            statement.name == "observation"
            and statement.peek("moodCode") == "EVN"
            and statement.peek("negationInd") != "true"
        )
        if not is_plain or statement.child("subject") or len(statement.children("value")) != 1:
            continue
        if statement.child("statusCode").peek("code") not in ("", "completed"):
            continue
        with builder.attempt(statement):
            code = concept(statement.child("code"))
            value = quantities.observed_value(statement.child("value"), builder.times)
            if not code or not value:
                raise NotConvertedError("it lacks a code or a value")
            interpretation = [_interpretation(part) for part in statement.children("interpretationCode")]
            components.append({"code": code, **value, "interpretation": interpretation})
    return components


def _interpretation(node: Node) -> Json:
    interpretation = concept(node)
    for coding in interpretation.get("coding", [])[:1]:
        # CDA fixes this code system, so senders may leave it out.
        coding["system"] = coding["system"] or f"{HL7}v3-ObservationInterpretation"
    return interpretation


def _specimen(node: Node) -> Json:
    entity = node.child("specimen/specimenRole/specimenPlayingEntity")
    code = entity.child("code")
    return {
        "display": code.take("displayName") or text(code.child("originalText")) or text(entity.child("name"))
    }


def _range_text(builder: Builder, value: Node) -> str:
    """Return a reference range that has no numeric limits as text, whatever its data type."""
    if value.child("low").peek("code") or value.child("high").peek("code"):
        limits = ((sign, display.concept_text(concept(value.child(end)))) for sign, end in _LIMIT_SIGNS)
        return " ".join(f"{sign} {name}" for sign, name in limits if name)
    if value.type in ("", "ST", "ED") and not (value.peek("code") or value.peek("value")):
        return text(value)
    fields = _decoder.decode(msgspec.json.encode(quantities.observed_value(value, builder.times)))
    return next(map(display.value_text, fields, fields.values(), strict=True), "") or text(value)


def _range(builder: Builder, node: Node) -> Json:
    value = node.child("value")
    limits = quantities.exclusive_bounds(value) if value.type.startswith("IVL") else ""
    limits = limits or ("" if quantities.bounds(value) else _range_text(builder, value))
    texts = [text(node.child("text")), limits]
    reference_range = {**quantities.bounds(value), "text": "; ".join(dict.fromkeys(filter(None, texts)))}
    meaning = node.child("interpretationCode")
    if not any(reference_range.values()) or not meaning.peek("code"):
        return reference_range
    # A range without a type is the normal one, so any other must say what it is.
    if meaning.peek("code") == "N":
        meaning.take_all()
        return reference_range
    return {**reference_range, "type": _interpretation(meaning)}
