"""Governance: the institutions that run validators vote on the validator set and on membership.

An institution's weight is the number of current validators that it runs. A change is accepted when the approvals
reach a quorum. Removing a validator with on-chain evidence of equivocation needs only a weak quorum for
EVIDENCE_HEIGHTS_MAX heights, because that includes one honest institution and the evidence is verifiable.

A change is validated when proposed and again when accepted; if it has become invalid, the deciding vote fails with
the reason. A new key must be unused, have no proved fault, and be a point of the prime-order group, so that only
its owner can sign for it. There are at most VALIDATORS_MAX validators and candidates in total, at most
CANDIDATES_MAX candidates, and at least one validator. Active institutions must retain a quorum of validators, or no
suspension could ever be lifted. An institution has at most PROPOSALS_OPEN_MAX open proposals, each of which lapses
after PROPOSAL_LIFETIME_MS. Votes remain in state.

A validator set decided at height h votes from height h + 2 (header h + 1 names it). A removal is decided by its
last approval. A new validator joins only after it signs a recent block (*ready*), because an unsynced validator
would immediately use up one tolerated fault. "Current" means the newest decided set, so changes within one block
build on each other.

docs/internals/consensus.md, "Changes of the validator set", explains why this is safe.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import msgspec

from consilium.consensus.evidence import verify_evidence
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.operation import (
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
)
from consilium.contracts.network import key_votes, quotas
from consilium.contracts.network.ballot import (
    CANDIDATE_ACCEPTED,
    CANDIDATE_LIFETIME_MS,
    CANDIDATES,
    CANDIDATES_MAX,
    EVIDENCE,
    EVIDENCE_HEIGHTS_MAX,
    FAULTS,
    FAULTS_MAX,
    OPEN_PROPOSALS,
    PROPOSAL_LIFETIME_MS,
    PROPOSALS,
    PROPOSALS_OPEN_MAX,
    PROPOSED,
    PROVED_FAULTS,
    READY_HEIGHTS,
    REPLICATION,
    REPLICATION_CHANGED,
    RESEARCH,
    RESEARCH_CHANGED,
    RETIRED,
    RETURN_HEIGHTS,
    RETURNED,
    RETURNS,
    TAKES_EFFECT_HEIGHTS,
    VALIDATOR_CHANGED,
    VALIDATORS,
    VOTED,
    AddValidator,
    AdmitInstitution,
    AdmitMember,
    Candidate,
    CandidateAccepted,
    Candidates,
    ChangeQuotas,
    ChangeReplication,
    ChangeResearch,
    ChangeRoles,
    ChangeSettings,
    DecidedSet,
    FaultProved,
    Faults,
    GrantAllowance,
    LastReturn,
    OpenProposals,
    Proposal,
    Propose,
    ProvedFault,
    Ready,
    ReinstateInstitution,
    RemoveValidator,
    RenewKeys,
    ReplaceValidator,
    ReportEvidence,
    RestoreKeys,
    Retired,
    Returned,
    SuspendInstitution,
    ValidatorChanged,
    ValidatorReturned,
    Votable,
    Vote,
    VoteCounted,
    admission_digest,
    candidates,
    newest_key,
    ready_digest,
)
from consilium.contracts.network.roles import (
    ROLES_CHANGED,
    change_roles,
    check_roles,
)
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.crypto import is_group_point, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import identity_of
from consilium.ledger.validators import VALIDATORS_MAX, Validator, ValidatorSet
from consilium.ledger.weight import Weight

# --- queries ----------------------------------------------------------------------------------------------------------


def next_validators(state: StateReader, current: ValidatorSet) -> ValidatorSet:
    """Return the newest decided validator set from state, or else `current`. It votes from the height after next."""
    decided = VALIDATORS.get(state)
    if decided is None or decided.validators == list(current.validators):
        return current
    return ValidatorSet(decided.validators)


def needed(change: Votable, validators: ValidatorSet, state: StateReader, height: int) -> int:
    """Return the number of validator votes needed to accept a change."""
    if isinstance(change, RemoveValidator):
        faults = FAULTS.get(state, change.key)
        if faults is not None and height <= faults.latest_height + EVIDENCE_HEIGHTS_MAX:
            return validators.weak_quorum
    return validators.quorum


def require_free(key: bytes, current: ValidatorSet, context: OperationContext) -> None:
    """Check that a key is valid, unused and without proved faults, so that it can become a validator.

    Raises Refused `governance.*`.
    """
    if key in current or any(one.key == key for one in _open_candidates(context)):
        raise Refused("governance.already_validator", key.hex())
    if not is_group_point(key):
        raise Refused("governance.bad_key", key.hex())
    if FAULTS.get(context.state, key) is not None:
        raise Refused("governance.key_at_fault", key.hex())


# --- handlers -------------------------------------------------------------------------------------------------------


def propose(proposal_id: bytes, change: Votable, context: OperationContext) -> VoteCounted:
    """Open a proposal with the sender's approval. Raises Refused `governance.*` or `identity.*`."""
    current = _current(context)
    _require_voter(current, context)
    if PROPOSALS.get(context.state, proposal_id) is not None:
        raise Refused("governance.proposal_taken", proposal_id.hex())
    _check(_retargeted(change, context.state), current, context)
    _count_open(proposal_id, context)
    expires_ms = context.time_ms + PROPOSAL_LIFETIME_MS
    proposal = Proposal(change, context.sender, expires_ms, [context.sender], [], "open")
    return _settle(proposal, proposal_id, PROPOSED, context)


