"""Let both parties of a referral treat a patient who shares her records, so that she need not permit each of them.

For example, Tomasz has no phone, and agrees at Riverside's desk. Riverside then tells St. Anna of his referral, and
witnesses that St. Anna treats him. It also attests its own treatment, which lets it read the reply.
"""

from __future__ import annotations

from functools import partial
from itertools import count

import structlog
from msgspec.structs import replace

from consilium.client.certified_state import CertifiedState
from consilium.client.discovery import messages, permissions
from consilium.client.discovery.calls import Members
from consilium.client.session import Session
from consilium.contracts.access import treatment
from consilium.contracts.access.treatment import AttestTreatment, EndTreatment, Relationship
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.contracts.people import choices
from consilium.contracts.people.attestation import Attestation
from consilium.contracts.writing.provider_rules import witnesses_of
from consilium.database import Database
from consilium.database.exchange import matches, work
from consilium.database.referrals import Referral
from consilium.formats.fhir.referrals import OPEN_STATES
from consilium.gateway.exchange.treatment_steps import RENEW_BEFORE_MS, TREATMENT_MS
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader

_log = structlog.get_logger("gateway")


class ReferralTreatments:
    """Attests, renews and ends one institution's treatments that rest on referrals."""

    def __init__(self, institution: Session, database: Database) -> None:
        self._institution = institution
        self._database = database

    async def update(self, referral: Referral) -> bool:
        """Bring the institution's treatment up to date, and return whether her choice covers the referral.

        After a reply, the treatment is left to expire, which leaves time for late results. If the witness cannot be
        reached, the referral's next look tries again. Raises Refused `rpc.*`.
        """
        progress, own_id = referral.progress, self._institution.identity
        if progress is not None and progress.state in ("cancelled", "declined"):
            await self._end(referral)
            return False
        # A representative sees who treats her, so a sensitive referral always needs a permit.
        if progress is not None and (progress.state not in OPEN_STATES or progress.request.is_sensitive):
            return False
        sender, recipient = (own_id, referral.peer) if referral.role == "sender" else (referral.peer, own_id)
        now_ms, patient = self._institution.clock_ms, referral.patient

        def read(state: StateReader) -> tuple[bool, int]:
            is_covered = choices.holder_of(state, patient) == sender and permissions.shares_with(
                state, [patient], recipient, now_ms
            )
            relationships = treatment.relationships_between(state, patient, own_id) if is_covered else ()
            ends_ms = [entry.not_after for _, entry in relationships if entry.practitioners is None]
            return is_covered, max(ends_ms, default=0)

        is_covered, attested_ms = await CertifiedState(self._institution.rpc).judge(read)
        if is_covered and attested_ms < now_ms + RENEW_BEFORE_MS:
            earlier = await self._attested(referral)
            if any(entry.ended_ms is not None for entry in earlier.values()):
                return False  # The patient has said that this institution no longer treats her.
            await self._attest(referral, self._id_of(referral, len(earlier)))
        return is_covered

    async def _attested(self, referral: Referral) -> dict[bytes, Relationship]:
        """Return the treatments that the institution has attested for a referral, by id."""
        relationships = {}
        for number in count():
            relationship_id = self._id_of(referral, number)
            if (entry := await self._institution.state(treatment.RELATIONSHIPS, relationship_id)) is None:
                break
            relationships[relationship_id] = entry
        return relationships

    async def _attest(self, referral: Referral, relationship_id: bytes) -> None:
        """Ask the sender to witness the recipient's treatment, and a custodian to witness the sender's."""
        institution = self._institution
        body = AttestTreatment(
            relationship_id, referral.patient, None, institution.clock_ms + TREATMENT_MS, None
        )
        witnesses = [referral.peer]
        if referral.role == "sender":
            witnesses = await CertifiedState(institution.rpc).judge(
                partial(witnesses_of, patient=referral.patient, attester=institution.identity)
            )
        members = await Members.of(institution)
        for witness in [member for member in witnesses if member != institution.identity]:
            try:
                attestation: Attestation = await members.call(
                    witness, messages.Witness(body, b""), Attestation
                )
                await institution.act("treatment.attest", replace(body, witness=attestation), certified=True)
            except Refused as refusal:
                _log.warning("referrals.treatment_not_attested", code=refusal.code)
            else:
                return

    async def _end(self, referral: Referral) -> None:
        """End a referral's treatments, and let the exchange attest again if other care relied on them."""
        institution = self._institution
        own_ids = [
            relationship_id
            for relationship_id, entry in (await self._attested(referral)).items()
            if entry.ended_ms is None and institution.clock_ms < entry.not_after
        ]
        for relationship_id in own_ids:
            await institution.act("treatment.end", EndTreatment(relationship_id), certified=True)

        def request_turns() -> None:
            with self._database.write() as transaction:
                linked_accounts = [match.account for match in matches.of_other(transaction, referral.patient)]
                for account in (referral.patient, *linked_accounts):
                    work.request(transaction, account)

        if own_ids:
            await self._database.run(request_turns)

    def _id_of(self, referral: Referral, number: int) -> bytes:
        """Return the id of a referral's first or renewed treatment. Only this institution can recognise it."""
        return self._database.lookup("referrals.treatment", referral.request, referral.peer, str(number))[
            :ID_BYTES
        ]
