"""Validator key replacement: an institution rotates its validator's key without a vote.

Both the old and the new key sign, so neither the institution's wallet nor a stolen node key is enough alone. The
set keeps its size and institutions. A replacement must be the first change to the set in its block, and
replacements are at least SPACING_MS apart, because a node is briefly silent while it switches keys.

Replacement does not clear faults. A key with a proved fault cannot be replaced; the institutions vote on that
validator. A fault proved later, or a vote to remove the validator, also applies to the successor key.

Available from protocol version 4. docs/internals/consensus.md, "A validator's key is replaced", explains why this
is safe.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import Contract, OperationSpec, Quota, Slot
from consilium.contracts.network import governance, withdrawal
from consilium.contracts.network.ballot import (
    FAULTS,
    REPLACED,
    RETIRED,
    TAKES_EFFECT_HEIGHTS,
    VALIDATOR_CHANGED,
    VALIDATORS,
    DecidedSet,
    Replaced,
    Retired,
    ValidatorChanged,
)
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag, verify
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.validators import Validator, ValidatorSet

SPACING_MS: Final = 60 * 1000
OWN_SPACING_MS: Final = 10 * SPACING_MS
"""The minimum time between consecutive replacements by one institution, so that it cannot starve the others."""
_TAG: Final = Tag("consilium/key-replacement/1")


class ReplaceKey(codec.Wire, frozen=True):
    """`governance.replace_key`: the institution that runs the validator `old` replaces its key.

    Both keys sign `replacement_digest`. `new` must never have been a validator, and votes two heights later.
    """

    old: fields.ValidatorKey
    new: fields.ValidatorKey
    old_signature: fields.Proof
    new_signature: fields.Proof


class LastReplacement(codec.Wire, frozen=True):
    """The time and institution of the most recent validator key replacement."""

    time_ms: fields.Time
    by: fields.Runs


LAST_REPLACEMENT: Final = Slot(keys.LAST_REPLACEMENT, (), LastReplacement, 32)


def replacement_digest(*, chain_id: bytes, institution: bytes, old: bytes, new: bytes) -> Digest:
    """Return the digest that the old and new validator keys both sign."""
    return _TAG.digest(codec.encode((chain_id, institution, old, new)))


def _replace(body: ReplaceKey, context: OperationContext) -> ValidatorChanged:
    state, current = context.state, _settled(context)
    if Validator(body.old, context.sender) not in current.validators:
        raise Refused("governance.not_validator", body.old.hex())
    governance.require_free(body.new, current, context)
    if RETIRED.get(state, body.new) is not None:
        raise Refused("governance.already_validator", body.new.hex())
    if FAULTS.get(state, body.old) is not None:
        raise Refused("governance.key_at_fault", body.old.hex())
    digest = replacement_digest(
        chain_id=context.chain_id, institution=context.sender, old=body.old, new=body.new
    )
    for key, signature in ((body.old, body.old_signature), (body.new, body.new_signature)):
        if not verify(key, digest, signature):
            raise Refused("governance.bad_signature", key.hex())
    height = context.height + TAKES_EFFECT_HEIGHTS
    others = [one for one in current.validators if one.key != body.old]
    changed = ValidatorSet([*others, Validator(body.new, context.sender)])
    VALIDATORS.put(state, DecidedSet(list(changed.validators)))
    RETIRED.put(state, Retired(context.sender, height), body.old)
    replaced = Replaced(_first_key(state, body.old), body.new)
    REPLACED.put(state, replaced, replaced.first)
    REPLACED.put(state, replaced, body.new)
    LAST_REPLACEMENT.put(state, LastReplacement(context.time_ms, context.sender))
    VALIDATOR_CHANGED.emit(
        context, [context.sender], ValidatorChanged(body.old, context.sender, False, height)
    )
    joined = ValidatorChanged(body.new, context.sender, True, height)
    VALIDATOR_CHANGED.emit(context, [context.sender], joined)
    return joined


def _first_key(state: StateReader, key: bytes) -> bytes:
    """Return the first key of the validator that has `key`.

    A key readmitted by vote starts a new lineage, separate from its successor's.
    """
    known = REPLACED.get(state, key)
    origin = None if known is None else REPLACED.get(state, known.first)
    return key if known is None or origin is None or origin.newest != key else known.first


def _settled(context: OperationContext) -> ValidatorSet:
    """Return the validator set if this block has not changed it and no key was replaced recently.

    Raises Refused `governance.changing`.
    """
    if context.validators is None:
        raise ValueError("the operation context has no validator set")
    current = governance.next_validators(context.state, context.validators)
    last = LAST_REPLACEMENT.get(context.state)
    spacing_ms = OWN_SPACING_MS if last is not None and last.by == context.sender else SPACING_MS
    is_close = last is not None and context.time_ms < last.time_ms + spacing_ms
    if is_close or current.validators != context.validators.validators:
        raise Refused("governance.changing")
    return current


CONTRACT: Final[Contract] = replace(
    withdrawal.CONTRACT,
    operations=(
        *withdrawal.CONTRACT.operations,
        OperationSpec(
            "governance.replace_key", ReplaceKey, _replace, ValidatorChanged, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(*withdrawal.CONTRACT.slots, REPLACED, LAST_REPLACEMENT),
)
"""The governance contract with proposal withdrawal and validator key replacement."""
