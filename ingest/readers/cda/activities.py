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
_ENCOUNTER_CLASSES: Final = frozenset(
    {"AMB", "EMER", "FLD", "HH", "IMP", "ACUTE", "NONAC", "OBSENC", "PRENC", "SS", "VR"}
)


def procedure(builder: Builder, node: Node) -> Json:
    """Add a Procedure. A negated entry says that it was not done."""
    code, status = _named(node), statements.status(node, _PROCEDURE_STATUSES) or "unknown"
    when = builder.times.choice("performed", node.child("effectiveTime"))
    value = {
        "resourceType": "Procedure",
        "identifier": identifiers(node),
        "status": "not-done" if statements.is_negated(node) and status != "entered-in-error" else status,
        "code": code,
        "subject": builder.patient,
        **when,
        "performer": [{"actor": party(one)} for one in node.children("performer/assignedEntity")],
        "location": next(iter(_locations(node)), None),
        "reasonCode": statements.reasons(node),
        "bodySite": [concept(one) for one in node.children("targetSiteCode")],
        "outcome": concept(node.child("value")),
        "note": statements.notes(node, [code.get("text")]),
        "usedCode": [concept(one) for one in node.children("participant/participantRole/playingDevice/code")],
    }
    return builder.add(value, code.get("coding") or code, when)


def encounter(builder: Builder, node: Node, diagnoses: Sequence[Json] = ()) -> Json:
    """Add an Encounter, from an entry or from the document's header."""
    if statements.is_negated(node):
        raise NotConvertedError("an Encounter cannot say that a visit did not happen")
    kind = min(codes(node.child("code")) & _ENCOUNTER_CLASSES, default=None)
    period = builder.times.period(node.child("effectiveTime"))
    roles = ("performer", "responsibleParty", "encounterParticipant")
    value = {
        "resourceType": "Encounter",
        "identifier": identifiers(node),
        "status": statements.status(node, _ENCOUNTER_STATUSES) or "unknown",
        "class": {"system": f"{HL7}v3-ActCode", "code": kind} if kind else absent(node.child("code")),
        "type": [concept(node.child("code")), {"text": text(node.child("text"))}],
        "subject": builder.patient,
        "participant": [
            {"individual": party(one)} for role in roles for one in node.children(f"{role}/assignedEntity")
        ],
        "period": period,
        "reasonCode": statements.reasons(node),
        "diagnosis": [{"condition": one} for one in diagnoses],
        "hospitalization": {"dischargeDisposition": concept(node.child("dischargeDispositionCode"))},
        "location": [{"location": one} for one in _locations(node)],
    }
    return builder.add(value, period.get("start"))


def plan(builder: Builder, node: Node) -> Json:
    """Add a ServiceRequest for a procedure, test or visit that is intended."""
    code = _named(node)
    when = builder.times.choice("occurrence", node.child("effectiveTime"))
    value = {
        "resourceType": "ServiceRequest",
        "identifier": identifiers(node),
        "status": statements.status(node, _SERVICE_STATUSES) or "unknown",
        "intent": INTENTS[node.take("moodCode")],
        "doNotPerform": statements.is_negated(node) or None,
        "code": code,
        "subject": builder.patient,
        **when,
        "performer": [party(one) for one in node.children("performer/assignedEntity")],
        "reasonCode": statements.reasons(node),
        "bodySite": [concept(one) for one in node.children("targetSiteCode")],
        "note": statements.notes(node, [code.get("text")]),
    }
    return builder.add(value, code.get("coding") or code, when)


def goal(builder: Builder, node: Node) -> Json:
    """Add a Goal."""
    status = statements.status(node, _GOAL_STATUSES)
    if statements.is_negated(node) or status is None:
        raise NotConvertedError("a Goal cannot be negated, and needs a status")
    node.take("moodCode")
    target = node.child("value")
    said = text(target) if target.type == "ST" else ""
    code = {**concept(node.child("code")), "text": said} if said else _named(node)
    value = {
        "resourceType": "Goal",
        "identifier": identifiers(node),
        "lifecycleStatus": status,
        "description": code,
        "subject": builder.patient,
        "startDate": builder.times.date(node.child("effectiveTime")),
        "note": statements.notes(node, [code.get("text")]),
    }
    return builder.add(value, code)


def family_history(builder: Builder, node: Node) -> Json:
    """Add a FamilyMemberHistory for an organizer about one relative."""
    relative = node.child("subject/relatedSubject")
    relationship = concept(relative.child("code"))
    if not relationship:
        raise NotConvertedError("it does not say which relative it is about")
    conditions = []
    for one in statements.inner_statements(node):
        if one.name != "observation" or one.peek("negationInd") == "true":
            continue
        if code := with_text(
            concept(one.child("value")), text(one.child("text")) if not codes(one.child("value")) else ""
        ):
            take_frame(one)
            conditions.append(
                {"code": code, **_course(one), "note": statements.notes(one, [code.get("text")])}
            )
    value = {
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
    return builder.add(value, relationship)


def _course(node: Node) -> Json:
    """Return the age at which a relative's condition began, and whether it caused their death."""
    found: Json = {}
    for one in related(node, templates(ccda="31", ccd="38"))[:1]:
        if one.child("value").peek("unit") in ("a", "mo", "wk", "d"):
            take_frame(one)
            found["onsetAge"] = quantities.quantity(one.child("value"))
    for one in related(node, templates(ccda="47", ccd="42"))[:1]:
        take_frame(one)
        found |= {"outcome": concept(one.child("value")), "contributedToDeath": True}
    return found


def _named(node: Node) -> Json:
    code = concept(node.child("code"))
    if not code.get("text"):
        code = with_text(code, text(node.child("text")))
    if not code:
        raise NotConvertedError("it does not say what it is about")
    return code


def _locations(node: Node) -> list[Json]:
    places = [one for one in node.children("participant") if one.peek("typeCode") == "LOC"]
    names = [
        *(one.child("participantRole/playingEntity/name") for one in places),
        node.child("location/healthCareFacility/location/name"),
    ]
    return [{"display": said} for one in names if (said := one.take_text())]
