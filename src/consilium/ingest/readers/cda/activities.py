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
    return builder.add(value, code.get("coding") or code, stated_start(node.child("effectiveTime")))


def encounter(builder: Builder, node: Node, diagnoses: Sequence[Json] = ()) -> Json:
    """Add an Encounter, from the document's header, from an entry, or from both if they describe the same visit."""
    if statements.is_negated(node):
        raise NotConvertedError("an Encounter cannot say that a visit did not happen")
    value, visit = _encounter(builder, node, diagnoses), builder.visit
    start = stated_start(node.child("effectiveTime"))
    if visit is None or builder.encounter or not _is_same_visit(node, visit):
        return builder.add(value, start)
    extra = None if visit is node else _from_header(builder, value, visit)
    builder.encounter = builder.add(value, start, extra=extra)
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
        "diagnosis": [{"condition": one} for one in diagnoses],
        "hospitalization": {"dischargeDisposition": concept(node.child("dischargeDispositionCode"))},
        "location": [{"location": one} for one in _locations(node)],
    }


def _is_same_visit(node: Node, visit: Node) -> bool:
    """Return whether an encounter is the header's: the starts agree, and the ids agree or one of them has none."""
    ours, theirs = (_ids(one) for one in (node, visit))
    start, other = (stated_start(one.child("effectiveTime")) for one in (node, visit))
    if ours and theirs:
        # Some systems give all encounters the same id, so the days must not differ.
        return bool(ours & theirs) and start[:_DAY_DIGITS] in ("", other[:_DAY_DIGITS])
    return start == other and (node is visit or len(start) > _DAY_DIGITS)


def _ids(node: Node) -> set[tuple[str, str]]:
    found = (one for one in node.children("id") if one.peek("root") and not one.peek("nullFlavor"))
    return {(one.peek("root").lower(), one.peek("extension")) for one in found}


def _from_header(builder: Builder, value: Json, visit: Node) -> Json:
    """Return an entry's members, completed from the header. A header's value that contradicts them stays unused."""
    lists = {
        "identifier": identifiers(visit),
        "type": [concept(visit.child("code"))],
        "participant": _participants(visit),
        "location": [{"location": one} for one in _locations(visit)],
    }
    extra: Json = {
        name: value[name] + [one for one in more if one not in value[name]] for name, more in lists.items()
    }
    if "code" not in value["class"]:
        extra["class"] = _encounter_class(visit)
    if not value["hospitalization"]["dischargeDisposition"]:
        extra["hospitalization"] = {"dischargeDisposition": concept(visit.child("dischargeDispositionCode"))}
    used = len(visit.source.used)
    own, period = value["period"], builder.times.period(visit.child("effectiveTime"))
    pairs = {
        name: sorted((own.get(name) or "", period.get(name) or ""), key=len) for name in ("start", "end")
    }
    if all(precise.startswith(rough) for rough, precise in pairs.values()):
        extra["period"] = {name: precise for name, (_, precise) in pairs.items()}
    else:
        visit.source.forget_since(used)
        visit.child("effectiveTime").explain("the entry for the same encounter has another time")
    return extra


def _encounter_class(node: Node) -> Json:
    kind = min(codes(node.child("code")) & _ENCOUNTER_CLASSES, default=None)
    return {"system": f"{HL7}v3-ActCode", "code": kind} if kind else {}


def _participants(node: Node) -> list[Json]:
    roles = ("performer", "responsibleParty", "encounterParticipant")
    return [{"individual": party(one)} for role in roles for one in node.children(f"{role}/assignedEntity")]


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
    return builder.add(value, code.get("coding") or code, stated_start(node.child("effectiveTime")))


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
