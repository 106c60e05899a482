"""Recovery certificates: a quorum's approvals of one plan, and the operators' confirmations that follow.

A validator approves at most one plan for each generation, and stops voting in earlier generations first. Two quorums
share an honest validator, so a generation has at most one certified plan. `node.recovery` exchanges the
signatures. See docs/internals/consensus.md, "Recovery".
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.consensus.generations import RecoveryPlan
from consilium.ledger import codec, crypto
from consilium.ledger.crypto import Digest, SigningKey, Tag, Verify
from consilium.ledger.errors import PeerFault
from consilium.ledger.validators import VALIDATORS_MAX, Validator, ValidatorSet

CONFIRMATIONS_MAX: Final = 2 * VALIDATORS_MAX
"""The maximum number of confirmations of one recovery. Both the validators at the time of the recovery and the current
validators can confirm it.
"""
RECOVERY_BYTES_MAX: Final = 256 + VALIDATORS_MAX * (64 + 112) + CONFIRMATIONS_MAX * 128
NOTICE_BYTES_MAX: Final = 384

_APPROVAL_TAG: Final = Tag("consilium/recovery-approval/1")
_CONFIRMATION_TAG: Final = Tag("consilium/recovery-confirmation/1")


class Approval(codec.Wire, frozen=True):
    """A validator's signature on a plan to recover the network after it has lost its quorum.

    If `witness` is set, the validator also states that its vote log is intact and has no commit vote above the plan's
    base block.
    """

    validator: codec.Bytes32
    witness: bool
    signature: codec.Bytes64


class Confirmation(codec.Wire, frozen=True):
    """An institution's signed statement that it has resubmitted the revocations and erasures that a recovery lost."""

    validator: Validator
    signature: codec.Bytes64


class Recovery(codec.Wire, frozen=True):
    """A recovery certificate: a plan to resume the chain after a lost quorum, with its approvals and confirmations.

    `validators` is the validator set that the plan names.
    """

    plan: RecoveryPlan
    validators: Annotated[list[Validator], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]
    approvals: Annotated[list[Approval], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]
    confirmations: Annotated[list[Confirmation], msgspec.Meta(max_length=CONFIRMATIONS_MAX)]

    @property
    def may_have_lost_blocks(self) -> bool:
        """Whether the recovery may have discarded a decided block above the plan's base block.

        That is possible if the validators that did not vouch for their vote logs (as witnesses) are enough to form a
        quorum.
        """
        validators = ValidatorSet(self.validators)
        return validators.n - sum(approval.witness for approval in self.approvals) >= validators.quorum

    @property
    def confirmed_by(self) -> list[bytes]:
        """The institutions that have confirmed that they resubmitted the revocations and erasures that this recovery
        lost.
        """
        return [confirmation.validator.institution for confirmation in self.confirmations]

    def is_approved_by(self, validators: ValidatorSet) -> bool:
        """Return whether the approvals include a quorum of this set."""
        return sum(approval.validator in validators for approval in self.approvals) >= validators.quorum

    def holds_releases(self, institution: bytes | None, current: ValidatorSet) -> bool:
        """Return whether this institution's custodian must withhold all records after the recovery.

        The hold ends once a quorum has confirmed, including the institution itself if it was a validator.
        """
        if not self.may_have_lost_blocks:
            return False
        confirmed_institutions = self.confirmed_by
        if institution not in confirmed_institutions and any(
            validator.institution == institution for validator in self.validators
        ):
            return True
        return all(
            sum(validator.institution in confirmed_institutions for validator in validators.validators)
            < validators.quorum
            for validators in (ValidatorSet(self.validators), current)
        )


class SignedPlan(codec.Wire, frozen=True):
    """A plan with one validator's approval."""

    plan: RecoveryPlan
    approval: Approval


