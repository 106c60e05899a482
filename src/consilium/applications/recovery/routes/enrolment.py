"""Hand a managed account to the patient's device.

A new account holds nothing to steal, so reception hands it over immediately. For any other account, the institution
proposes the device's key as a recovery, and hands the account over once a second institution has approved that key.
There is no waiting period, because the patient has no key with which to veto. Meanwhile, the encrypted claim is a
deposit at the institution's own node, where an erasure reaches it.

A handover ends all guardianships. From protocol version 7, reception can enrol a patient who has a guardian, but always
needs the approval: that of a second institution, or that of the guardians.
"""

from __future__ import annotations

import base64
from contextlib import suppress
from itertools import count
from typing import Final

import msgspec

from consilium.appkit import (
    Context,
    ItemId,
    JobContext,
    JobItems,
    Nature,
    Request,
    Response,
    Retry,
    managed_session,
    nature_of,
)
from consilium.applications.recovery import client, contract
from consilium.applications.recovery.errors import HAS_GUARDIAN, HAS_OWN_KEY, NEEDS_RECEPTION
from consilium.applications.recovery.routes import linked_safeguards
from consilium.applications.recovery.routes.patients import (
    Id,
    account_of,
    is_new,
    is_strict,
    require_own_patient,
)
from consilium.applications.recovery.routes.recoveries import open_recoveries
from consilium.client import Session, deposits, handover, links_of, own_id
from consilium.contracts.api import identity, representation
from consilium.ledger.api import Refused

APPLICATION: Final = "reception"
CLAIM_LIFETIME_MS: Final = contract.LIFETIME_MS + 24 * 60 * 60 * 1000
RETRY: Final = Retry(first_s=30.0)
HANDOVER_TIMEOUT_S: Final = 600.0
FROM_HOME: Final = "home:"
"""The prefix of a stored claim that came with an invitation or a login, so that nobody here has seen the patient."""
FINAL_ERRORS: Final = ("death.", "identity.", "records.", "recovery.", "sealing.", "takeover.")
"""The prefixes of the errors after which a patient's request to claim their account cannot succeed, so that the patient
needs a new enrolment code.
"""


