"""Describe the gateway's activities as FHIR R4 AuditEvents, and build the elements that all events share.

An event names people, patients and records only by their ids on the ledger.

Source: FHIR R4 auditevent.html; DICOM PS3.15, A.5.
"""

from __future__ import annotations

import uuid
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.client.operations.charts.accounting_export import instant
from consilium.client.wallet.did_document import IDENTITY_SYSTEM
from consilium.formats.fhir.builders import coding

ENTITIES_MAX: Final = 16
"""An activity with more records becomes several events, so that each fits syslog's 8,192 bytes."""

DCM: Final = "http://dicom.nema.org/resources/ontology/DCM"
TERMS: Final = "http://terminology.hl7.org/CodeSystem/"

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
        agent["who"] = identity_reference(activity.person)
    if activity.system:
        agent["name"] = activity.system[:NAME_CHARS_MAX]
    if activity.address:
        agent["network"] = {"address": activity.address[:NAME_CHARS_MAX]}
    event = {
        "type": coding(DCM, code, display),
        "action": action,
        "recorded": instant(at_ms),
        "outcome": activity.outcome,
        "outcomeDesc": activity.description,
        "agent": [agent],
        "source": source_of(institution),
    }
    records = [record_entity(one) for one in sorted(set(activity.records)) if one]
    return with_entities(event, activity.patients, records)


def with_entities(
    event: dict[str, Any], patients: Collection[bytes], data: Sequence[dict[str, Any]]
) -> Iterator[dict[str, Any]]:
    """Yield copies of an event that together have all entities. Each names at most one patient, as BALP requires.

    If there are several patients, the records get their own events, because it is not known whose they are.
    """
    people = [[patient_entity(one)] for one in sorted(set(patients))]
    batches = [list(data[start : start + ENTITIES_MAX]) for start in range(0, len(data), ENTITIES_MAX)]
    if len(people) == 1 or any("query" in one for one in data):
        groups = [person + batch for person in people or [[]] for batch in batches or [[]]]
    else:
        groups = people + batches
    for entities in groups or [[]]:
        named = {"entity": entities} if entities else {}
        yield {"resourceType": "AuditEvent", "id": uuid.uuid4().hex, **event, **named}


def patient_in(event: Mapping[str, Any]) -> bytes | None:
    """Return the ledger id of an event's patient, or None."""
    found = (one["what"] for one in event.get("entity", ()) if one["role"]["code"] == "1")
    return next((bytes.fromhex(one["identifier"]["value"]) for one in found), None)


def user_in(event: Mapping[str, Any]) -> bytes | None:
    """Return the ledger id of the person who caused an event, or None. The institution itself is not a person."""
    found = (one.get("who", {}) for one in event["agent"] if one["requestor"])
    found = (one for one in found if one.get("identifier") != event["source"]["observer"]["identifier"])
    return next((bytes.fromhex(one["identifier"]["value"]) for one in found if "identifier" in one), None)


def entity(kind: str, role: str) -> dict[str, Any]:
    """Return an entity with only the codes of its type and role."""
    return {"type": coding(TERMS + "audit-entity-type", kind), "role": coding(TERMS + "object-role", role)}


def patient_entity(patient: bytes) -> dict[str, Any]:
    """Return the entity for a patient."""
    what = {"reference": f"Patient/{patient.hex()}", **identity_reference(patient, "Patient")}
    return {"what": what, **entity("1", "1")}


def record_entity(record: bytes, role: str = "4") -> dict[str, Any]:
    """Return the entity for a record. The default role is a domain resource."""
    return {
        "what": {"identifier": {"system": "urn:consilium:record", "value": record.hex()}},
        **entity("2", role),
    }


def identity_reference(identity: bytes, kind: str = "") -> dict[str, Any]:
    """Return a reference to an identity on the ledger."""
    return {
        **({"type": kind} if kind else {}),
        "identifier": {"system": IDENTITY_SYSTEM, "value": identity.hex()},
    }


def source_of(institution: bytes) -> dict[str, Any]:
    """Return the `source` of the institution's events."""
    return {
        "observer": identity_reference(institution, "Organization"),
        "type": [coding(TERMS + "security-source-type", "4", "Application Server")],
    }
