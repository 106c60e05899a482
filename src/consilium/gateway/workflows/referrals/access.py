"""Work out which access a referral still needs, and ask the patient for it.

Every answer is a prediction from certified state, so the ledger logs no refusal, and the recipient learns nothing
before the patient has agreed.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final

import msgspec

from consilium.client.certified_state import CertifiedState, judge_in_rounds
from consilium.client.linking.blocks import Extent, blocked_extent
from consilium.client.operations.charts.scope import Scope, scope_of
from consilium.client.operations.network.history import RecordLine
from consilium.client.session import Session
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.switches import has_care_rules
from consilium.contracts.writing import reasons
from consilium.database import DatabaseTransaction, referrals
from consilium.database.referrals import Need, Referral
from consilium.formats.fhir.patient_details import name_of
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.consent.schema import PROPOSALS, save_proposal
from consilium.gateway.shared.core.requester import TREATMENT, FhirRequester
from consilium.ledger.errors import Refused

CONSENT_MS: Final = 365 * DAY_MS
"""The proposed consent lasts through a waiting list. The patient can choose a shorter time."""
REFERRAL_SYSTEM: Final = "urn:consilium:referral"
"""The system of the identifier with which a proposed Consent names its ServiceRequest."""
_HL7: Final = "http://terminology.hl7.org/CodeSystem"


async def scope_for(institution: Session, reader: bytes, patient: bytes) -> Scope:
    """Predict what a member may read for treatment. Raises Refused `rpc.*`."""
    session = Session(
        institution.rpc,
        institution.genesis,
        institution.wallet,
        clock_ms=lambda: institution.clock_ms,
        sender=reader,
    )
    return await scope_of(session, TREATMENT, patient, wait=False)


async def peer_scope(services: Services, member: bytes, reader: bytes, patient: bytes) -> Scope:
    """Predict what a member or one of its staff may read, with the blocks in the accounts that it may not know."""
    session = services.session
    scope = await scope_for(session, reader, patient)
    graph = await services.gate.account_graph([patient])
    if not graph.other_accounts(patient):
        return scope
    time_ms = max(session.clock_ms, await session.tip_ms())
    for party in dict.fromkeys((member, reader)):
        read_extent = partial(blocked_extent, party, graph, reader, TREATMENT, patient, time_ms)
        scope = with_block(scope, await judge_in_rounds(session.rpc.states, read_extent))
    return scope


async def patient_name(services: Services, patient: bytes) -> str:
    """Return the name in the chart, because a recipient often has no Patient of its own."""
    requester = FhirRequester(services.session, is_service=True, automated=True, permitted_only=True)
    with suppress(Refused):  # The item then has no name, and still leads to the chart.
        if services.read_person is not None:
            chart = await services.read_person(requester.for_excerpt("Patient"), patient, ("Patient",), False)
            return next(
                filter(None, (name_of(record.resource) for record in chart.chart.of_types("Patient"))), ""
            )
    return ""


def with_block(scope: Scope, extent: Extent) -> Scope:
    """Apply a block in another of the patient's accounts as if it were this account's own."""
    blocked_ids = {
        compartment
        for compartment in (*scope.general, *scope.sensitive)
        if extent.covers(is_sensitive=compartment in scope.sensitive)
    }
    return replace(scope, permitted=scope.permitted - blocked_ids, blocked=scope.blocked | blocked_ids)


def with_treatment(scope: Scope) -> Scope:
    """Return the scope that a provider will have once it has attested a treatment."""
    return replace(scope, permitted=scope.permitted | (set(scope.general) - scope.blocked))


async def lacks_write_basis(institution: Session, author: bytes, patient: bytes) -> bool:
    """Return whether a member's records would be unconfirmed, and a consent would prevent that."""
    now_ms = institution.clock_ms
    return await CertifiedState(institution.rpc).judge(
        lambda state: (
            has_care_rules(state, now_ms)
            and reasons.reason_of(state, author, patient, now_ms) == reasons.NO_REASON
        )
    )


def compartments_of(lines: Sequence[RecordLine]) -> set[bytes]:
    """Return all compartments of some records."""
    return {compartment for line in lines for compartment in (line.compartment, *line.also)}


def need_of(
    reader: bytes, scope: Scope, compartments: Collection[bytes], *, lacks_basis: bool = False
) -> list[Need]:
    """Return what a reader lacks of these compartments. A patient who has denied them by name is not asked again."""
    missing = (set(compartments) - (set() if lacks_basis else scope.permitted)) - scope.blocked
    return [Need(reader, tuple(sorted(missing)), not missing <= set(scope.general))] if missing else []


def propose(transaction: DatabaseTransaction, earlier: Referral, needs: Sequence[Need], now_ms: int) -> None:
    """Keep one proposed Consent for each need, which staff and an EHR can hand to the patient. This blocks."""

    def proposal_id(need: Need) -> str:
        names = (referrals.id_of(transaction, earlier), need.institution)
        return transaction.database.lookup("referrals.proposal", *names)[: referrals.ID_BYTES].hex()

    for need in set(earlier.needs) ^ set(needs):
        transaction.execute(PROPOSALS.delete().where(PROPOSALS.c.id == proposal_id(need)))
    for need in set(needs) - set(earlier.needs):
        file = msgspec.json.format(msgspec.json.encode(_consent(earlier, need, now_ms)), indent=1) + b"\n"
        save_proposal(transaction, proposal_id(need), earlier.patient, file, now_ms)


def _consent(referral: Referral, need: Need, now_ms: int) -> dict[str, Any]:
    """Return the Consent to sign. Like every request for sensitive records, it names no topic."""

    def coded(system: str, code: str) -> dict[str, Any]:
        return {"coding": [{"system": system, "code": code}]}

    actor = {"reference": f"Organization/{need.institution.hex()}"}
    return {
        "resourceType": "Consent",
        "identifier": [{"system": REFERRAL_SYSTEM, "value": f"ServiceRequest/{referral.request.hex()}"}],
        "status": "active",
        "scope": coded(f"{_HL7}/consentscope", "patient-privacy"),
        "category": [coded("http://loinc.org", "59284-0")],
        "patient": {"reference": f"Patient/{referral.patient.hex()}"},
        "policyRule": coded(f"{_HL7}/v3-ActCode", "OPTIN"),
        "provision": {
            "type": "permit",
            "period": {"end": datetime.fromtimestamp((now_ms + CONSENT_MS) / 1_000, UTC).date().isoformat()},
            "actor": [{"role": coded(f"{_HL7}/v3-ParticipationType", "IRCP"), "reference": actor}],
            "purpose": [{"system": f"{_HL7}/v3-ActReason", "code": TREATMENT}],
            "securityLabel": [
                {"system": "urn:consilium:record-class", "code": "all" if need.is_sensitive else "general"}
            ],
        },
    }
