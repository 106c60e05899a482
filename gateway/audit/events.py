"""Describe requests to the endpoint and the gateway's other activities as FHIR R4 AuditEvents.

An event names people, patients and records only by their ids on the ledger. It has the route, and never the query or a
body, because those can contain names.

Source: FHIR R4 auditevent.html; DICOM PS3.15, A.5.
"""

from __future__ import annotations

import uuid
from collections.abc import Collection, Iterator
from typing import Any, Final, NamedTuple

from consilium.client.operations.charts.accounting_export import instant
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.builders import coded, coding
from consilium.gateway.core.request_facts import RequestFacts

ENTITIES_MAX: Final = 16
"""A request with more patients and records becomes several events, so that each fits syslog's 8,192 bytes."""

_DCM: Final = "http://dicom.nema.org/resources/ontology/DCM"
_TERMS: Final = "http://terminology.hl7.org/CodeSystem/"
_ACTIONS: Final = {"GET": "R", "HEAD": "R", "PUT": "U", "PATCH": "U", "DELETE": "D"}

IMPORT: Final = ("110107", "Import", "C")
EXPORT: Final = ("110106", "Export", "R")
REVIEW: Final = ("110110", "Patient Record", "U")
INSPECTION: Final = ("110110", "Patient Record", "R")
"""The kinds of activity: a DICOM event code, its name, and the action."""
_SENDER_FAULTS: Final = ("bundle.", "mllp.", "erasure.")
NAME_CHARS_MAX: Final = 200


class Activity(NamedTuple):
    """Something that the gateway did outside an HTTP request.

    Attributes:
        kind: IMPORT, EXPORT, REVIEW or INSPECTION.
        description: What happened, without patient data or free text.
        outcome: `0` for success, `4` for a minor failure, `8` for a serious one.
        system: The name of the other system, or of the operator's account on this machine.
        address: The other system's host.
        person: The ledger id of the responsible staff member or subscriber.
    """

    kind: tuple[str, str, str]
    description: str
    outcome: str = "0"
    system: str = ""
    address: str = ""
    person: bytes | None = None
    patients: Collection[bytes] = ()
    records: Collection[bytes] = ()


def outcome_of(code: str) -> str:
    """Return the outcome for an error code, or that of a success for an empty string."""
    return "0" if not code else "4" if code.startswith(_SENDER_FAULTS) else "8"


def activity_events(activity: Activity, institution: bytes, at_ms: int) -> Iterator[dict[str, Any]]:
    """Yield at least one event for an activity."""
    code, display, action = activity.kind
    agent: dict[str, Any] = {"requestor": True}
    if activity.person is not None:
        agent["who"] = _identity(activity.person)
    if activity.system:
        agent["name"] = activity.system[:NAME_CHARS_MAX]
    if activity.address:
        agent["network"] = {"address": activity.address[:NAME_CHARS_MAX]}
    event = {
        "type": coding(_DCM, code, display),
        "action": action,
        "recorded": instant(at_ms),
        "outcome": activity.outcome,
        "outcomeDesc": activity.description,
        "agent": [agent],
        "source": {"observer": _identity(institution, "Organization")},
    }
    return _with_entities(event, activity.patients, activity.records)


class AuditedRequest(NamedTuple):
    """A finished request. `route` is a template, such as `/fhir/Observation/{id}`, and `address` is the caller's."""

    method: str
    route: str
    status: int
    address: str
    at_ms: int
    facts: RequestFacts


def audit_events(request: AuditedRequest, institution: bytes) -> Iterator[dict[str, Any]]:
    """Yield at least one event for a request."""
    is_login = request.status == 401 or request.route.startswith("/smart/")
    event = {
        "type": coding(_DCM, "110114", "User Authentication")
        if is_login
        else coding(_TERMS + "audit-event-type", "rest", "RESTful Operation"),
        "action": "E" if is_login else _action(request),
        "recorded": instant(request.at_ms),
        "outcome": "0" if request.status < 400 else "4" if request.status < 500 else "8",
        "outcomeDesc": f"{request.method} {request.route} {request.status}",
        "agent": _agents(request),
        "source": {"observer": _identity(institution, "Organization")},
    }
    return _with_entities(event, request.facts.patients, request.facts.records)


def _with_entities(
    event: dict[str, Any], patients: Collection[bytes], records: Collection[bytes]
) -> Iterator[dict[str, Any]]:
    entities = [
        *(_entity(_identity(one, "Patient"), "1", "1") for one in sorted(set(patients))),
        *(_entity(_named("urn:consilium:record", one), "2", "4") for one in sorted(set(records))),
    ]
    for start in range(0, len(entities) or 1, ENTITIES_MAX):
        named = {"entity": entities[start : start + ENTITIES_MAX]} if entities else {}
        yield {"resourceType": "AuditEvent", "id": str(uuid.uuid4()), **event, **named}


def _action(request: AuditedRequest) -> str:
    return _ACTIONS.get(request.method) or (
        "C" if request.facts.records and "{id}" not in request.route else "E"
    )


def _agents(request: AuditedRequest) -> list[dict[str, Any]]:
    requester = request.facts.requester
    client: dict[str, Any] = {
        "type": coded(_DCM, "110150", display="Application"),
        "requestor": not requester,
    }
    if request.address:
        client["network"] = {"address": request.address, "type": "2"}
    if requester is None:
        return [client]
    if requester.application is not None:
        client["who"] = _identity(requester.application, "Device")
    purpose = coded(_TERMS + "v3-ActReason", requester.purpose)
    return [
        client,
        {"who": _identity(requester.session.identity), "requestor": True, "purposeOfUse": [purpose]},
    ]


def _entity(what: dict[str, Any], kind: str, role: str) -> dict[str, Any]:
    return {
        "what": what,
        "type": {"system": _TERMS + "audit-entity-type", "code": kind},
        "role": {"system": _TERMS + "object-role", "code": role},
    }


def _identity(identity: bytes, kind: str = "") -> dict[str, Any]:
    return {**({"type": kind} if kind else {}), **_named(IDENTITY_SYSTEM, identity)}


def _named(system: str, identifier: bytes) -> dict[str, Any]:
    return {"identifier": {"system": system, "value": identifier.hex()}}