class Notice(codec.Wire, frozen=True):
    """The recovery status that a node periodically sends to its peers.

    `remembers` is false for a validator that lost its vote log. `pending` is the recovery plan for which the sender
    awaits a quorum. `digest` covers the sender's recovery certificates, and a peer with a different digest responds
    with its own certificates.
    """

    remembers: bool
    pending: SignedPlan | None
    digest: codec.Bytes32


def approve(key: SigningKey, plan: RecoveryPlan, *, witness: bool) -> Approval:
    """Sign a validator's approval of a recovery plan."""
    return Approval(key.public, witness, key.sign(_approval_digest(plan, witness)))


def confirm(key: SigningKey, institution: bytes, plan: RecoveryPlan) -> Confirmation:
    """Sign an institution's confirmation of a recovery."""
    return Confirmation(Validator(key.public, institution), key.sign(_CONFIRMATION_TAG.digest(plan.hash)))


def verify_approval(plan: RecoveryPlan, approval: Approval, verify: Verify = crypto.verify) -> None:
    """Check an approval's signature. Raises PeerFault."""
    if not verify(approval.validator, _approval_digest(plan, approval.witness), approval.signature):
        raise PeerFault("the approval of a recovery has an invalid signature")


def verify_recovery(recovery: Recovery, chain_id: bytes, verify: Verify = crypto.verify) -> None:
    """Check a certificate against its own validator set. The caller must decide whether it trusts that set.

    Raises:
        PeerFault: The certificate is malformed, lacks a quorum or has an invalid signature.
    """
    plan = recovery.plan
    if plan.chain_id != chain_id or plan.generation <= plan.base_generation:
        raise PeerFault("the recovery belongs to another chain, or does not start a later generation")
    try:
        validators = ValidatorSet(recovery.validators)
    except ValueError as error:
        raise PeerFault(f"the recovery has an invalid validator set: {error}") from None
    if validators.hash != plan.validators_hash:
        raise PeerFault("the recovery's validator set does not match its plan")
    signers = [approval.validator for approval in recovery.approvals]
    if len({*signers}) != len(signers) or not all(key in validators for key in signers):
        raise PeerFault("the recovery has a repeated approval, or one from outside its validator set")
    if not recovery.is_approved_by(validators):
        raise PeerFault(f"the recovery has {len(signers)} approvals, but needs {validators.quorum}")
    for approval in recovery.approvals:
        verify_approval(plan, approval, verify)
    for confirmation in recovery.confirmations:
        if not verify(
            confirmation.validator.key, _CONFIRMATION_TAG.digest(plan.hash), confirmation.signature
        ):
            raise PeerFault("the confirmation of a recovery has an invalid signature")


def merge(
    stored_recovery: Recovery | None, new_recovery: Recovery, current_validators: ValidatorSet
) -> Recovery:
    """Add the signatures of a verified certificate to those that are known for the same plan.

    Each validator has one approval, and each institution one confirmation. A confirmation needs a key of the
    plan's set or of the current set, because institutions often replace their keys after an incident.
    """
    approvals = {
        approval.validator: approval
        for approval in (*new_recovery.approvals, *(stored_recovery.approvals if stored_recovery else ()))
    }
    confirmations = {
        confirmation.validator.institution: confirmation
        for confirmation in (stored_recovery.confirmations if stored_recovery else ())
    }
    for confirmation in new_recovery.confirmations:
        stored_confirmation = confirmations.get(confirmation.validator.institution)
        is_authorised = (
            confirmation.validator in new_recovery.validators
            or confirmation.validator in current_validators.validators
        )
        if is_authorised and (
            stored_confirmation is None or stored_confirmation.validator not in new_recovery.validators
        ):
            confirmations[confirmation.validator.institution] = confirmation
    return Recovery(
        new_recovery.plan,
        new_recovery.validators,
        [approvals[key] for key in sorted(approvals)],
        [confirmations[institution] for institution in sorted(confirmations)][:CONFIRMATIONS_MAX],
    )


def _approval_digest(plan: RecoveryPlan, witness: bool) -> Digest:
    return _APPROVAL_TAG.digest(plan.hash, b"\x01" if witness else b"\x00")