def proposal_operation(
    name: str, body: type[codec.Wire], handler: Callable[[Any, OperationContext], VoteCounted]
) -> OperationSpec:
    """Declare an operation that opens a proposal, with the rank, weight and quota that all proposals have."""
    weight = Weight(fixed=1_000, each=10)
    return OperationSpec(
        name, body, handler, VoteCounted, rank=Rank.TAKES_RIGHTS, weight=weight, quota=Quota.NEVER_REFUSED
    )


def _propose(body: Propose, context: OperationContext) -> VoteCounted:
    return propose(body.proposal, body.change, context)


def _count_open(proposal: bytes, context: OperationContext) -> None:
    earlier = OPEN_PROPOSALS.get(context.state, context.sender)
    still_open: list[bytes] = []
    for one in [] if earlier is None else earlier.proposals:
        known = PROPOSALS.get(context.state, one)
        if known is not None and known.outcome == "open" and context.time_ms < known.expires_ms:
            still_open.append(one)
    if len(still_open) >= PROPOSALS_OPEN_MAX:
        raise Refused(
            "governance.too_many_proposals", f"the institution already has {len(still_open)} open proposals"
        )
    OPEN_PROPOSALS.put(context.state, OpenProposals([*still_open, proposal]), context.sender)


def _vote(body: Vote, context: OperationContext) -> VoteCounted:
    _require_voter(_current(context), context)
    known = PROPOSALS.get(context.state, body.proposal)
    if known is None:
        raise Refused("governance.proposal_unknown", body.proposal.hex())
    if known.outcome != "open" or context.time_ms >= known.expires_ms:
        raise Refused("governance.proposal_closed", known.outcome)
    approvals = [voter for voter in known.approvals if voter != context.sender]
    rejections = [voter for voter in known.rejections if voter != context.sender]
    (approvals if body.approve else rejections).append(context.sender)
    # Drop voters that no longer run a validator, because they have no weight and must not fill the lists.
    current = _current(context)
    counted = msgspec.structs.replace(
        known, approvals=_voters(approvals, current), rejections=_voters(rejections, current)
    )
    return _settle(counted, body.proposal, VOTED, context)


def _settle(
    proposal: Proposal, proposal_id: bytes, kind: EventKind, context: OperationContext
) -> VoteCounted:
    current = _current(context)
    change = _retargeted(proposal.change, context.state)
    quota = needed(change, current, context.state, context.height)
    approving = _weight(proposal.approvals, current)
    if approving >= quota:
        proposal = msgspec.structs.replace(proposal, outcome="accepted")
        _check(change, current, context)
        _enact(change, current, context)
    elif _weight(proposal.rejections, current) > current.n - quota:
        proposal = msgspec.structs.replace(proposal, outcome="rejected")
    PROPOSALS.put(context.state, proposal, proposal_id)
    counted = VoteCounted(proposal_id, approving, quota, proposal.outcome)
    subjects = (
        [context.sender] if proposal.proposer == context.sender else [context.sender, proposal.proposer]
    )
    kind.emit(context, subjects, counted)
    return counted


