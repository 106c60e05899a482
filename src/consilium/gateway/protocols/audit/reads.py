"""Decide which entries a request or an activity adds to the patients' log of staff's reads.

Logging is the default: a successful read is logged for every patient whom the request concerned.
"""

from __future__ import annotations

from typing import Final

from consilium.client.rpc.disclosure_log import CHART, NAME_LOOKUP, StaffRead
from consilium.gateway.protocols.audit.events import EXPORT, INSPECTION, Activity
from consilium.gateway.protocols.audit.requests import AuditedRequest
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import is_foreign

_SOURCES_BY_ROUTE: Final = {
    "/fhir/Patient": NAME_LOOKUP,
    "/fhir/Patient/_search": NAME_LOOKUP,
    "/fhir/Patient/$match": NAME_LOOKUP,
    "/fhir/Patient/$ihe-pix": NAME_LOOKUP,
    "/fhir/AuditEvent": "audit",
    "/fhir/Consent": "consents",
}
_SOURCES_BY_ACTIVITY: Final = {EXPORT: "subscription", INSPECTION: "review"}


def request_reads(request: AuditedRequest, *, is_read: bool) -> list[tuple[bytes, StaffRead]]:
    """Return what a request read or was refused, with each patient's id."""
    facts, requester = request.facts, request.facts.requester
    if requester is None or requester.is_patient_app:
        return []
    route_source = facts.source or _SOURCES_BY_ROUTE.get(request.route, CHART)
    read_patients: set[bytes] = set()
    refused_patients = set(facts.refused)
    if request.status < 400:
        # An application names the patients of its response, and some of its operations are writes.
        # A requester who is refused a chart may still read the records that they have just written to it.
        unopened_patients = facts.refused - facts.charts.keys()
        concerned_patients = facts.patients - unopened_patients if is_read and not facts.source else set()
        read_patients = facts.read | concerned_patients
    elif request.status == 409:
        # The description of a conflict can name stored data, such as the claim that already bills a service.
        read_patients = facts.read
    elif is_read and request.status == 403:
        refused_patients |= facts.hidden or facts.patients
    elif is_read and request.status == 404:
        refused_patients |= facts.hidden

    def entry(patient: bytes, *, is_refused: bool) -> StaffRead:
        source = CHART if patient in facts.charts and not facts.source else route_source
        return StaffRead(
            time_ms=request.at_ms,
            reader=requester.session.identity.hex(),
            role=requester.access.role,
            role_title=requester.access.title,
            purpose=requester.purpose,
            source=source,
            is_refused=is_refused,
            is_automated=requester.automated,
            is_general=not is_refused and source == CHART and facts.charts.get(patient, False),
            reason=facts.reasons.get(patient, ""),
        )

    return [
        (patient, entry(patient, is_refused=is_refused))
        for is_refused, patients in ((False, read_patients), (True, refused_patients))
        for patient in sorted(patients)
        if patient and not is_foreign(patient)
    ]


def activity_reads(activity: Activity, institution: bytes, at_ms: int) -> list[tuple[bytes, StaffRead]]:
    """Return the reads of a notification or of an inspection in the review queue, with each patient's id."""
    if activity.kind not in _SOURCES_BY_ACTIVITY:
        return []
    requester = request_facts.current_requester() if activity.kind == INSPECTION else None
    read = StaffRead(
        time_ms=at_ms,
        reader=(activity.person or institution).hex(),
        role="" if requester is None else requester.access.role,
        role_title="" if requester is None else requester.access.title,
        purpose=activity.purpose,
        source=_SOURCES_BY_ACTIVITY[activity.kind],
        is_automated=activity.kind == EXPORT,
        reason=activity.reason,
    )
    return [
        (patient, read) for patient in sorted(set(activity.patients)) if patient and not is_foreign(patient)
    ]
