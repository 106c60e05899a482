"""Recovery: a patient who has lost all keys gets a new one if the guardians agree and the patient does not veto it.

One guardian proposes the new key and the others approve it. The network's waiting period starts when more than half
have approved (so at least two, if there are two). During it, only a valid key of the patient can veto. A guardian
then completes the recovery, which revokes the old keys. Compartments keep their epochs, because the patient must
first regain read access. A patient who fears a compromise can then start new epochs.

Each guardian has their own proposal and cannot remove another's, so one guardian can neither replace what the
others agreed nor restart the waiting period. A proposal that others have approved stays until it is completed, is
vetoed or expires. Proposing a key that is already proposed counts as approving it.

From protocol version 7, a recovery needs an institution's identity check, which only `version_2` can record.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.api import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Refusal,
    application_slot,
    check_new_key,
    fields,
    has_strict_powers,
    replace_keys,
    representation,
    settings,
)
from consilium.ledger.api import OperationContext, StateReader, codec

LIFETIME_MS: Final = 30 * 24 * 60 * 60 * 1000
"""How long a proposal can wait for approval, and again for completion after its waiting period.

The two are counted separately because a network's waiting period may be longer than this.
"""


class ProposeRecovery(codec.Wire, frozen=True):
    """`recovery.propose`: a guardian, or from version 2 an institution, proposes and thereby approves a new key.

    `proof` is as in `takeover.complete`. It replaces the sender's own earlier proposal if nobody else has
    approved that.
    """

    patient: fields.Patient
    key: fields.SigningKey
    encryption_key: fields.EncryptionKey
    proof: fields.Proof


class ApproveRecovery(codec.Wire, frozen=True):
    """`recovery.approve`: another guardian or institution approves the proposal for `key`."""

    patient: fields.Patient
    key: fields.SigningKey


class VetoRecovery(codec.Wire, frozen=True):
    """`recovery.veto`: the patient cancels the proposal for `key`, signing with any key that is still valid."""

    key: fields.SigningKey


class CompleteRecovery(codec.Wire, frozen=True):
    """`recovery.complete`: a guardian or institution replaces the patient's keys after the waiting period."""

    patient: fields.Patient
    key: fields.SigningKey


class Recovery(codec.Wire, frozen=True):
    """A recovery proposal. `approved_by` starts with the proposer, and `ready_ms` is None until enough approve."""

    key: fields.SigningKey
    encryption_key: fields.EncryptionKey
    proof: fields.Proof
    proposer: fields.Proxy
    proposed_ms: fields.Time
    approved_by: Annotated[
        list[codec.Bytes16], msgspec.Meta(max_length=representation.REPRESENTATIVES_MAX), fields.PROXY
    ]
    ready_ms: fields.Instant | None


class Recoveries(codec.Wire, frozen=True):
    """A patient's open proposals, oldest first, with at most one from each guardian."""

    proposals: Annotated[
        list[Recovery], msgspec.Meta(max_length=representation.REPRESENTATIVES_MAX), fields.LIST
    ]


class RecoveryChanged(codec.Wire, frozen=True):
    """The data of recovery events: the proposed key, the number of approvals, and when it can be completed."""

    key: fields.SigningKey
    approvals: fields.Count
    ready_ms: fields.Instant | None