def _retargeted(change: Votable, state: StateReader) -> Votable:
    """Retarget a removal to the validator's newest key, so that replacing the key cannot evade the vote."""
    if isinstance(change, RemoveValidator):
        return RemoveValidator(newest_key(state, change.key))
    return change


def _check(change: Votable, current: ValidatorSet, context: OperationContext) -> None:
    """Check that a change is valid in the current state. Raises Refused `governance.*` or `identity.*`."""
    state = context.state
    match change:
        case AddValidator(key, institution):
            require_free(key, current, context)
            if identity.require(state, institution).kind != identity.INSTITUTION:
                raise Refused("identity.not_an_institution", institution.hex())
            _require_room(current, context)
        case RemoveValidator(key):
            if key not in current:
                if all(one.key != key for one in _open_candidates(context)):
                    raise Refused("governance.not_validator", key.hex())
            elif current.n == 1:
                raise Refused("governance.last_validator", key.hex())
            else:
                _require_operable(_without(current, key), state)
        case SuspendInstitution(institution):
            identity.require_institution(state, institution, "active")
            _require_operable(current, state, without=institution)
        case ReinstateInstitution(institution):
            identity.require_institution(state, institution, "suspended")
        case AdmitInstitution():
            _check_admission(change, context)
        case AdmitMember(_, admitted, validator):
            _check_admission(admitted, context)
            if validator is not None:
                require_free(validator, current, context)
                _require_room(current, context)
        case ChangeRoles(institution, roles):
            check_roles(institution, roles, context)
        case GrantAllowance():
            identity.require_institution(state, change.institution, "active")
        case ChangeSettings(settled):
            settings.require_sound(settled)
        case RenewKeys() | ReplaceValidator() | RestoreKeys():
            key_votes.check(change, current, context)
            if isinstance(change, ReplaceValidator):
                require_free(change.new, current, context)


def _check_admission(change: AdmitInstitution, context: OperationContext) -> None:
    digest = admission_digest(
        chain_id=context.chain_id,
        key=change.key,
        encryption_key=change.encryption_key,
        author_point=change.author_point,
        roles=change.roles,
    )
    if not is_group_point(change.key) or not verify(change.key, digest, change.proof):
        raise Refused("identity.bad_proof", change.key.hex())
    identity.check_new_institution(_founding(change), context)


def _enact(change: Votable, current: ValidatorSet, context: OperationContext) -> None:
    match change:
        case AddValidator(key, institution):
            _accept(key, institution, context)
        case RemoveValidator(key):
            if key in current:
                _remove(key, current, context)
            else:
                _keep_candidates([one for one in _open_candidates(context) if one.key != key], context)
        case SuspendInstitution(institution):
            identity.change_status(institution, "suspended", [institution], context)
        case ReinstateInstitution(institution):
            identity.change_status(institution, "active", [institution], context)
        case AdmitInstitution():
            identity.register_institution(_founding(change), context)
        case AdmitMember(_, admitted, validator):
            identity.register_institution(_founding(admitted), context)
            if validator is not None:
                _accept(validator, identity_of(admitted.key), context)
        case ChangeRoles(institution, roles):
            change_roles(institution, roles, context)
        case ChangeSettings(settled):
            settings.change(settled, context)
        case ChangeReplication():
            REPLICATION.put(context.state, change)
            REPLICATION_CHANGED.emit(context, [context.sender], change)
        case ChangeResearch():
            RESEARCH.put(context.state, change)
            RESEARCH_CHANGED.emit(context, [context.sender], change)
        case GrantAllowance():
            quotas.grant(change.institution, change.bytes, context)
        case ChangeQuotas(allowed):
            quotas.change(allowed, context)
        case RenewKeys() | ReplaceValidator() | RestoreKeys():
            key_votes.enact(change, current, context)


