"""The wire types of governance: the changes that institutions vote on, and their state entries and events.

The logic is in governance.py. The types are separate because nodes and clients use them without executing the
contract.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal, TypeAlias

import msgspec

from consilium.consensus.evidence import Evidence
from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.decided_set import VALIDATORS as VALIDATORS, DecidedSet as DecidedSet
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    KEY_BYTES,
    EventKind,
    Slot,
)
from consilium.contracts.kernel.settings import Settings
from consilium.contracts.network.quotas import AllowanceBytes, Quotas
from consilium.contracts.people import identity
from consilium.contracts.people.choices import ChangeSharing as ChangeSharing
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.execution import ANCESTORS_MAX
from consilium.ledger.state import StateReader
from consilium.ledger.validators import VALIDATORS_MAX

PROPOSALS_OPEN_MAX: Final = 2
"""The maximum number of open proposals per institution. With VALIDATORS_MAX, this bounds the total."""
PROPOSAL_LIFETIME_MS: Final = 14 * 24 * 60 * 60 * 1000
CANDIDATES_MAX: Final = 8
CANDIDATE_LIFETIME_MS: Final = 30 * 24 * 60 * 60 * 1000
READY_HEIGHTS: Final = ANCESTORS_MAX
"""The maximum age, in blocks, of the block that a candidate signs in `governance.ready`."""
EVIDENCE_HEIGHTS_MAX: Final = 1_000_000
"""Evidence older than this many blocks is rejected and no longer lowers the threshold for removal."""
FAULTS_MAX: Final = 16
"""The maximum number of faults stored per validator. More would add no information."""
MEMBER_NAME_CHARS_MAX: Final = 64
PERSON_BUDGET_MAX: Final = 100_000_000
FACTOR_MAX: Final = 16
"""The highest replication factor, which is the most custodians that a compartment can have."""
OPERATORS_MAX: Final = 8
RETURN_HEIGHTS: Final = 2
TAKES_EFFECT_HEIGHTS: Final = 2

_READY_TAG: Final = Tag("consilium/ready/1")
_ADMISSION_TAG: Final = Tag("consilium/admission/1")


# --- bodies, results and event data ---------------------------------------------------------------------------------


class AddValidator(codec.Wire, frozen=True, tag=1):
    """A change that adds a validator for a known institution.

    The key is a candidate for CANDIDATE_LIFETIME_MS, and becomes a validator two heights after its
    `governance.ready`.
    """

    key: fields.ValidatorKey
    institution: fields.Runs


class RemoveValidator(codec.Wire, frozen=True, tag=2):
    """A change that removes a validator, even the current primary, two heights after the last approval.

    A candidate is removed immediately.
    """

    key: fields.ValidatorKey


class SuspendInstitution(codec.Wire, frozen=True, tag=3):
    """A change that suspends an institution and its staff. Its validators keep voting until they are removed."""

    institution: fields.Who


class ReinstateInstitution(codec.Wire, frozen=True, tag=4):
    """A change that reinstates a suspended institution."""

    institution: fields.Who


class AdmitInstitution(codec.Wire, frozen=True, tag=5):
    """A change that admits a new institution. `proof` is its key's signature over `admission_digest`."""

    key: fields.SigningKey
    encryption_key: fields.EncryptionKey
    author_point: fields.EncryptionKey
    roles: Annotated[identity.Roles, fields.ROLES]
    proof: fields.Proof


class ChangeRoles(codec.Wire, frozen=True, tag=6):
    """A change that sets an institution's roles.

    Its credentials and mandates are valid only while it has the matching role.
    """

    institution: fields.Who
    roles: Annotated[identity.Roles, fields.ROLES]


class ChangeSettings(codec.Wire, frozen=True, tag=7):
    """A change that replaces all network settings."""

    settings: Annotated[Settings, fields.RULE]


class ChangeQuotas(codec.Wire, frozen=True, tag=8):
    """A change that sets the state growth quotas of members and patients, from the next block on."""

    quotas: Annotated[Quotas, fields.RULE]


class ChangeReplication(codec.Wire, frozen=True, tag=30):
    """A change that sets the replication factor: the number of institutions that hold each record."""

    factor: Annotated[int, msgspec.Meta(ge=1, le=FACTOR_MAX), fields.RULE]


