"""Convert procedures, encounters, plans, goals and family history."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.ingest.readers.cda import quantities, statements
from consilium.ingest.readers.cda.builder import Builder, NotConvertedError
from consilium.ingest.readers.cda.concepts import (
    HL7,
    absent,
    codes,
    concept,
    identifiers,
    party,
    text,
    with_text,
)
from consilium.ingest.readers.cda.elements import Node
from consilium.ingest.readers.cda.statements import INTENTS, REQUEST_STATUSES, related, take_frame, templates
from consilium.ingest.readers.cda.times import stated_start
from consilium.ingest.readers.converted import Json

_PROCEDURE_STATUSES: Final = {
    "completed": "completed",
    "active": "in-progress",
    "aborted": "stopped",
    "cancelled": "not-done",
    "suspended": "on-hold",
    "nullified": "entered-in-error",
}
_ENCOUNTER_STATUSES: Final = {
    "completed": "finished",
    "active": "in-progress",
    "aborted": "cancelled",
    "cancelled": "cancelled",
    "nullified": "entered-in-error",
}
_ENDED: Final = ("aborted", "cancelled")
_SERVICE_STATUSES: Final = REQUEST_STATUSES | dict.fromkeys(_ENDED, "revoked")
_GOAL_STATUSES: Final = REQUEST_STATUSES | {"new": "proposed"} | dict.fromkeys(_ENDED, "cancelled")
_DAY_DIGITS: Final = 8
_ENCOUNTER_CLASSES: Final = frozenset(
    {"AMB", "EMER", "FLD", "HH", "IMP", "ACUTE", "NONAC", "OBSENC", "PRENC", "SS", "VR"}
)


def procedure(builder: Builder, node: Node) -> Json:
    """Add a Procedure. A negated entry says that it was not done."""
    code, status = _required_concept(node), statements.status(node, _PROCEDURE_STATUSES) or "unknown"
    time_fields = builder.times.choice("performed", node.child("effectiveTime"))
    resource = {
        "resourceType": "Procedure",
        "identifier": identifiers(node),
        "status": "not-done" if statements.is_negated(node) and status != "entered-in-error" else status,
        "code": code,
        "subject": builder.patient,
        **time_fields,
        "performer": [{"actor": party(performer)} for performer in node.children("performer/assignedEntity")],
        "location": next(iter(_locations(node)), None),
        "reasonCode": statements.reasons(node),
        "bodySite": [concept(site) for site in node.children("targetSiteCode")],
        "outcome": concept(node.child("value")),
        "usedCode": [
            concept(device_code)
            for device_code in node.children("participant/participantRole/playingDevice/code")
        ],
    }
    resource["note"] = [*statements.notes(node, [code.get("text")]), *statements.details(node)]
    # An outcome in words does not affect the id, because earlier releases did not convert it.
    outcome = {} if resource["outcome"] else {"outcome": {"text": text(node.child("value"))}}
    start = stated_start(node.child("effectiveTime"))
    return builder.add(resource, code.get("coding") or code, start, extra=outcome)


def encounter(builder: Builder, node: Node, diagnoses: Sequence[Json] = ()) -> Json:
    """Add an Encounter, from the document's header, from an entry, or from both if they describe the same visit."""
    if statements.is_negated(node):
        raise NotConvertedError("an Encounter cannot say that a visit did not happen")
    resource, visit = _encounter(builder, node, diagnoses), builder.visit
    start = stated_start(node.child("effectiveTime"))
    if visit is None or builder.encounter or not _is_same_visit(node, visit):
        return builder.add(resource, start)
    header_fields = None if visit is node else _from_header(builder, resource, visit)
    builder.encounter = builder.add(resource, start, extra=header_fields)
    return builder.encounter