def _accept(key: bytes, institution: bytes, context: OperationContext) -> None:
    expires_ms = context.time_ms + CANDIDATE_LIFETIME_MS
    _keep_candidates([*_open_candidates(context), Candidate(key, institution, expires_ms)], context)
    CANDIDATE_ACCEPTED.emit(context, [institution], CandidateAccepted(key, expires_ms))


def _remove(key: bytes, current: ValidatorSet, context: OperationContext) -> None:
    (institution,) = (one.institution for one in current.validators if one.key == key)
    height = context.height + TAKES_EFFECT_HEIGHTS
    _keep_set(_without(current, key), context)
    RETIRED.put(context.state, Retired(institution, height), key)
    VALIDATOR_CHANGED.emit(context, [institution], ValidatorChanged(key, institution, False, height))


def _ready(body: Ready, context: OperationContext) -> ValidatorChanged:
    waiting = _open_candidates(context)
    found = next((one for one in waiting if one.key == body.key), None)
    if found is None or found.institution != context.sender:
        raise Refused("governance.not_candidate", body.key.hex())
    if not context.height - READY_HEIGHTS <= body.height < context.height:
        raise Refused(
            "governance.not_recent",
            f"the signed block has height {body.height}; the current height is {context.height}",
        )
    if context.ancestor(body.height) != body.block_hash:
        raise Refused(
            "governance.other_block", f"the signed block is not this chain's block at height {body.height}"
        )
    digest = ready_digest(
        chain_id=context.chain_id,
        key=body.key,
        institution=found.institution,
        height=body.height,
        block_hash=body.block_hash,
    )
    if not verify(body.key, digest, body.signature):
        raise Refused("governance.bad_signature", body.key.hex())
    identity.require(context.state, found.institution)
    current = _current(context)
    joined = ValidatorSet([*current.validators, Validator(found.key, found.institution)])
    _require_operable(joined, context.state)
    _keep_set(joined, context)
    _keep_candidates([one for one in waiting if one.key != body.key], context)
    context.state.delete(RETIRED.key(body.key))
    height = context.height + TAKES_EFFECT_HEIGHTS
    changed = ValidatorChanged(found.key, found.institution, True, height)
    VALIDATOR_CHANGED.emit(context, [found.institution], changed)
    return changed


def _report_evidence(body: ReportEvidence, context: OperationContext) -> None:
    evidence, state = body.evidence, context.state
    key = newest_key(state, evidence.validator)
    accused = next((one for one in _current(context).validators if one.key == key), None)
    if accused is None:
        raise Refused("governance.not_validator", evidence.validator.hex())
    if not context.height - EVIDENCE_HEIGHTS_MAX <= evidence.height <= context.height:
        raise Refused(
            "governance.evidence_expired",
            f"the evidence is from height {evidence.height}; the current height is {context.height}",
        )
    place = (evidence.validator, evidence.height.to_bytes(8, "big"), bytes((evidence.kind,)))
    known = FAULTS.get(state, evidence.validator)
    is_full = known is not None and known.count >= FAULTS_MAX
    if is_full or PROVED_FAULTS.get(state, *place) is not None:
        raise Refused("governance.evidence_known", evidence.validator.hex())
    verify_evidence(evidence, context.chain_id)
    PROVED_FAULTS.put(state, ProvedFault(evidence, context.sender, context.height), *place)
    for at_fault in dict.fromkeys((evidence.validator, key)):
        _count_fault(at_fault, evidence.height, context)
    proved = FaultProved(evidence.validator, evidence.height, evidence.view, evidence.kind)
    subjects = dict.fromkeys((accused.institution, context.sender))
    EVIDENCE.emit(context, list(subjects), proved)


def _count_fault(key: bytes, height: int, context: OperationContext) -> None:
    known = FAULTS.get(context.state, key)
    count, latest = (0, 0) if known is None else (known.count, known.latest_height)
    FAULTS.put(context.state, Faults(min(count + 1, FAULTS_MAX), max(latest, height)), key)