class ChangeResearch(codec.Wire, frozen=True, tag=40):
    """A change that sets the rules for research.

    `opt_out` allows the use of data unless the patient objects. `person_budget` is the most that noisy answers may
    spend for one person, in micro-rho of zero-concentrated differential privacy.
    """

    opt_out: Annotated[bool, fields.RULE]
    person_budget: Annotated[int, msgspec.Meta(ge=1, le=PERSON_BUDGET_MAX), fields.RULE]


class GrantAllowance(codec.Wire, frozen=True, tag=41):
    """A change that lets an institution add `bytes` of state beyond its quota, to load its existing records.

    The allowance lasts 90 days and replaces an earlier one, so an allowance of 0 withdraws it.
    """

    institution: fields.Who
    bytes: Annotated[AllowanceBytes, fields.RULE]


class AdmitMember(codec.Wire, frozen=True, tag=9):
    """A change that admits an institution and, if `validator` is set, makes its node a candidate.

    `name` identifies it to voters.
    """

    name: Annotated[
        str,
        msgspec.Meta(min_length=1, max_length=MEMBER_NAME_CHARS_MAX),
        fields.Why("the proposer's name for the institution, so that voters know whom they are admitting"),
    ]
    institution: Annotated[AdmitInstitution, fields.BALLOT]
    validator: fields.ValidatorKey | None


class RenewKeys(codec.Wire, frozen=True, tag=20):
    """A change that lets `renewer` start new epochs for compartments whose complete secret `institution` once held.

    After a theft, the institution is its own renewer. After a departure, the renewer also takes over the patients
    whose wallets it receives. The authorisation lasts RENEWAL_LIFETIME_MS.
    """

    institution: fields.Who
    renewer: fields.Who


class ReplaceValidator(codec.Wire, frozen=True, tag=21):
    """A change that replaces a validator's lost key. `proof` is the new key's signature over `replacement_digest`."""

    institution: fields.Runs
    old: fields.ValidatorKey
    new: fields.ValidatorKey
    proof: fields.Proof


class RestoreKeys(codec.Wire, frozen=True, tag=22):
    """A change that replaces all keys of an institution that can no longer sign, because a thief has revoked its key.

    `proof` is the new key's signature over `restoration_digest`. The change also removes an offline key.
    """

    institution: fields.Who
    key: fields.SigningKey
    encryption_key: fields.EncryptionKey
    author_point: fields.EncryptionKey
    proof: fields.Proof


class ReplaceOfflineKey(codec.Wire, frozen=True, tag=23):
    """A change that replaces an institution's lost or stolen offline key. Its online keys stay valid.

    `proof` is the new key's signature over `offline_key_digest`.
    """

    institution: fields.Who
    offline_key: fields.SigningKey
    proof: fields.Proof


class OperatorKey(codec.Wire, frozen=True):
    """An operator's key. `proof` is its signature over `acceptance_digest`, which a current operator may omit."""

    key: fields.SigningKey
    proof: fields.Proof | None


OperatorKeys = Annotated[list[OperatorKey], msgspec.Meta(max_length=OPERATORS_MAX), fields.PARTS]


class ReplaceOperators(codec.Wire, frozen=True, tag=50):
    """A change that sets an institution's operators without their approval. An empty list ends its two-person rule."""

    institution: fields.Who
    operators: OperatorKeys


KeyChange: TypeAlias = RenewKeys | ReplaceValidator | RestoreKeys
Change: TypeAlias = (
    AddValidator
    | RemoveValidator
    | SuspendInstitution
    | ReinstateInstitution
    | AdmitInstitution
    | ChangeRoles
    | ChangeSettings
    | ChangeQuotas
)
Votable: TypeAlias = (
    Change
    | AdmitMember
    | KeyChange
    | ChangeReplication
    | ChangeResearch
    | GrantAllowance
    | ReplaceOfflineKey
    | ReplaceOperators
    | ChangeSharing
)
"""Any change that can be voted on. `governance.propose` proposes a `Change`; the others have their own operations."""


class Propose(codec.Wire, frozen=True):
    """`governance.propose`: an institution that runs a validator proposes, and thereby approves, a change."""

    proposal: fields.Id
    change: Annotated[Change, fields.BALLOT]


class Vote(codec.Wire, frozen=True):
    """`governance.vote`: an institution that runs a validator approves or rejects a proposal.

    Its last vote counts, and repeating a vote triggers a recount, because new evidence may lower the threshold. The
    proposal is rejected once it can no longer pass.
    """

    proposal: fields.Id
    approve: Annotated[bool, fields.BALLOT]


