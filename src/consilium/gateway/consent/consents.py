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
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.consent.actors import reference_of_identity
from consilium.gateway.consent.drafts import Drafts, as_resource
from consilium.gateway.consent.fhir_export import write_consent
from consilium.gateway.consent.fhir_import import Draft, Known
from consilium.gateway.consent.terminology import ConsentRefused
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.gate.token_limits import (
    require_patient,
)

PREFIX: Final = "granted-"
"""The id prefix of consents that are on the ledger."""
OUTLINE: Final = "urn:consilium:outline"
"""The modifier extension that warns that hidden conditions or categories may narrow the consent."""


class Consents:
    """Implements `chart.Charts` for Consents: those that apply to the requester, and unsigned drafts."""

    def __init__(self, proposals: Drafts) -> None:
        self._proposals = proposals

    async def open(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        """Return a patient's Consents as a chart. It is empty for an unknown patient."""
        require_patient(asker, patient)
        waiting = [as_resource(one) for one in await self._proposals.of(asker.session, patient)]
        found = [*await in_force(asker.session, patient), *waiting]
        entries = [Entry("Consent", one["id"], "1", one, b"", b"", b"", 0, patient=patient) for one in found]
        return OpenChart(patient, entries, 0)

    async def open_many(self, asker: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        """Return the Consents of several patients."""
        return [await self.open(asker, one) for one in patients]

    def opened(self, asker: FhirRequester) -> list[OpenChart]:
        """Return no charts, because Consent searches must specify a patient."""
        return []


async def in_force(session: Session, patient: bytes) -> list[dict[str, Any]]:
    """Return the active consents that permit the session's user, their institution or their teams, oldest first."""
    me = await session.identity_of(session.identity)
    own = {session.identity, *await members_teams(session, session.identity)}
    if me.sponsor is not None:
        own.add(me.sponsor)
    is_patient = session.identity == patient
    time_ms = await session.tip_ms()
    found = []
    for line in await consents_of(session.rpc, patient):
        if line.patient != patient or line.standing(time_ms) != "active":
            continue
        held = await session.state(CONSENTS, line.consent)
        if held is not None and (is_patient or _concerns(held, own)):
            found.append(await _resource(session, line.consent, held))
    return found


async def find(session: Session, identifier: str, patient: bytes | None = None) -> dict[str, Any] | None:
    """Return one applicable consent by id, or None. If `patient` is given, it must be that patient's."""
    held = await session.state(CONSENTS, bytes.fromhex(identifier.removeprefix(PREFIX)))
    if held is None or patient not in (None, held.patient):
        return None
    return next((one for one in await in_force(session, held.patient) if one["id"] == identifier), None)


def _concerns(held: Consent, own: set[bytes]) -> bool:
    root = held.provisions[0]
    return root.effect == PERMIT and (root.actors is None or not own.isdisjoint(root.actors))


async def _resource(session: Session, identifier: bytes, held: Consent) -> dict[str, Any]:
    try:
        written = await _written(session, held, held.provisions)
    except ConsentRefused:
        root = msgspec.structs.replace(held.provisions[0], compartments=None, conditional=False)
        written = await _written(session, held, [root])
        written["modifierExtension"] = [{"url": OUTLINE, "valueBoolean": True}]
    return {**written, "id": PREFIX + identifier.hex()}


async def _written(session: Session, held: Consent, provisions: Sequence[Provision]) -> dict[str, Any]:
    """Convert provisions to a FHIR Consent. Raises ConsentRefused if they would not round-trip."""
    general, _, _ = await general_compartment(session, held.patient)
    entries = (ClassEntry(general, GENERAL, bytes(32)),)
    people = {await reference_of_identity(session, one): one for one in {held.patient, held.granted_by}}
    parties = {await reference_of_identity(session, one): one for one in _actors(provisions)}
    known = Known(
        held.patient,
        ClassMap(CLASS_MAP_VERSION, session.chain_id, held.patient, entries),
        parties=parties,
        patients=people,
    )
    draft = Draft(held.patient, held.granted_by, tuple(provisions), (), transferable=held.transferable)
    return write_consent(draft, known, held.granted_ms)


def _actors(provisions: Sequence[Provision]) -> set[bytes]:
    return {actor for one in provisions for actor in one.actors or []}
