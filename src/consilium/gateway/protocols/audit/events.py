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
        purpose: The purpose that the patients' log shows for a notification or an inspection.
        reason: The stated reason that the patients' log shows for a notification.
    """

    kind: tuple[str, str, str]
    description: str
    outcome: str = "0"
    system: str = ""
    address: str = ""
    person: bytes | None = None
    patients: Collection[bytes] = ()
    records: Collection[bytes] = ()
    purpose: str = "HOPERAT"
    reason: str = ""


def outcome_of(error_code: str) -> str:
    """Return the AuditEvent outcome code for an error code. An empty error code means success."""
    return "0" if not error_code else "4" if error_code.startswith(_SENDER_FAULTS) else "8"


def activity_events(activity: Activity, institution: bytes, at_ms: int) -> Iterator[dict[str, Any]]:
    """Yield the AuditEvents that describe an activity. There is always at least one."""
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
    record_entities = [record_entity(record_id) for record_id in sorted(set(activity.records)) if record_id]
    return with_entities(event, activity.patients, record_entities)


def with_entities(
    event: dict[str, Any], patients: Collection[bytes], data_entities: Sequence[dict[str, Any]]
) -> Iterator[dict[str, Any]]:
    """Yield copies of an AuditEvent, with the patients and records divided among them. Each copy names at most one
    patient, as IHE BALP requires.

    If there are several patients, the records get their own events, because it is not known whose they are.
    """
    patient_groups = [[patient_entity(patient_id)] for patient_id in sorted(set(patients))]
    batches = [
        list(data_entities[start : start + ENTITIES_MAX])
        for start in range(0, len(data_entities), ENTITIES_MAX)
    ]
    if len(patient_groups) == 1 or any("query" in data_entity for data_entity in data_entities):
        groups = [
            patient_group + batch for patient_group in patient_groups or [[]] for batch in batches or [[]]
        ]
    else:
        groups = patient_groups + batches
    for entities in groups or [[]]:
        entity_field = {"entity": entities} if entities else {}
        yield {"resourceType": "AuditEvent", "id": uuid.uuid4().hex, **event, **entity_field}


def patient_in(event: Mapping[str, Any]) -> bytes | None:
    """Return the ledger id of an event's patient, or None."""
    patient_references = (
        event_entity["what"]
        for event_entity in event.get("entity", ())
        if event_entity["role"]["code"] == "1"
    )
    return next((bytes.fromhex(reference["identifier"]["value"]) for reference in patient_references), None)


def user_in(event: Mapping[str, Any]) -> bytes | None:
    """Return the ledger id of the person who caused an event, or None. The institution itself is not a person."""
    requester_references = (agent.get("who", {}) for agent in event["agent"] if agent["requestor"])
    requester_references = (
        reference
        for reference in requester_references
        if reference.get("identifier") != event["source"]["observer"]["identifier"]
    )
    return next(
        (
            bytes.fromhex(reference["identifier"]["value"])
            for reference in requester_references
            if "identifier" in reference
        ),
        None,
    )


def entity(type_code: str, role_code: str) -> dict[str, Any]:
    """Return an entity with only the codes of its type and role."""
    return {
        "type": coding(TERMS + "audit-entity-type", type_code),
        "role": coding(TERMS + "object-role", role_code),
    }


def patient_entity(patient: bytes) -> dict[str, Any]:
    """Return the entity for a patient."""
    reference = {"reference": f"Patient/{patient.hex()}", **identity_reference(patient, "Patient")}
    return {"what": reference, **entity("1", "1")}


def record_entity(record_id: bytes, role: str = "4") -> dict[str, Any]:
    """Return the entity for a record. The default role is a domain resource."""
    return {
        "what": {"identifier": {"system": "urn:consilium:record", "value": record_id.hex()}},
        **entity("2", role),
    }


def identity_reference(identity_id: bytes, resource_type: str = "") -> dict[str, Any]:
    """Return a reference to an identity on the ledger."""
    return {
        **({"type": resource_type} if resource_type else {}),
        "identifier": {"system": IDENTITY_SYSTEM, "value": identity_id.hex()},
    }


def source_of(institution: bytes) -> dict[str, Any]:
    """Return the `source` of the institution's events."""
    return {
        "observer": identity_reference(institution, "Organization"),
        "type": [coding(TERMS + "security-source-type", "4", "Application Server")],
    }
