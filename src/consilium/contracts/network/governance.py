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
from consilium.contracts.network import key_votes, operator_list, quotas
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
    ChangeSharing,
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
    ReplaceOfflineKey,
    ReplaceOperators,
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
from consilium.contracts.people import choices, identity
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
    """Return the newest decided validator set from state, or else `current_set`.

    It votes from the height after next.
    """
    decided_set = VALIDATORS.get(state)
    if decided_set is None or decided_set.validators == list(current.validators):
        return current
    return ValidatorSet(decided_set.validators)


def votes_needed(change: Votable, validators: ValidatorSet, state: StateReader, height: int) -> int:
    """Return the number of validator votes needed to accept a change."""
    if isinstance(change, RemoveValidator):
        faults = FAULTS.get(state, change.key)
        if faults is not None and height <= faults.latest_height + EVIDENCE_HEIGHTS_MAX:
            return validators.weak_quorum
    return validators.quorum


def require_free(validator_key: bytes, validator_set: ValidatorSet, context: OperationContext) -> None:
    """Check that a key is valid, unused and without proved faults, so that it can become a validator.

    Raises Refused `governance.*`.
    """
    if validator_key in validator_set or any(
        candidate.key == validator_key for candidate in _open_candidates(context)
    ):
        raise Refused("governance.already_validator", validator_key.hex())
    if not is_group_point(validator_key):
        raise Refused("governance.bad_key", validator_key.hex())
    if FAULTS.get(context.state, validator_key) is not None:
        raise Refused("governance.key_at_fault", validator_key.hex())


# --- handlers -------------------------------------------------------------------------------------------------------


def propose(proposal_id: bytes, change: Votable, context: OperationContext) -> VoteCounted:
    """Open a proposal with the sender's approval. Raises Refused `governance.*` or `identity.*`."""
    validator_set = _current_validators(context)
    _require_voter(validator_set, context)
    if PROPOSALS.get(context.state, proposal_id) is not None:
        raise Refused("governance.proposal_taken", proposal_id.hex())
    _check(_retargeted(change, context.state), validator_set, context)
    _track_open_proposal(proposal_id, context)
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


def _track_open_proposal(new_proposal_id: bytes, context: OperationContext) -> None:
    proposal_index = OPEN_PROPOSALS.get(context.state, context.sender)
    open_ids: list[bytes] = []
    for proposal_id in [] if proposal_index is None else proposal_index.proposals:
        stored_proposal = PROPOSALS.get(context.state, proposal_id)
        if (
            stored_proposal is not None
            and stored_proposal.outcome == "open"
            and context.time_ms < stored_proposal.expires_ms
        ):
            open_ids.append(proposal_id)
    if len(open_ids) >= PROPOSALS_OPEN_MAX:
        raise Refused(
            "governance.too_many_proposals", f"the institution already has {len(open_ids)} open proposals"
        )
    OPEN_PROPOSALS.put(context.state, OpenProposals([*open_ids, new_proposal_id]), context.sender)


def _vote(body: Vote, context: OperationContext) -> VoteCounted:
    _require_voter(_current_validators(context), context)
    proposal = PROPOSALS.get(context.state, body.proposal)
    if proposal is None:
        raise Refused("governance.proposal_unknown", body.proposal.hex())
    if proposal.outcome != "open" or context.time_ms >= proposal.expires_ms:
        raise Refused("governance.proposal_closed", proposal.outcome)
    approvals = [voter for voter in proposal.approvals if voter != context.sender]
    rejections = [voter for voter in proposal.rejections if voter != context.sender]
    (approvals if body.approve else rejections).append(context.sender)
    # Drop voters that no longer run a validator, because they have no weight and must not fill the lists.
    validator_set = _current_validators(context)
    updated_proposal = msgspec.structs.replace(
        proposal, approvals=_voters(approvals, validator_set), rejections=_voters(rejections, validator_set)
    )
    return _settle(updated_proposal, body.proposal, VOTED, context)


