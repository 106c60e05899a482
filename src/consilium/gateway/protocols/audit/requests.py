"""Describe requests to the endpoint as AuditEvents that follow IHE Basic Audit Log Patterns.

A query can contain names. An event therefore has it only if the event belongs to the request's only patient, whose
erasure deletes it, and the feed gets only the route (`without_query`). The feed does not get a stated reason either.
An event never has a body. It claims a profile
only if the request succeeded and the event has every element that the profile requires.

Source: IHE ITI BALP 1.1, the Create, Read, Update, Delete and Query patterns; the audit sections of PIXm, PDQm and MHD.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from consilium.client.operations.charts.accounting_export import instant
from consilium.formats.fhir.builders import coded, coding
from consilium.gateway.protocols.audit.events import (
    DCM,
    NAME_CHARS_MAX,
    TERMS,
    entity,
    identity_reference,
    patient_entity,
    patient_in,
    record_entity,
    source_of,
    with_entities,
)
from consilium.gateway.protocols.consent.audit_events import PROFILES
from consilium.gateway.shared.core.request_facts import RequestFacts

INTERACTIONS: Final = "http://hl7.org/fhir/restful-interaction"
IHE_TRANSACTIONS: Final = "urn:ihe:event-type-code"
TRANSACTION_NAMES: Final = {
    "ITI-65": "Provide Document Bundle",
    "ITI-66": "Find Document Lists",
    "ITI-67": "Find Document References",
    "ITI-68": "Retrieve Document",
    "ITI-78": "Mobile Patient Demographics Query",
    "ITI-81": "Retrieve ATNA AuditEvent",
    "ITI-83": "Mobile Patient Identifier Cross-reference Query",
    "ITI-104": "Patient Identity Feed FHIR",
    "ITI-105": "Simplified Publish",
    "ITI-119": "Patient Demographics Match",
}
_QUERY_OPERATIONS: Final = ("ITI-83", "ITI-119")
"""The transactions that are FHIR operations, but that IHE audits as queries."""
_WRITES: Final = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}

_SOURCE: Final = (DCM, "110153")
_DESTINATION: Final = (DCM, "110152")
_APPLICATION: Final = (DCM, "110150")
_CUSTODIAN: Final = (TERMS + "provenance-participant-type", "custodian")


class _Pattern(NamedTuple):
    """A profile's name, its action, and the agent types of the client, the server and the user."""

    profile: str
    action: str
    client: tuple[str, str] = _SOURCE
    server: tuple[str, str] = _DESTINATION
    user: str = "IRCP"


_READ: Final = _Pattern("Read", "R", _DESTINATION, _SOURCE)
_UPDATE: Final = _Pattern("Update", "U", user="INF")
_QUERY: Final = _Pattern("Query", "E")
_OTHER: Final = _Pattern("", "E")
_PATTERNS: Final = {
    "create": _Pattern("Create", "C", user="INF"),
    "read": _READ,
    "vread": _READ,
    "update": _UPDATE,
    "patch": _UPDATE,
    "delete": _Pattern("Delete", "D", _APPLICATION, _CUSTODIAN, "INF"),
    "search": _QUERY,
    "search-type": _QUERY,
    "history-instance": _READ._replace(profile=""),
    "history-type": _READ._replace(profile=""),
    "transaction": _OTHER._replace(user="INF"),
}


class AuditedRequest(NamedTuple):
    """A finished request.

    `route` is a template, such as `/fhir/Observation/{id}`. `address` is the caller's, and `base` the endpoint's URL.
    `target` is the path and query string as they were received.
    """

    method: str
    route: str
    status: int
    address: str
    base: str
    at_ms: int
    facts: RequestFacts
    target: str = ""

    @property
    def raw_query(self) -> str:
        """The request line of a search, or an empty string if it must not be stored in an event."""
        is_successful_get = self.method == "GET" and self.status < 400 and self.target
        return f"GET {self.target}" if is_successful_get and len(self.facts.patients) == 1 else ""


def audit_events(request: AuditedRequest, institution: bytes) -> Iterator[dict[str, Any]]:
    """Yield a request's events: at least one, and one for each patient."""
    facts, interaction = request.facts, _interaction(request)
    pattern = _PATTERNS.get(interaction, _OTHER)
    event_type, action = _type_and_action(request, interaction, pattern)
    subtypes = [coding(INTERACTIONS, interaction, interaction)] if interaction else []
    if facts.transaction in TRANSACTION_NAMES:
        subtypes.append(coding(IHE_TRANSACTIONS, facts.transaction, TRANSACTION_NAMES[facts.transaction]))
    event = {
        "type": event_type,
        **({"subtype": subtypes} if subtypes else {}),
        "action": action,
        "recorded": instant(request.at_ms),
        "outcome": "0" if request.status < 400 else "4" if request.status < 500 else "8",
        "outcomeDesc": f"{request.method} {request.route} {request.status}",
        "agent": _agents(request, pattern, institution),
        "source": source_of(institution),
    }
    may_claim_profile = (
        pattern.profile and request.status < 400 and event_type["code"] == "rest" and request.address
    )
    may_claim_profile = may_claim_profile and (pattern is not _QUERY or request.raw_query)
    for split_event in with_entities(event, facts.patients, _data_entities(request, pattern)):
        roles = [event_entity["role"]["code"] for event_entity in split_event.get("entity", ())]
        if may_claim_profile and len(roles) - roles.count("1") == 1:
            profile_name = f"IHE.BasicAudit.{'Patient' if '1' in roles else ''}{pattern.profile}"
            split_event["meta"] = {"profile": [PROFILES + profile_name]}
        if reason := (facts.reasons | facts.change_reasons).get(patient_in(split_event) or b""):
            split_event["purposeOfEvent"] = [{"text": reason}]
        yield split_event