class Ready(codec.Wire, frozen=True):
    """`governance.ready`: a candidate's institution reports that its node has caught up.

    `signature` is the candidate's, over `ready_digest` for a block at most READY_HEIGHTS heights old. A candidate
    node sends this automatically if it has its institution's wallet.
    """

    key: fields.ValidatorKey
    height: fields.Height
    block_hash: Annotated[
        codec.Bytes32, fields.Impersonal("the candidate's latest block, which is already public")
    ]
    signature: fields.Proof


class ReportEvidence(codec.Wire, frozen=True):
    """`governance.report_evidence`: any identity reports two conflicting signatures of a current validator.

    Evidence is accepted once per height and vote kind, up to FAULTS_MAX times per validator, and if at most
    EVIDENCE_HEIGHTS_MAX heights old. The key need not have been a validator at that height, because an honest key
    never signs such a pair. There is no automatic penalty; institutions decide by vote. Nodes with their
    institution's wallet report equivocation automatically.
    """

    evidence: Annotated[Evidence, fields.FAULT]


class Returned(codec.Wire, frozen=True):
    """`governance.returned`: an institution reports that its validator lost its vote log.

    Such a validator abstains from voting for a few heights. The block with this transaction and the next block, which
    certifies it, move the chain past those heights.
    """

    key: fields.ValidatorKey


Outcome = Literal["accepted", "open", "rejected", "withdrawn"]


class VoteCounted(codec.Wire, frozen=True):
    """A proposal's tally, counted in validators. It is the result and event data of a proposal or vote."""

    proposal: fields.Id
    approving: Annotated[codec.Uint, fields.BALLOT]
    needed: Annotated[codec.Uint, fields.BALLOT]
    outcome: Annotated[Outcome, fields.BALLOT]


class ValidatorChanged(codec.Wire, frozen=True):
    """Event data: a key joins or leaves the validator set from `height` on."""

    key: fields.ValidatorKey
    institution: fields.Runs
    joined: Annotated[bool, fields.Why("whether the key joins or leaves the validator set")]
    height: fields.Height


class CandidateAccepted(codec.Wire, frozen=True):
    """Event data: a key may become a validator once it reports that it is ready."""

    key: fields.ValidatorKey
    expires_ms: fields.Instant


class FaultProved(codec.Wire, frozen=True):
    """Event data: a validator's equivocation was proved at this height and view.

    `fault_kind` is a `consensus.evidence.VoteKind`.
    """

    key: fields.ValidatorKey
    height: fields.Height
    view: Annotated[codec.Uint, fields.FAULT]
    fault_kind: Annotated[int, msgspec.Meta(ge=0, le=2), fields.FAULT]


class ValidatorReturned(codec.Wire, frozen=True):
    """Event data: a validator lost its vote log."""

    key: fields.ValidatorKey


# --- state ----------------------------------------------------------------------------------------------------------


Institutions = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=VALIDATORS_MAX)]


class Proposal(codec.Wire, frozen=True):
    """A governance proposal in state, with its votes in arrival order. An open proposal lapses at `expires_ms`."""

    change: Annotated[Votable, fields.BALLOT]
    proposer: Annotated[codec.Bytes16, fields.BALLOT]
    expires_ms: fields.Instant
    approvals: Annotated[Institutions, fields.BALLOT]
    rejections: Annotated[Institutions, fields.BALLOT]
    outcome: Annotated[Outcome, fields.BALLOT]


class OpenProposals(codec.Wire, frozen=True):
    """An institution's proposals that were open when it last proposed."""

    proposals: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=PROPOSALS_OPEN_MAX), fields.ID]


class Candidate(codec.Wire, frozen=True):
    """A validator key that was accepted by vote and has not yet reported that it is ready."""

    key: fields.ValidatorKey
    institution: fields.Runs
    expires_ms: fields.Instant


class Candidates(codec.Wire, frozen=True):
    """All candidates, oldest first."""

    candidates: Annotated[list[Candidate], msgspec.Meta(max_length=CANDIDATES_MAX), fields.VALIDATOR]


class ProvedFault(codec.Wire, frozen=True):
    """Evidence of equivocation, with the institution that reported it and the height of the report."""

    evidence: Annotated[Evidence, fields.FAULT]
    reporter: Annotated[codec.Bytes16, fields.BALLOT]
    reported_height: fields.Height


class Faults(codec.Wire, frozen=True):
    """The number of proved faults of a validator key, and the height of the latest one."""

    count: Annotated[
        int,
        msgspec.Meta(ge=1, le=FAULTS_MAX),
        fields.Why("one proved fault lowers the votes needed for removal; more than a few add nothing"),
    ]
    latest_height: fields.Height


