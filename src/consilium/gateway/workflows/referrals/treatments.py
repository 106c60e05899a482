"""Let both parties of a referral treat a patient who shares her records, so that she need not permit each of them.

For example, Tomasz has no phone, and agrees at Riverside's desk. Riverside then tells St. Anna of his referral, and
witnesses that St. Anna treats him. It also attests its own treatment, which lets it read the reply.
"""

from __future__ import annotations

from functools import partial
from typing import Literal

import structlog

from consilium.client.certified_state import CertifiedState
from consilium.client.discovery import messages, permissions
from consilium.client.discovery.calls import Members
from consilium.client.session import Session
from consilium.contracts.access.treatment import AttestTreatment
from consilium.contracts.people import choices
from consilium.contracts.writing.provider_rules import witnesses_of
from consilium.database import Database
from consilium.database.referrals import Referral
from consilium.formats.fhir.referrals import OPEN_STATES
from consilium.ingest.automatic_treatments import RENEW_BEFORE_MS, TREATMENT_MS, AutomaticTreatments
from consilium.ingest.classification.part2 import IssuedCredentials, Part2Lookup
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

_log = structlog.get_logger("gateway")

Coverage = Literal["covered", "pending", "uncovered"]
"""Whether the patient's choice covers a referral. It is pending while the institution cannot attest its treatment."""


class ReferralTreatments:
    """Attests, renews and ends one institution's treatments that rest on referrals."""

    def __init__(self, institution: Session, database: Database) -> None:
        self._institution = institution
        self._database = database
        self._credentials = IssuedCredentials(institution.rpc)

    async def update(self, referral: Referral) -> Coverage:
        """Bring the institution's treatment up to date, and return whether the patient's choice covers the referral.

        After a reply, the treatment is left to expire, which leaves time for late results. If the witness cannot be
        reached, the referral's next look tries again. Raises Refused `rpc.*`.
        """
        institution, progress, patient = self._institution, referral.progress, referral.patient
        automatic = AutomaticTreatments(institution, self._database, referral.request, referral.peer)
        if progress is not None and progress.state in ("cancelled", "declined"):
            await automatic.cancel(patient)
            return "uncovered"
        # A representative sees who treats her, so a sensitive referral always needs a permit.
        if progress is not None and (progress.state not in OPEN_STATES or progress.request.is_sensitive):
            return "uncovered"
        if (members := await self._members_if_covered(referral)) is None:
            return "uncovered"
        treatments = await automatic.of(patient)
        if treatments.until_ms >= institution.clock_ms + RENEW_BEFORE_MS:
            return "covered"
        if (progress.steps[0].version.time_ms if progress else referral.changed_ms) < treatments.ended_ms:
            return "uncovered"  # The patient has said since that this institution no longer treats her.
        # The sender witnesses the recipient's treatment, and a custodian witnesses the sender's.
        witnesses = [referral.peer]
        if referral.role == "sender":
            witnesses = await CertifiedState(institution.rpc).judge(
                partial(witnesses_of, patient=patient, attester=institution.identity)
            )
        body = AttestTreatment(automatic.new_id(), patient, None, institution.clock_ms + TREATMENT_MS, None)
        try:
            await automatic.attest(members, witnesses, messages.Witness(body, b""))
        except Refused as refusal:
            _log.warning("referrals.treatment_not_attested", code=refusal.code)
            if treatments.until_ms <= institution.clock_ms:
                return "pending"
        return "covered"

    async def _members_if_covered(self, referral: Referral) -> Members | None:
        """Return the members that can be called, or None if the patient must permit the recipient by name.

        A sender without a validator cannot be asked to witness. A treatment would reveal a Part 2 programme's care.
        """
        institution, own_id, patient = self._institution, self._institution.identity, referral.patient
        sender, recipient = (own_id, referral.peer) if referral.role == "sender" else (referral.peer, own_id)

        def is_shared(state: StateReader) -> bool:
            return choices.holder_of(state, patient) == sender and permissions.shares_with(
                state, [patient], recipient, institution.clock_ms
            )

        if not await CertifiedState(institution.rpc).judge(is_shared):
            return None
        programmes = Part2Lookup(institution, self._credentials)
        if await programmes.is_program(sender) or await programmes.is_program(recipient):
            return None
        members = await Members.of(institution)
        return members if sender in members.nodes else None