def _encounter(builder: Builder, node: Node, diagnoses: Sequence[Json]) -> Json:
    return {
        "resourceType": "Encounter",
        "identifier": identifiers(node),
        "status": statements.status(node, _ENCOUNTER_STATUSES) or "unknown",
        "class": _encounter_class(node) or absent(node.child("code")),
        "type": [concept(node.child("code")), {"text": text(node.child("text"))}],
        "subject": builder.patient,
        "participant": _participants(node),
        "period": builder.times.period(node.child("effectiveTime")),
        "reasonCode": statements.reasons(node),
        "diagnosis": [{"condition": diagnosis} for diagnosis in diagnoses],
        "hospitalization": {"dischargeDisposition": concept(node.child("dischargeDispositionCode"))},
        "location": [{"location": location} for location in _locations(node)],
    }


def _is_same_visit(node: Node, visit: Node) -> bool:
    """Return whether an encounter is the header's: the starts agree, and the ids agree or one of them has none."""
    entry_ids, header_ids = (_ids(encounter_node) for encounter_node in (node, visit))
    entry_start, header_start = (
        stated_start(encounter_node.child("effectiveTime")) for encounter_node in (node, visit)
    )
    if entry_ids and header_ids:
        # Some systems give all encounters the same id, so the days must not differ.
        return bool(entry_ids & header_ids) and entry_start[:_DAY_DIGITS] in ("", header_start[:_DAY_DIGITS])
    return entry_start == header_start and (node is visit or len(entry_start) > _DAY_DIGITS)


def _ids(node: Node) -> set[tuple[str, str]]:
    id_nodes = (
        id_node for id_node in node.children("id") if id_node.peek("root") and not id_node.peek("nullFlavor")
    )
    return {(id_node.peek("root").lower(), id_node.peek("extension")) for id_node in id_nodes}


def _from_header(builder: Builder, resource: Json, visit: Node) -> Json:
    """Return an entry's fields, completed from the header. A header value that contradicts the entry stays unused."""
    header_lists = {
        "identifier": identifiers(visit),
        "type": [concept(visit.child("code"))],
        "participant": _participants(visit),
        "location": [{"location": location} for location in _locations(visit)],
    }
    merged_fields: Json = {
        name: resource[name]
        + [header_value for header_value in header_values if header_value not in resource[name]]
        for name, header_values in header_lists.items()
    }
    if "code" not in resource["class"]:
        merged_fields["class"] = _encounter_class(visit)
    if not resource["hospitalization"]["dischargeDisposition"]:
        merged_fields["hospitalization"] = {
            "dischargeDisposition": concept(visit.child("dischargeDispositionCode"))
        }
    used_count = len(visit.source.used)
    entry_period, header_period = resource["period"], builder.times.period(visit.child("effectiveTime"))
    times_by_bound = {
        name: sorted((entry_period.get(name) or "", header_period.get(name) or ""), key=len)
        for name in ("start", "end")
    }
    if all(precise_time.startswith(rough_time) for rough_time, precise_time in times_by_bound.values()):
        merged_fields["period"] = {name: precise_time for name, (_, precise_time) in times_by_bound.items()}
    else:
        visit.source.forget_since(used_count)
        visit.child("effectiveTime").explain("the entry for the same encounter has another time")
    return merged_fields


def _encounter_class(node: Node) -> Json:
    class_code = min(codes(node.child("code")) & _ENCOUNTER_CLASSES, default=None)
    return {"system": f"{HL7}v3-ActCode", "code": class_code} if class_code else {}


def _participants(node: Node) -> list[Json]:
    roles = ("performer", "responsibleParty", "encounterParticipant")
    return [
        {"individual": party(entity)} for role in roles for entity in node.children(f"{role}/assignedEntity")
    ]


