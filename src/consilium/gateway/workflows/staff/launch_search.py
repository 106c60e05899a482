"""Offer the portal's patient search on the page where the user of a standalone SMART launch chooses a patient.

The gateway's own page shows the matches, and the application learns only the choice. The user's roles and the patients'
blocks therefore apply as in the portal, and the application's scopes do not.
"""

from __future__ import annotations

from consilium.appkit.policy.operations import OperationClass
from consilium.appkit.policy.roles import ANY
from consilium.gateway.protocols.smart.patients import Match, Matches
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.workflows.staff.patient_search import FoundPatient, StaffPatientSearch


async def search_for_launch(
    patient_search: StaffPatientSearch, gate: Gate, requester: FhirRequester, typed_text: str
) -> Matches:
    """Return the patients whom the portal would find. Raises Refused `policy.denied`, or as the gate and the search."""
    request_facts.report(requester=requester)
    request_facts.report_access(is_read=True)
    await gate.admit(requester, is_read=True)
    requester = await gate.with_roles(requester, purposes=(ANY,))
    request_facts.report(requester=requester)
    requester.access.require(OperationClass.LOOKUP)
    patients, is_complete = await patient_search.search(requester, typed_text)
    return Matches(tuple(map(_match, patients)), is_complete)


def _match(patient: FoundPatient) -> Match:
    details = (
        patient.born and f"born {patient.born}",
        patient.sex,
        *patient.numbers,
        *(f"also {name}" for name in patient.other_names),
        "deceased" if patient.deceased else "",
    )
    return Match(patient.id, patient.name, ", ".join(filter(None, details)))
