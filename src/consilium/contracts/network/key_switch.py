"""Exchange one validator's key for another in the validator set.

`replacement` does this if the old key signs, and `key_votes` after a vote if the old key is lost.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import Slot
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
from consilium.ledger.crypto import Digest, Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.validators import Validator, ValidatorSet

SPACING_MS: Final = 60 * 1000
OWN_SPACING_MS: Final = 10 * SPACING_MS
"""The minimum time between consecutive replacements by one institution, so that it cannot starve the others."""
_TAG: Final = Tag("consilium/key-replacement/1")


class LastReplacement(codec.Wire, frozen=True):
    """The time and institution of the most recent validator key replacement."""

    time_ms: fields.Time
    by: fields.Runs


LAST_REPLACEMENT: Final = Slot(keys.LAST_REPLACEMENT, (), LastReplacement, 32)


def replacement_digest(*, chain_id: bytes, institution: bytes, old: bytes, new: bytes) -> Digest:
    """Return the digest that the old and new validator keys both sign."""
    return _TAG.digest(codec.encode((chain_id, institution, old, new)))


def require_settled(institution: bytes, validator_set: ValidatorSet, context: OperationContext) -> None:
    """Check that the validator set has not changed in this block, and that no validator key was replaced recently.

    Raises Refused `governance.changing`.
    """
    last_replacement = LAST_REPLACEMENT.get(context.state)
    spacing_ms = (
        OWN_SPACING_MS if last_replacement is not None and last_replacement.by == institution else SPACING_MS
    )
    is_too_soon = last_replacement is not None and context.time_ms < last_replacement.time_ms + spacing_ms
    if is_too_soon or context.validators is None or validator_set.validators != context.validators.validators:
        raise Refused("governance.changing")


def require_runs(institution: bytes, key: bytes, validator_set: ValidatorSet) -> None:
    """Check that an institution runs a validator. Raises Refused `governance.not_validator`."""
    if Validator(key, institution) not in validator_set.validators:
        raise Refused("governance.not_validator", key.hex())


def require_replaceable(old_key: bytes, new_key: bytes, context: OperationContext) -> None:
    """Check that `new_key` was never a validator and that `old_key` has no proved fault. Raises Refused
    `governance.*`.
    """
    if RETIRED.get(context.state, new_key) is not None:
        raise Refused("governance.already_validator", new_key.hex())
    if FAULTS.get(context.state, old_key) is not None:
        raise Refused("governance.key_at_fault", old_key.hex())


def switch(
    institution: bytes, old_key: bytes, new_key: bytes, validator_set: ValidatorSet, context: OperationContext
) -> ValidatorChanged:
    """Replace a validator's key, with effect two heights later. The caller must authorise and validate the change."""
    state, height = context.state, context.height + TAKES_EFFECT_HEIGHTS
    other_validators = [validator for validator in validator_set.validators if validator.key != old_key]
    new_set = ValidatorSet([*other_validators, Validator(new_key, institution)])
    VALIDATORS.put(state, DecidedSet(list(new_set.validators)))
    RETIRED.put(state, Retired(institution, height), old_key)
    replacement = Replaced(_first_key(state, old_key), new_key)
    REPLACED.put(state, replacement, replacement.first)
    REPLACED.put(state, replacement, new_key)
    LAST_REPLACEMENT.put(state, LastReplacement(context.time_ms, institution))
    VALIDATOR_CHANGED.emit(context, [institution], ValidatorChanged(old_key, institution, False, height))
    join_event = ValidatorChanged(new_key, institution, True, height)
    VALIDATOR_CHANGED.emit(context, [institution], join_event)
    return join_event


def _first_key(state: StateReader, key: bytes) -> bytes:
    """Return the first key of the validator that has `key`.

    A key readmitted by vote starts a new lineage, separate from its successor's.
    """
    replacement = REPLACED.get(state, key)
    first_key_entry = None if replacement is None else REPLACED.get(state, replacement.first)
    return (
        key
        if replacement is None or first_key_entry is None or first_key_entry.newest != key
        else replacement.first
    )