APPROVED_ALREADY: Final = Refusal(
    "recovery.approved_already",
    "This guardian has already approved the recovery.",
    "Wait for the other guardians to approve, or for the waiting period to end.",
)
NOT_A_GUARDIAN: Final = Refusal(
    "recovery.not_a_guardian",
    "The sender is not authorised to perform this step of the patient's recovery.",
    "Ask one of the patient's guardians. From version 2, the hospital that enrolled the patient can also start one.",
)
NOT_READY: Final = Refusal(
    "recovery.not_ready",
    "The recovery does not have enough approvals yet, or its waiting period has not ended.",
    "Wait until the time that `consilium recovery list` shows.",
)
PENDING: Final = Refusal(
    "recovery.pending",
    "This guardian's earlier proposal has other approvals, so it stays until it is completed, is vetoed or "
    "expires.",
    "Complete it, wait until it expires, or ask another guardian to propose the new key.",
)
TOO_FEW_APPROVALS: Final = Refusal(
    "recovery.too_few_approvals",
    "The recovery does not have enough approvals. Former guardians' approvals do not count.",
    "Ask the current guardians or a second institution to approve it. From protocol version 7, an institution that "
    "is independent of the guardians must check the patient's identity and approve it.",
)
UNKNOWN: Final = Refusal(
    "recovery.unknown",
    "There is no recovery with this key: it was never proposed, was vetoed or replaced, or has expired.",
    "Check the key with `consilium recovery list`.",
)

PROPOSALS: Final = application_slot("recovery", "proposals", (ID_BYTES,), Recoveries, 4_096)
PROPOSED: Final = EventKind("recovery.proposed", RecoveryChanged)
APPROVED: Final = EventKind("recovery.approved", RecoveryChanged)
VETOED: Final = EventKind("recovery.vetoed", RecoveryChanged)
COMPLETED: Final = EventKind("recovery.completed", RecoveryChanged)


def approvals_needed(guardian_count: int) -> int:
    """Return the number of approvals that make a strict majority of the guardians."""
    return guardian_count // 2 + 1


def _guardians(patient: bytes, context: OperationContext) -> list[bytes]:
    """Return the patient's current guardians. Raises Refused `recovery.not_a_guardian` if the sender is not one."""
    representation.require_patient(context.state, patient)
    representation.speaks_as(context, patient)
    account = representation.account_of(context.state, patient)
    appointments = representation.current(account, representation.GUARDIAN, context.time_ms)
    guardians = [appointment.identity for appointment in appointments]
    if context.sender not in guardians:
        raise NOT_A_GUARDIAN(patient.hex())
    if has_strict_powers(context.state, context.time_ms):
        raise TOO_FEW_APPROVALS(
            "an institution must approve, so the network must activate version 2 of recovery"
        )
    return guardians


def open_proposals(state: StateReader, patient: bytes, time_ms: int) -> list[Recovery]:
    """Return a patient's proposals that have not expired, oldest first."""
    recoveries = PROPOSALS.get(state, patient)
    proposals = recoveries.proposals if recoveries else []
    return [
        proposal
        for proposal in proposals
        if time_ms < (proposal.ready_ms or proposal.proposed_ms) + LIFETIME_MS
    ]


def _propose(body: ProposeRecovery, context: OperationContext) -> None:
    guardians = _guardians(body.patient, context)
    check_new_key(body.patient, body.key, body.encryption_key, body.proof, context)
    proposals = _valid_proposals(body.patient, guardians, context)
    for proposal in proposals:
        if proposal.key == body.key:
            _approve(ApproveRecovery(body.patient, body.key), context)
            return
        if proposal.proposer == context.sender and proposal.approved_by != [context.sender]:
            raise PENDING(proposal.key.hex())
    new_proposal = Recovery(
        key=body.key,
        encryption_key=body.encryption_key,
        proof=body.proof,
        proposer=context.sender,
        proposed_ms=context.time_ms,
        approved_by=[context.sender],
        ready_ms=None,
    )
    other_proposals = [proposal for proposal in proposals if proposal.proposer != context.sender]
    _store_proposal(new_proposal, other_proposals, body.patient, guardians, PROPOSED, context)


def _approve(body: ApproveRecovery, context: OperationContext) -> None:
    guardians = _guardians(body.patient, context)
    proposals = _valid_proposals(body.patient, guardians, context)
    proposal = _find_proposal(proposals, body.patient, body.key)
    if context.sender in proposal.approved_by:
        raise APPROVED_ALREADY(body.patient.hex())
    approved_proposal = msgspec.structs.replace(proposal, approved_by=[*proposal.approved_by, context.sender])
    other_proposals = [other_proposal for other_proposal in proposals if other_proposal.key != body.key]
    _store_proposal(approved_proposal, other_proposals, body.patient, guardians, APPROVED, context)