class Retired(codec.Wire, frozen=True):
    """A former validator key, with the height from which it no longer votes."""

    institution: fields.Runs
    height: fields.Height


class Replaced(codec.Wire, frozen=True):
    """Links one of a validator's successive keys to that validator's `first` key.

    `newest` is up to date only in the entry of the first key.
    """

    first: fields.ValidatorKey
    newest: fields.ValidatorKey


class LastReturn(codec.Wire, frozen=True):
    """The height at which a validator last reported a lost vote log."""

    height: fields.Height


class Renewal(codec.Wire, frozen=True):
    """The state entry of an accepted vote to renew exposed compartment keys (`RenewKeys`). It covers the epochs that
    began by `voted_ms`.
    """

    renewer: fields.Who
    voted_ms: fields.Time
    expires_ms: fields.Instant


PROPOSALS: Final = Slot(keys.PROPOSAL, (ID_BYTES,), Proposal, 4_096)
OPEN_PROPOSALS: Final = Slot(keys.OPEN_PROPOSALS, (ID_BYTES,), OpenProposals, 64)
CANDIDATES: Final = Slot(keys.CANDIDATES, (), Candidates, 1_024)
PROVED_FAULTS: Final = Slot(keys.PROVED_FAULT, (KEY_BYTES, 8, 1), ProvedFault, 512)
FAULTS: Final = Slot(keys.FAULTS, (KEY_BYTES,), Faults, 32)
RETIRED: Final = Slot(keys.RETIRED, (KEY_BYTES,), Retired, 64)
REPLACED: Final = Slot(keys.REPLACED, (KEY_BYTES,), Replaced, 96)
REPLICATION: Final = Slot(keys.REPLICATION, (), ChangeReplication, 16)
RENEWALS: Final = Slot(keys.RENEWAL, (ID_BYTES,), Renewal, 64)
RESEARCH: Final = Slot(keys.RESEARCH, (), ChangeResearch, 16)
RETURNS: Final = Slot(keys.RETURN, (KEY_BYTES,), LastReturn, 16)

PROPOSED: Final = EventKind("governance.proposed", VoteCounted)
RENEWAL_AUTHORISED: Final = EventKind("keys.renewal_authorised", RenewKeys)
VOTED: Final = EventKind("governance.voted", VoteCounted)
CANDIDATE_ACCEPTED: Final = EventKind("governance.candidate", CandidateAccepted)
VALIDATOR_CHANGED: Final = EventKind("governance.validator", ValidatorChanged)
REPLICATION_CHANGED: Final = EventKind("replication.changed", ChangeReplication)
RESEARCH_CHANGED: Final = EventKind("research.changed", ChangeResearch)
EVIDENCE: Final = EventKind("governance.evidence", FaultProved)
RETURNED: Final = EventKind("governance.returned", ValidatorReturned)


# --- what is signed off the chain -----------------------------------------------------------------------------------


def ready_digest(
    *, chain_id: bytes, key: bytes, institution: bytes, height: int, block_hash: bytes
) -> Digest:
    """Return the digest that a candidate signs to state that it has this block and serves this institution."""
    return _READY_TAG.digest(codec.encode((chain_id, key, institution, height, block_hash)))


def admission_digest(
    *, chain_id: bytes, key: bytes, encryption_key: bytes, author_point: bytes, roles: list[identity.Role]
) -> Digest:
    """Return the digest that a new institution's key signs to request admission."""
    return _ADMISSION_TAG.digest(codec.encode((chain_id, key, encryption_key, author_point, roles)))


# --- queries ----------------------------------------------------------------------------------------------------------


def candidates(state: StateReader) -> list[Candidate]:
    """Return the validator candidates, including lapsed ones, oldest first."""
    stored_candidates = CANDIDATES.get(state)
    return [] if stored_candidates is None else stored_candidates.candidates


def newest_key(state: StateReader, key: bytes) -> bytes:
    """Return the current key of the validator that once had `key`.

    This is `key` itself if it was never replaced or was readmitted.
    """
    if RETIRED.get(state, key) is None or any(candidate.key == key for candidate in candidates(state)):
        return key
    replacement = REPLACED.get(state, key)
    first_key_entry = None if replacement is None else REPLACED.get(state, replacement.first)
    return key if first_key_entry is None else first_key_entry.newest