def without_query(event: dict[str, Any]) -> dict[str, Any]:
    """Return an event with the route in place of its query, and without a stated reason.

    Such an event does not meet the Query profiles.
    """
    event = {name: value for name, value in event.items() if name != "purposeOfEvent"}
    if not any("query" in event_entity for event_entity in event.get("entity", ())):
        return event
    route = _base64(event["outcomeDesc"].rpartition(" ")[0])
    entities = [
        event_entity | {"query": route} if "query" in event_entity else event_entity
        for event_entity in event["entity"]
    ]
    return {name: value for name, value in event.items() if name != "meta"} | {"entity": entities}


def _base64(text: str) -> str:
    return base64.b64encode(text.encode(errors="backslashreplace")).decode()


def _interaction(request: AuditedRequest) -> str:
    """Return the code of a request's RESTful interaction, or an empty string if it is not a FHIR request."""
    root, *segments = request.route.strip("/").split("/")
    if root != "fhir":
        return ""
    if not segments:
        return "transaction" if request.method == "POST" else "search-system"
    if any(segment.startswith("$") for segment in segments) or segments[0] == "notifications":
        return "search" if request.facts.transaction in _QUERY_OPERATIONS else "operation"
    if segments[-1] == "_search":
        return "search-type"
    if request.method in _WRITES:
        return "create" if request.method == "PUT" and request.status == 201 else _WRITES[request.method]
    if segments[-1] == "_history":
        return "history-instance" if len(segments) > 2 else "history-type"
    if "_history" in segments:
        return "vread"
    return "read" if len(segments) == 2 else "search-type"


def _type_and_action(
    request: AuditedRequest, interaction: str, pattern: _Pattern
) -> tuple[dict[str, Any], str]:
    if request.status == 401 or request.route.startswith("/smart/"):
        return coding(DCM, "110114", "User Authentication"), "E"
    if request.facts.transaction == "ITI-65":
        return coding(DCM, "110107", "Import"), "C"
    if request.facts.transaction == "ITI-81":
        return coding(DCM, "110101", "Audit Log Used"), "R"
    action = pattern.action
    if not interaction:
        action = {"GET": "R", "HEAD": "R", "PUT": "U", "PATCH": "U", "DELETE": "D"}.get(request.method, "E")
    return coding(TERMS + "audit-event-type", "rest", "RESTful Operation"), action


def _data_entities(request: AuditedRequest, pattern: _Pattern) -> list[dict[str, Any]]:
    """Return an AuditEvent's data entities: a search's query, a staff member's new roles, or the accessed records."""
    facts = request.facts
    if facts.assigned_roles:
        return [_staff_entity(practitioner, roles) for practitioner, roles in facts.assigned_roles.items()]
    if pattern is _QUERY:
        query = _base64(request.raw_query or f"{request.method} {request.route}")
        return [{**entity("2", "24"), "query": query}]
    role = "3" if facts.transaction == "ITI-68" else "4"
    if facts.records:
        return [record_entity(record_id, role) for record_id in sorted(facts.records)]
    if pattern.profile and len(facts.patients) == 1 and request.route.startswith("/fhir/Patient"):
        return [patient_entity(*facts.patients) | entity("2", role)]
    return []


def _staff_entity(practitioner: bytes, roles: list[str]) -> dict[str, Any]:
    """Return the entity for a staff member whose roles were replaced. The role `11` is a security user entity."""
    return {
        "what": identity_reference(practitioner, "Practitioner"),
        **entity("1", "11"),
        "detail": [{"type": "roles", "valueString": ", ".join(roles) or "(none)"}],
    }


def _agents(request: AuditedRequest, pattern: _Pattern, institution: bytes) -> list[dict[str, Any]]:
    requester = request.facts.requester
    application: dict[str, Any] = {"display": (requester and requester.client) or "not stated"}
    if requester is not None and requester.application is not None:
        application = identity_reference(requester.application, "Device")
    client = {"type": coded(*pattern.client), "who": application, "requestor": requester is None}
    if request.address:
        client["network"] = {"address": request.address, "type": "2"}
    server = {
        "type": coded(*pattern.server),
        "who": identity_reference(institution, "Organization"),
        "requestor": False,
        "network": {"address": request.base[:NAME_CHARS_MAX], "type": "5"},
    }
    if requester is None:
        return [client, server]
    user = {
        "type": coded(TERMS + "v3-ParticipationType", pattern.user),
        "who": identity_reference(requester.session.identity),
        "requestor": True,
        "purposeOfUse": [coded(TERMS + "v3-ActReason", requester.purpose)],
    }
    return [client, user, server]