def _valid_proposals(patient: bytes, guardians: list[bytes], context: OperationContext) -> list[Recovery]:
    """Return the open proposals of current guardians, counting only current guardians' approvals."""
    return [
        msgspec.structs.replace(
            proposal, approved_by=[approver for approver in proposal.approved_by if approver in guardians]
        )
        for proposal in open_proposals(context.state, patient, context.time_ms)
        if proposal.proposer in guardians
    ]


def _store_proposal(
    new_proposal: Recovery,
    other_proposals: list[Recovery],
    patient: bytes,
    guardians: list[bytes],
    event_kind: EventKind,
    context: OperationContext,
) -> None:
    """Store a proposal and emit its event. The waiting period starts once, when it first has enough approvals."""
    approvers = new_proposal.approved_by
    ready_ms = new_proposal.ready_ms
    if ready_ms is None and len(approvers) >= approvals_needed(len(guardians)):
        ready_ms = context.time_ms + settings.veto_period_ms(context.state)
    updated_proposal = msgspec.structs.replace(new_proposal, ready_ms=ready_ms)
    all_proposals = sorted([*other_proposals, updated_proposal], key=lambda proposal: proposal.proposed_ms)
    PROPOSALS.put(context.state, Recoveries(all_proposals), patient)
    event_kind.emit(
        context, [patient, *guardians[:7]], RecoveryChanged(updated_proposal.key, len(approvers), ready_ms)
    )


def _veto(body: VetoRecovery, context: OperationContext) -> None:
    proposals = open_proposals(context.state, context.sender, context.time_ms)
    vetoed_proposal = _find_proposal(proposals, context.sender, body.key)
    remaining_proposals = [proposal for proposal in proposals if proposal.key != body.key]
    PROPOSALS.put(context.state, Recoveries(remaining_proposals), context.sender)
    event_data = RecoveryChanged(
        vetoed_proposal.key, len(vetoed_proposal.approved_by), vetoed_proposal.ready_ms
    )
    VETOED.emit(context, [context.sender, *vetoed_proposal.approved_by[:7]], event_data)


def _complete(body: CompleteRecovery, context: OperationContext) -> None:
    guardians = _guardians(body.patient, context)
    proposal = _find_proposal(_valid_proposals(body.patient, guardians, context), body.patient, body.key)
    approvers = proposal.approved_by
    if len(approvers) < approvals_needed(len(guardians)):
        raise TOO_FEW_APPROVALS(f"{len(approvers)} of {len(guardians)} guardians have approved")
    if proposal.ready_ms is None or context.time_ms < proposal.ready_ms:
        raise NOT_READY(f"the waiting period ends at {proposal.ready_ms} ms")
    replace_keys(body.patient, proposal.key, proposal.encryption_key, proposal.proof, context)
    context.state.delete(PROPOSALS.key(body.patient))
    event_data = RecoveryChanged(proposal.key, len(approvers), proposal.ready_ms)
    COMPLETED.emit(context, [body.patient, *guardians[:7]], event_data)


def _find_proposal(proposals: list[Recovery], patient: bytes, key: bytes) -> Recovery:
    for proposal in proposals:
        if proposal.key == key:
            return proposal
    raise UNKNOWN(patient.hex())


CONTRACT: Final = Contract(
    name="recovery",
    operations=(
        OperationSpec("recovery.propose", ProposeRecovery, _propose),
        OperationSpec("recovery.approve", ApproveRecovery, _approve),
        OperationSpec(
            "recovery.veto", VetoRecovery, _veto, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("recovery.complete", CompleteRecovery, _complete),
    ),
    slots=(PROPOSALS,),
    events=(PROPOSED, APPROVED, VETOED, COMPLETED),
    refusals=(APPROVED_ALREADY, NOT_A_GUARDIAN, NOT_READY, PENDING, TOO_FEW_APPROVALS, UNKNOWN),
)
