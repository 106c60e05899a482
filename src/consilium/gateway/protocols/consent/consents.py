"""Serve the patient's active consents that permit the requester to read. Other consents stay private.

Conditions are encrypted for the patient and custodians, and only the patient can map compartments to sensitive
categories. A consent that uses either is served in outline, with a modifier extension warning that it may permit
less.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgspec

from consilium.client.operations.identity.teams import members_teams
from consilium.client.operations.network.history import consents_of
from consilium.client.operations.records.records import general_compartment
from consilium.client.session import Session
from consilium.client.wallet.classes import CLASS_MAP_VERSION, ClassEntry, ClassMap
from consilium.contracts.access.consent import CONSENTS, PERMIT, Consent, Provision
from consilium.contracts.kernel.classes import GENERAL
from consilium.gateway.protocols.consent.drafts import Drafts, as_resource
from consilium.gateway.protocols.consent.fhir_export import write_consent
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.token_limits import (
    require_patient,
)
from consilium.ingest.consent.actors import reference_of_identity
from consilium.ingest.consent.fhir_import import Draft, Known
from consilium.ingest.consent.terminology import ConsentRefused

PREFIX: Final = "granted-"
"""The id prefix of consents that are on the ledger."""
OUTLINE: Final = "urn:consilium:outline"
"""The modifier extension that warns that hidden conditions or categories may narrow the consent."""


class Consents:
    """Implements `chart.Charts` for Consents: those that apply to the requester, and unsigned drafts."""

    def __init__(self, proposals: Drafts) -> None:
        self._proposals = proposals

    async def open(self, requester: FhirRequester, patient: bytes) -> OpenChart:
        """Return a patient's Consents as a chart. It is empty for an unknown patient."""
        require_patient(requester, patient)
        proposed_consents = [
            as_resource(proposal) for proposal in await self._proposals.of(requester.session, patient)
        ]
        resources = [*await in_force(requester.session, patient), *proposed_consents]
        entries = [
            Entry("Consent", resource["id"], "1", resource, b"", b"", b"", 0, patient=patient)
            for resource in resources
        ]
        return OpenChart(patient, entries, 0)

    async def open_many(self, requester: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Return the Consents of several patients."""
        return [await self.open(requester, patient) for patient in patients]

    def opened(self, requester: FhirRequester) -> list[OpenChart]:
        """Return no charts, because Consent searches must specify a patient."""
        return []


async def in_force(session: Session, patient: bytes) -> list[dict[str, Any]]:
    """Return the active consents that permit the session's user, their institution or their teams, oldest first."""
    user = await session.identity_of(session.identity)
    own_ids = {session.identity, *await members_teams(session, session.identity)}
    if user.sponsor is not None:
        own_ids.add(user.sponsor)
    is_patient = session.identity == patient
    time_ms = await session.tip_ms()
    resources = []
    for consent_line in await consents_of(session.rpc, patient):
        if consent_line.patient != patient or consent_line.standing(time_ms) != "active":
            continue
        consent = await session.state(CONSENTS, consent_line.consent)
        if consent is not None and (is_patient or _permits_any(consent, own_ids)):
            resources.append(await _resource(session, consent_line.consent, consent))
    return resources


async def find(session: Session, consent_id: str, patient: bytes | None = None) -> dict[str, Any] | None:
    """Return one applicable consent by id, or None. If `patient` is given, it must be that patient's."""
    consent = await session.state(CONSENTS, bytes.fromhex(consent_id.removeprefix(PREFIX)))
    if consent is None or patient not in (None, consent.patient):
        return None
    return next(
        (resource for resource in await in_force(session, consent.patient) if resource["id"] == consent_id),
        None,
    )


def _permits_any(consent: Consent, own_ids: set[bytes]) -> bool:
    root = consent.provisions[0]
    return root.effect == PERMIT and (root.actors is None or not own_ids.isdisjoint(root.actors))


async def _resource(session: Session, consent_id: bytes, consent: Consent) -> dict[str, Any]:
    try:
        resource = await _to_fhir_consent(session, consent, consent.provisions)
    except ConsentRefused:
        root = msgspec.structs.replace(consent.provisions[0], compartments=None, conditional=False)
        resource = await _to_fhir_consent(session, consent, [root])
        resource["modifierExtension"] = [{"url": OUTLINE, "valueBoolean": True}]
    return {**resource, "id": PREFIX + consent_id.hex()}


async def _to_fhir_consent(
    session: Session, consent: Consent, provisions: Sequence[Provision]
) -> dict[str, Any]:
    """Convert provisions to a FHIR Consent. Raises ConsentRefused if they would not round-trip."""
    general_id, _, _ = await general_compartment(session, consent.patient)
    entries = (ClassEntry(general_id, GENERAL, bytes(32)),)
    patient_references = {
        await reference_of_identity(session, ledger_id): ledger_id
        for ledger_id in {consent.patient, consent.granted_by}
    }
    parties = {
        await reference_of_identity(session, ledger_id): ledger_id for ledger_id in _actors(provisions)
    }
    context = Known(
        consent.patient,
        ClassMap(CLASS_MAP_VERSION, session.chain_id, consent.patient, entries),
        parties=parties,
        patients=patient_references,
    )
    draft = Draft(
        consent.patient, consent.granted_by, tuple(provisions), (), transferable=consent.transferable
    )
    return write_consent(draft, context, consent.granted_ms)


def _actors(provisions: Sequence[Provision]) -> set[bytes]:
    return {actor for provision in provisions for actor in provision.actors or []}