def _settle(
    proposal: Proposal, proposal_id: bytes, event_kind: EventKind, context: OperationContext
) -> VoteCounted:
    validator_set = _current_validators(context)
    change = _retargeted(proposal.change, context.state)
    required_votes = votes_needed(change, validator_set, context.state, context.height)
    approving_votes = _weight(proposal.approvals, validator_set)
    if approving_votes >= required_votes:
        proposal = msgspec.structs.replace(proposal, outcome="accepted")
        _check(change, validator_set, context)
        _enact(change, validator_set, context)
    elif _weight(proposal.rejections, validator_set) > validator_set.n - required_votes:
        proposal = msgspec.structs.replace(proposal, outcome="rejected")
    PROPOSALS.put(context.state, proposal, proposal_id)
    tally = VoteCounted(proposal_id, approving_votes, required_votes, proposal.outcome)
    subjects = (
        [context.sender] if proposal.proposer == context.sender else [context.sender, proposal.proposer]
    )
    event_kind.emit(context, subjects, tally)
    return tally


def _retargeted(change: Votable, state: StateReader) -> Votable:
    """Retarget a removal to the validator's newest key, so that replacing the key cannot evade the vote."""
    if isinstance(change, RemoveValidator):
        return RemoveValidator(newest_key(state, change.key))
    return change


def _check(change: Votable, validator_set: ValidatorSet, context: OperationContext) -> None:
    """Check that a change is valid in the current state. Raises Refused `governance.*` or `identity.*`."""
    state = context.state
    match change:
        case AddValidator(key, institution):
            require_free(key, validator_set, context)
            if identity.require(state, institution).kind != identity.INSTITUTION:
                raise Refused("identity.not_an_institution", institution.hex())
            _require_capacity(validator_set, context)
        case RemoveValidator(key):
            if key not in validator_set:
                if all(candidate.key != key for candidate in _open_candidates(context)):
                    raise Refused("governance.not_validator", key.hex())
            elif validator_set.n == 1:
                raise Refused("governance.last_validator", key.hex())
            else:
                _require_operable(_without_validator(validator_set, key), state)
        case SuspendInstitution(institution):
            identity.require_institution(state, institution, "active")
            _require_operable(validator_set, state, excluded_institution=institution)
        case ReinstateInstitution(institution):
            identity.require_institution(state, institution, "suspended")
        case AdmitInstitution():
            _check_admission(change, context)
        case AdmitMember(_, admission, validator):
            _check_admission(admission, context)
            if validator is not None:
                require_free(validator, validator_set, context)
                _require_capacity(validator_set, context)
        case ChangeRoles(institution, roles):
            check_roles(institution, roles, context)
        case GrantAllowance():
            identity.require_institution(state, change.institution, "active")
        case ChangeSettings(new_settings):
            settings.require_sound(new_settings)
        case ChangeSharing():
            check_providers(change, context)
        case ReplaceOperators(institution, new_operators):
            operator_list.check(institution, new_operators, context)
        case RenewKeys() | ReplaceValidator() | RestoreKeys() | ReplaceOfflineKey():
            key_votes.check(change, validator_set, context)
            if isinstance(change, ReplaceValidator):
                require_free(change.new, validator_set, context)


def check_providers(change: ChangeSharing, context: OperationContext) -> None:
    """Check that the providers are institutions, each listed once and in order. Raises Refused `sharing.*`."""
    if change.providers != sorted({*change.providers}):
        raise Refused("sharing.bad_providers", "the list is not sorted, or names a member twice")
    for provider in change.providers:
        member = identity.IDENTITIES.get(context.state, provider)
        if member is None or member.kind != identity.INSTITUTION:
            raise Refused("sharing.bad_providers", f"{provider.hex()} is not a member")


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
    identity.check_new_institution(_as_registration(change), context)


