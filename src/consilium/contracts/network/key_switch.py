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


def require_settled(institution: bytes, current: ValidatorSet, context: OperationContext) -> None:
    """Check that this block has not changed the newest decided set, and that no key was replaced recently.

    Raises Refused `governance.changing`.
    """
    last = LAST_REPLACEMENT.get(context.state)
    spacing_ms = OWN_SPACING_MS if last is not None and last.by == institution else SPACING_MS
    is_close = last is not None and context.time_ms < last.time_ms + spacing_ms
    if is_close or context.validators is None or current.validators != context.validators.validators:
        raise Refused("governance.changing")


def require_runs(institution: bytes, key: bytes, current: ValidatorSet) -> None:
    """Check that an institution runs a validator. Raises Refused `governance.not_validator`."""
    if Validator(key, institution) not in current.validators:
        raise Refused("governance.not_validator", key.hex())


def require_replaceable(old: bytes, new: bytes, context: OperationContext) -> None:
    """Check that `new` was never a validator and that `old` has no proved fault. Raises Refused `governance.*`."""
    if RETIRED.get(context.state, new) is not None:
        raise Refused("governance.already_validator", new.hex())
    if FAULTS.get(context.state, old) is not None:
        raise Refused("governance.key_at_fault", old.hex())


def switch(
    institution: bytes, old: bytes, new: bytes, current: ValidatorSet, context: OperationContext
) -> ValidatorChanged:
    """Replace a validator's key from two heights later. The caller must authorise and validate this."""
    state, height = context.state, context.height + TAKES_EFFECT_HEIGHTS
    others = [one for one in current.validators if one.key != old]
    changed = ValidatorSet([*others, Validator(new, institution)])
    VALIDATORS.put(state, DecidedSet(list(changed.validators)))
    RETIRED.put(state, Retired(institution, height), old)
    replaced = Replaced(_first_key(state, old), new)
    REPLACED.put(state, replaced, replaced.first)
    REPLACED.put(state, replaced, new)
    LAST_REPLACEMENT.put(state, LastReplacement(context.time_ms, institution))
    VALIDATOR_CHANGED.emit(context, [institution], ValidatorChanged(old, institution, False, height))
    joined = ValidatorChanged(new, institution, True, height)
    VALIDATOR_CHANGED.emit(context, [institution], joined)
    return joined


def _first_key(state: StateReader, key: bytes) -> bytes:
    """Return the first key of the validator that has `key`.

    A key readmitted by vote starts a new lineage, separate from its successor's.
    """
    known = REPLACED.get(state, key)
    origin = None if known is None else REPLACED.get(state, known.first)
    return key if known is None or origin is None or origin.newest != key else known.first