class Handover(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient's request to claim their account, which their device has encrypted for the institution."""

    patient: Id
    sealed: bytes


class Enrolment(msgspec.Struct, frozen=True):
    """The outcome of a handover. If `is_complete` is false, a second institution must first approve the device's
    key.
    """

    is_complete: bool


async def hand_over(context: Context, request: Request) -> Response:
    """Give a new account to the patient's device, or ask for a second institution's approval. This is idempotent."""
    patient = await require_own_patient(context, request.value.patient)
    session = context.session
    claim = handover.open_claim(session, request.value.sealed)
    if bytes(claim.patient) != patient:
        raise Refused("identity.bad_proof", "the claim is for another patient")
    is_complete = claim.key in (await session.identity_of(patient)).keys
    if not is_complete:
        if (patient_session := await managed_session(context, patient)) is None:
            raise HAS_OWN_KEY()
        has_guardian = await _check_guardians(patient_session)
        if is_complete := not has_guardian and await is_new(session, patient):
            with suppress(Refused):  # The device repeats the backup at each login until it succeeds.
                await client.back_up(patient_session)
            await handover.hand_over(patient_session, claim)
        else:
            await propose(session, patient_session, claim, request.value.sealed)
    return Response(Enrolment(is_complete), patients=[patient])


async def advance(context: JobContext) -> None:
    """Run the background job for managed accounts with an open recovery: back up their sensitivity categories, and hand
    each account to the patient's device once the device's key is approved. It also approves the keys that the
    institution's patients have announced for their linked accounts.
    """
    proposals_by_stage = {
        ItemId(patient + proposal.key + f" {proposal.ready_ms}".encode(), patient): (patient, proposal)
        for patient, proposal in await open_recoveries(context)
    }
    finished_stages = context.state.get("enrolments", set()) & proposals_by_stage.keys()
    context.state["enrolments"] = finished_stages

    async def advance_stage(stage: ItemId) -> None:
        await _advance(context, *proposals_by_stage[stage])
        finished_stages.add(stage)

    await JobItems(context, "recovery.enrol").for_each(
        [stage for stage in proposals_by_stage if stage not in finished_stages],
        advance_stage,
        lambda stage: stage,
        timeout_s=HANDOVER_TIMEOUT_S,
        retry=RETRY,
    )


async def _advance(context: JobContext, patient: bytes, proposal: contract.Recovery) -> None:
    session, key = context.session, proposal.key
    is_approved = proposal.proposer == session.identity and proposal.ready_ms is not None
    if (patient_session := await managed_session(context, patient)) is None:
        if is_approved and key in (await session.identity_of(patient)).keys:
            await withdraw_proposal(session, patient, key)  # An earlier attempt stopped after the handover.
        await linked_safeguards.approve_announced_key(context, patient, proposal)
        return
    stored_claim = await _load_claim(session.identity, patient_session, key) if is_approved else ""
    if not stored_claim:
        await client.back_up(patient_session)
        return
    with suppress(Refused):
        await client.back_up(patient_session)
    try:
        has_guardian = await _check_guardians(patient_session)
        # The ledger may be satisfied with a guardian's approval, which is too little for a claim from home.
        if stored_claim.startswith(FROM_HOME) and (
            has_guardian
            or await has_linked_guardian(patient_session)
            or not await has_second_institution(session, proposal.approved_by)
        ):
            raise NEEDS_RECEPTION()
        encrypted_claim = base64.b64decode(stored_claim.removeprefix(FROM_HOME))
        if await linked_safeguards.may_hand_over(context, patient, key):
            await handover.hand_over(patient_session, handover.open_claim(session, encrypted_claim))
    except Refused as refusal:
        if nature_of(refusal) is not Nature.FINAL or not refusal.code.startswith(FINAL_ERRORS):
            raise
    await withdraw_proposal(session, patient, key)


async def withdraw_proposal(session: Session, patient: bytes, key: bytes) -> None:
    """Cancel the institution's proposal of a key, if it is still open."""
    try:
        await client.cancel(session, patient, key)
    except Refused as refusal:
        if refusal.code != "recovery.unknown":  # An earlier attempt has committed after its timeout.
            raise


async def has_second_institution(session: Session, approvers: list[bytes]) -> bool:
    """Return whether an institution other than the session's own is among a proposal's approvers."""
    others = [await session.identity_of(approver) for approver in approvers if approver != session.identity]
    return any(approver.kind == identity.INSTITUTION for approver in others)


async def has_linked_guardian(patient_session: Session) -> bool:
    """Return whether an account that is linked to this managed account has a guardian."""
    now_ms = await patient_session.tip_ms()
    for link in await links_of(patient_session, patient_session.wallet):
        account = await account_of(patient_session, link.account)
        if representation.current(account, representation.GUARDIAN, now_ms):
            return True
    return False


async def _check_guardians(patient_session: Session) -> bool:
    """Return whether the patient has a guardian. Raises Refused `recovery.has_guardian` before protocol version 7."""
    account = await account_of(patient_session, patient_session.identity)
    guardians = representation.current(account, representation.GUARDIAN, await patient_session.tip_ms())
    if guardians and not await is_strict(patient_session):
        raise HAS_GUARDIAN()
    return bool(guardians)


async def propose(
    session: Session,
    patient_session: Session,
    claim: handover.Claim,
    encrypted_claim: bytes,
    *,
    is_from_home: bool = False,
) -> None:
    """Store the device's encrypted request to claim the account, and propose the device's key as a recovery. An earlier
    proposal of the institution is cancelled first.
    """
    patient, key = patient_session.identity, bytes(claim.key)
    for earlier_proposal in await client.proposals(session, patient):
        if earlier_proposal.proposer == session.identity:
            if earlier_proposal.key == key:
                return
            await client.cancel(session, patient, earlier_proposal.key)
    stored_claim = (FROM_HOME if is_from_home else "") + base64.b64encode(encrypted_claim).decode()
    until_ms = session.clock_ms + CLAIM_LIFETIME_MS
    for index, start in enumerate(range(0, len(stored_claim), deposits.TEXT_CHARS_MAX)):
        reference = own_id(patient_session.wallet, "claim piece", bytes([index]))
        piece = stored_claim[start : start + deposits.TEXT_CHARS_MAX]
        deposit = deposits.Deposit(
            patient, APPLICATION, reference, _ticket(patient_session, key, index), piece, until_ms
        )
        if not await deposits.store(patient_session, session.identity, deposit):
            raise Refused("rpc.unreachable", "the institution has no validator that can store the claim")
    proposal = contract.ProposeRecovery(patient, key, bytes(claim.encryption_key), bytes(claim.proof))
    try:
        await client.propose(session, proposal)
    except Refused:
        # An earlier attempt may have committed after its timeout.
        open_proposals = await client.proposals(session, patient)
        if not any((entry.proposer, entry.key) == (session.identity, key) for entry in open_proposals):
            raise


async def _load_claim(institution: bytes, patient_session: Session, key: bytes) -> str:
    """Return the account claim that is stored for a proposed key, or an empty string for an ordinary recovery."""
    pieces = []
    for index in count():
        piece = await deposits.resolve(
            patient_session, institution, deposits.pointer(_ticket(patient_session, key, index))
        )
        if piece is None:
            break
        pieces.append(piece)
    return "".join(pieces)


def _ticket(patient_session: Session, key: bytes, index: int) -> bytes:
    return own_id(patient_session.wallet, "claim ticket", key, bytes([index]))