def _returned(body: Returned, context: OperationContext) -> None:
    if Validator(body.key, context.sender) not in _current(context).validators:
        raise Refused("governance.not_validator", body.key.hex())
    last = RETURNS.get(context.state, body.key)
    if last is not None and context.height <= last.height + RETURN_HEIGHTS:
        raise Refused(
            "governance.returned_already", f"the lost vote log was already reported at height {last.height}"
        )
    RETURNS.put(context.state, LastReturn(context.height), body.key)
    RETURNED.emit(context, [context.sender], ValidatorReturned(body.key))


# --- internal ---------------------------------------------------------------------------------------------------------


def _current(context: OperationContext) -> ValidatorSet:
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    return next_validators(context.state, context.validators)


def _require_voter(current: ValidatorSet, context: OperationContext) -> None:
    if all(one.institution != context.sender for one in current.validators):
        raise Refused("governance.no_validator", context.sender.hex())


def _voters(institutions: list[bytes], current: ValidatorSet) -> list[bytes]:
    return [voter for voter in institutions if any(one.institution == voter for one in current.validators)]


def _weight(institutions: list[bytes], current: ValidatorSet) -> int:
    return sum(1 for one in current.validators if one.institution in institutions)


def _without(current: ValidatorSet, key: bytes) -> ValidatorSet:
    return ValidatorSet([one for one in current.validators if one.key != key])


def _require_operable(validators: ValidatorSet, state: StateReader, without: bytes | None = None) -> None:
    """Check that the active institutions, excluding `without`, still run a quorum of validators."""
    standing = sum(
        1
        for one in validators.validators
        if one.institution != without and identity.standing(state, one.institution) is None
    )
    if standing < validators.quorum:
        raise Refused(
            "governance.would_lock",
            f"only {standing} of {validators.n} validators would belong to active institutions",
        )


def _require_room(current: ValidatorSet, context: OperationContext) -> None:
    waiting = len(_open_candidates(context))
    if waiting >= CANDIDATES_MAX or current.n + waiting >= VALIDATORS_MAX:
        raise Refused(
            "governance.full", f"the network already has {current.n} validators and {waiting} candidates"
        )


def _open_candidates(context: OperationContext) -> list[Candidate]:
    return [one for one in candidates(context.state) if context.time_ms < one.expires_ms]


def _keep_candidates(waiting: list[Candidate], context: OperationContext) -> None:
    CANDIDATES.put(context.state, Candidates(waiting))


def _keep_set(validators: ValidatorSet, context: OperationContext) -> None:
    VALIDATORS.put(context.state, DecidedSet(list(validators.validators)))


def _founding(change: AdmitInstitution) -> identity.FoundInstitution:
    return identity.FoundInstitution(change.key, change.encryption_key, change.author_point, change.roles)


CONTRACT: Final = Contract(
    name="governance",
    operations=(
        OperationSpec(
            "governance.propose",
            Propose,
            _propose,
            VoteCounted,
            rank=Rank.TAKES_RIGHTS,
            weight=Weight(fixed=1_000, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
        OperationSpec(
            "governance.vote",
            Vote,
            _vote,
            VoteCounted,
            rank=Rank.TAKES_RIGHTS,
            weight=Weight(fixed=1_000, each=10),
            quota=Quota.NEVER_REFUSED,
        ),
        OperationSpec("governance.ready", Ready, _ready, ValidatorChanged, quota=Quota.NEVER_REFUSED),
        OperationSpec(
            "governance.report_evidence", ReportEvidence, _report_evidence, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("governance.returned", Returned, _returned, quota=Quota.NEVER_REFUSED),
    ),
    slots=(
        VALIDATORS,
        PROPOSALS,
        OPEN_PROPOSALS,
        CANDIDATES,
        PROVED_FAULTS,
        FAULTS,
        RETIRED,
        RETURNS,
    ),
    events=(PROPOSED, VOTED, CANDIDATE_ACCEPTED, VALIDATOR_CHANGED, EVIDENCE, RETURNED, ROLES_CHANGED),
)