def _enact(change: Votable, validator_set: ValidatorSet, context: OperationContext) -> None:
    match change:
        case AddValidator(key, institution):
            _accept_candidate(key, institution, context)
        case RemoveValidator(key):
            if key in validator_set:
                _remove_validator(key, validator_set, context)
            else:
                _store_candidates(
                    [candidate for candidate in _open_candidates(context) if candidate.key != key], context
                )
        case SuspendInstitution(institution):
            identity.change_status(institution, "suspended", [institution], context)
        case ReinstateInstitution(institution):
            identity.change_status(institution, "active", [institution], context)
        case AdmitInstitution():
            identity.register_institution(_as_registration(change), context)
        case AdmitMember(_, admission, validator):
            identity.register_institution(_as_registration(admission), context)
            if validator is not None:
                _accept_candidate(validator, identity_of(admission.key), context)
        case ChangeRoles(institution, roles):
            change_roles(institution, roles, context)
        case ChangeSettings(new_settings):
            settings.change(new_settings, context)
        case ChangeReplication():
            REPLICATION.put(context.state, change)
            REPLICATION_CHANGED.emit(context, [context.sender], change)
        case ChangeResearch():
            RESEARCH.put(context.state, change)
            RESEARCH_CHANGED.emit(context, [context.sender], change)
        case ChangeSharing():
            choices.RULE.put(context.state, change)
            choices.RULE_CHANGED.emit(context, [context.sender], change)
        case GrantAllowance():
            quotas.grant(change.institution, change.bytes, context)
        case ChangeQuotas(new_quotas):
            quotas.change(new_quotas, context)
        case ReplaceOperators(institution, new_operators):
            operator_list.replace(institution, new_operators, context)
        case RenewKeys() | ReplaceValidator() | RestoreKeys() | ReplaceOfflineKey():
            key_votes.enact(change, validator_set, context)


def _accept_candidate(validator_key: bytes, institution: bytes, context: OperationContext) -> None:
    expires_ms = context.time_ms + CANDIDATE_LIFETIME_MS
    _store_candidates(
        [*_open_candidates(context), Candidate(validator_key, institution, expires_ms)], context
    )
    CANDIDATE_ACCEPTED.emit(context, [institution], CandidateAccepted(validator_key, expires_ms))


def _remove_validator(validator_key: bytes, validator_set: ValidatorSet, context: OperationContext) -> None:
    (institution,) = (
        validator.institution for validator in validator_set.validators if validator.key == validator_key
    )
    height = context.height + TAKES_EFFECT_HEIGHTS
    _store_validators(_without_validator(validator_set, validator_key), context)
    RETIRED.put(context.state, Retired(institution, height), validator_key)
    VALIDATOR_CHANGED.emit(
        context, [institution], ValidatorChanged(validator_key, institution, False, height)
    )


def _ready(body: Ready, context: OperationContext) -> ValidatorChanged:
    open_candidates = _open_candidates(context)
    ready_candidate = next((candidate for candidate in open_candidates if candidate.key == body.key), None)
    if ready_candidate is None or ready_candidate.institution != context.sender:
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
        institution=ready_candidate.institution,
        height=body.height,
        block_hash=body.block_hash,
    )
    if not verify(body.key, digest, body.signature):
        raise Refused("governance.bad_signature", body.key.hex())
    identity.require(context.state, ready_candidate.institution)
    validator_set = _current_validators(context)
    enlarged_set = ValidatorSet(
        [*validator_set.validators, Validator(ready_candidate.key, ready_candidate.institution)]
    )
    _require_operable(enlarged_set, context.state)
    _store_validators(enlarged_set, context)
    _store_candidates([candidate for candidate in open_candidates if candidate.key != body.key], context)
    context.state.delete(RETIRED.key(body.key))
    height = context.height + TAKES_EFFECT_HEIGHTS
    event = ValidatorChanged(ready_candidate.key, ready_candidate.institution, True, height)
    VALIDATOR_CHANGED.emit(context, [ready_candidate.institution], event)
    return event


