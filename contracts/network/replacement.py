"""Replacing a validator's key: its institution does so by itself, and the validator stays who it is.

The key that goes and the one that comes both sign, so whoever has only the institution's wallet, or only a copy of the
node's key, replaces nothing. The set keeps its size and its institutions. A block that replaces a key changes nothing
else of the set before, and no two keys are replaced within SPACING_MS, because a node that goes over to its key is
silent for a moment.

A new key washes nothing off. One with a proved fault is not replaced: the institutions decide about such a validator by
vote. A fault that is proved later counts for the key that took its place too, and so does a vote to remove the
validator.

From version 4 of the shared rules on. docs/internals/consensus.md, "A validator's key is replaced", argues why
this is safe.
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
"""Between two keys of one institution, with none of another's in between: whoever replaces without end leaves room."""
_TAG: Final = Tag("consilium/key-replacement/1")


class ReplaceKey(codec.Wire, frozen=True):
    """`governance.replace_key`: by the institution that runs the validator `old`. Both keys sign `replacement_digest`.
    `new` votes two heights later, and was never a validator's."""

    old: fields.ValidatorKey
    new: fields.ValidatorKey
    old_signature: fields.Proof
    new_signature: fields.Proof


class LastReplacement(codec.Wire, frozen=True):
    """When a validator's key was replaced last, and which institution's."""

    time_ms: fields.Time
    by: fields.Runs


LAST_REPLACEMENT: Final = Slot(keys.LAST_REPLACEMENT, (), LastReplacement, 32)


def replacement_digest(*, chain_id: bytes, institution: bytes, old: bytes, new: bytes) -> Digest:
    """What both keys sign (32 bytes)."""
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
    """The first key of the validator that has this one. A key that was let in again by vote begins anew: another may
    have come in its place meanwhile, and goes its own way."""
    known = REPLACED.get(state, key)
    origin = None if known is None else REPLACED.get(state, known.first)
    return key if known is None or origin is None or origin.newest != key else known.first


def _settled(context: OperationContext) -> ValidatorSet:
    """The validators, where this block has not changed them yet, and no key was replaced just before. Raises Refused
    `governance.changing`."""
    if context.validators is None:
        raise ValueError("the context knows no validators")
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
"""Governance with proposals that can be withdrawn, and validators' keys that can be replaced."""