def plan(builder: Builder, node: Node) -> Json:
    """Add a ServiceRequest for a procedure, test or visit that is intended."""
    wrapper, inner_nodes = node, statements.inner_statements(node)
    if not (wrapper.child("code") or wrapper.child("text")) and [part.name for part in inner_nodes] == [
        wrapper.name
    ]:
        # Some systems give only the mood in the entry, and describe the activity in a statement inside it.
        node = inner_nodes[0]
        statements.require_own(node)
    code = _required_concept(node)
    time_fields = builder.times.choice("occurrence", node.child("effectiveTime"))
    resource = {
        "resourceType": "ServiceRequest",
        "identifier": identifiers(node),
        "status": statements.status(node, _SERVICE_STATUSES) or "unknown",
        "intent": INTENTS[wrapper.take("moodCode")],
        "doNotPerform": any(map(statements.is_negated, (wrapper, node))) or None,
        "code": code,
        "subject": builder.patient,
        **time_fields,
        "performer": [party(performer) for performer in node.children("performer/assignedEntity")],
        "reasonCode": statements.reasons(node),
        "bodySite": [concept(site) for site in node.children("targetSiteCode")],
        "note": [*statements.notes(node, [code.get("text")]), *statements.details(node)],
    }
    return builder.add(resource, code.get("coding") or code, stated_start(node.child("effectiveTime")))


def goal(builder: Builder, node: Node) -> Json:
    """Add a Goal."""
    status = statements.status(node, _GOAL_STATUSES)
    if statements.is_negated(node) or status is None:
        raise NotConvertedError("a Goal cannot be negated, and needs a status")
    node.take("moodCode")
    target = node.child("value")
    goal_text = text(target) if target.type == "ST" else ""
    code = {**concept(node.child("code")), "text": goal_text} if goal_text else _required_concept(node)
    resource = {
        "resourceType": "Goal",
        "identifier": identifiers(node),
        "lifecycleStatus": status,
        "description": code,
        "subject": builder.patient,
        "startDate": builder.times.date(node.child("effectiveTime")),
        "note": statements.notes(node, [code.get("text")]),
    }
    return builder.add(resource, code)


def family_history(builder: Builder, node: Node) -> Json:
    """Add a FamilyMemberHistory for an organizer about one relative."""
    relative = node.child("subject/relatedSubject")
    relationship = concept(relative.child("code"))
    if not relationship:
        raise NotConvertedError("it does not say which relative it is about")
    conditions = []
    for observation in statements.inner_statements(node):
        if observation.name != "observation" or observation.peek("negationInd") == "true":
            continue
        if code := with_text(
            concept(observation.child("value")),
            text(observation.child("text")) if not codes(observation.child("value")) else "",
        ):
            take_frame(observation)
            observation.child("effectiveTime").explain(
                "it is the date of a relative's illness", is_clinical=False
            )
            conditions.append(
                {
                    "code": code,
                    **_course(observation),
                    "note": statements.notes(observation, [code.get("text")]),
                }
            )
    resource = {
        "resourceType": "FamilyMemberHistory",
        "identifier": identifiers(node),
        "status": statements.status(node, {"completed": "completed", "nullified": "entered-in-error"})
        or "partial",
        "patient": builder.patient,
        "relationship": relationship,
        "sex": concept(relative.child("subject/administrativeGenderCode")),
        "bornDate": builder.times.date(relative.child("subject/birthTime")),
        "condition": conditions,
    }
    return builder.add(resource, relationship)


def _course(node: Node) -> Json:
    """Return the age at which a relative's condition began, and whether it caused their death."""
    fields: Json = {}
    for observation in related(node, templates(ccda="31", ccd="38"))[:1]:
        if observation.child("value").peek("unit") in ("a", "mo", "wk", "d"):
            take_frame(observation)
            fields["onsetAge"] = quantities.quantity(observation.child("value"))
    for observation in related(node, templates(ccda="47", ccd="42"))[:1]:
        take_frame(observation)
        fields |= {"outcome": concept(observation.child("value")), "contributedToDeath": True}
    return fields


def _required_concept(node: Node) -> Json:
    code = concept(node.child("code"))
    if not code.get("text"):
        code = with_text(code, text(node.child("text")))
    if not code:
        raise NotConvertedError("the entry has neither a code nor a text")
    return code


def _locations(node: Node) -> list[Json]:
    location_participants = [
        participant for participant in node.children("participant") if participant.peek("typeCode") == "LOC"
    ]
    names = [
        *(participant.child("participantRole/playingEntity/name") for participant in location_participants),
        node.child("location/healthCareFacility/location/name"),
    ]
    return [{"display": display_name} for name_node in names if (display_name := name_node.take_text())]