def _report_evidence(body: ReportEvidence, context: OperationContext) -> None:
    evidence, state = body.evidence, context.state
    key = newest_key(state, evidence.validator)
    accused_validator = next(
        (validator for validator in _current_validators(context).validators if validator.key == key), None
    )
    if accused_validator is None:
        raise Refused("governance.not_validator", evidence.validator.hex())
    if not context.height - EVIDENCE_HEIGHTS_MAX <= evidence.height <= context.height:
        raise Refused(
            "governance.evidence_expired",
            f"the evidence is from height {evidence.height}; the current height is {context.height}",
        )
    fault_key_parts = (evidence.validator, evidence.height.to_bytes(8, "big"), bytes((evidence.kind,)))
    faults = FAULTS.get(state, evidence.validator)
    is_full = faults is not None and faults.count >= FAULTS_MAX
    if is_full or PROVED_FAULTS.get(state, *fault_key_parts) is not None:
        raise Refused("governance.evidence_known", evidence.validator.hex())
    verify_evidence(evidence, context.chain_id)
    PROVED_FAULTS.put(state, ProvedFault(evidence, context.sender, context.height), *fault_key_parts)
    for faulty_key in dict.fromkeys((evidence.validator, key)):
        _count_fault(faulty_key, evidence.height, context)
    event = FaultProved(evidence.validator, evidence.height, evidence.view, evidence.kind)
    subjects = dict.fromkeys((accused_validator.institution, context.sender))
    EVIDENCE.emit(context, list(subjects), event)


def _count_fault(validator_key: bytes, height: int, context: OperationContext) -> None:
    faults = FAULTS.get(context.state, validator_key)
    count, latest_height = (0, 0) if faults is None else (faults.count, faults.latest_height)
    FAULTS.put(context.state, Faults(min(count + 1, FAULTS_MAX), max(latest_height, height)), validator_key)


def _returned(body: Returned, context: OperationContext) -> None:
    if Validator(body.key, context.sender) not in _current_validators(context).validators:
        raise Refused("governance.not_validator", body.key.hex())
    last_return = RETURNS.get(context.state, body.key)
    if last_return is not None and context.height <= last_return.height + RETURN_HEIGHTS:
        raise Refused(
            "governance.returned_already",
            f"the lost vote log was already reported at height {last_return.height}",
        )
    RETURNS.put(context.state, LastReturn(context.height), body.key)
    RETURNED.emit(context, [context.sender], ValidatorReturned(body.key))


# --- internal ---------------------------------------------------------------------------------------------------------


def _current_validators(context: OperationContext) -> ValidatorSet:
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    return next_validators(context.state, context.validators)


def _require_voter(validator_set: ValidatorSet, context: OperationContext) -> None:
    if all(validator.institution != context.sender for validator in validator_set.validators):
        raise Refused("governance.no_validator", context.sender.hex())


def _voters(institutions: list[bytes], validator_set: ValidatorSet) -> list[bytes]:
    return [
        voter
        for voter in institutions
        if any(validator.institution == voter for validator in validator_set.validators)
    ]


def _weight(institutions: list[bytes], validator_set: ValidatorSet) -> int:
    return sum(1 for validator in validator_set.validators if validator.institution in institutions)


def _without_validator(validator_set: ValidatorSet, key: bytes) -> ValidatorSet:
    return ValidatorSet([validator for validator in validator_set.validators if validator.key != key])


def _require_operable(
    validators: ValidatorSet, state: StateReader, excluded_institution: bytes | None = None
) -> None:
    """Check that the active institutions, apart from `excluded_institution`, still run a quorum of validators."""
    active_count = sum(
        1
        for validator in validators.validators
        if validator.institution != excluded_institution
        and identity.standing(state, validator.institution) is None
    )
    if active_count < validators.quorum:
        raise Refused(
            "governance.would_lock",
            f"only {active_count} of {validators.n} validators would belong to active institutions",
        )


def _require_capacity(validator_set: ValidatorSet, context: OperationContext) -> None:
    candidate_count = len(_open_candidates(context))
    if candidate_count >= CANDIDATES_MAX or validator_set.n + candidate_count >= VALIDATORS_MAX:
        raise Refused(
            "governance.full",
            f"the network already has {validator_set.n} validators and {candidate_count} candidates",
        )


def _open_candidates(context: OperationContext) -> list[Candidate]:
    return [candidate for candidate in candidates(context.state) if context.time_ms < candidate.expires_ms]


def _store_candidates(open_candidates: list[Candidate], context: OperationContext) -> None:
    CANDIDATES.put(context.state, Candidates(open_candidates))


def _store_validators(validators: ValidatorSet, context: OperationContext) -> None:
    VALIDATORS.put(context.state, DecidedSet(list(validators.validators)))


def _as_registration(change: AdmitInstitution) -> identity.FoundInstitution:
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
