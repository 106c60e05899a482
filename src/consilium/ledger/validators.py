"""The validator set, its quorum thresholds, and primary selection.

Of n validators, f = ⌊(n−1)/3⌋ may be faulty. A quorum is ⌈(n+f+1)/2⌉, so any two quorums share an honest validator
for every n ≥ 1 (2f+1 would not if n ≠ 3f+1), and the n−f honest validators always form one.

The parent's header determines the primary. It serves for PRIMARY_HEIGHTS heights, so that a dead validator rarely
causes a timeout, and then rotates, so that none can censor for long. A validator that lost its turn in a view
change is skipped once in the rotation. `Header.lost` records this as a bitmask.

Source: Castro & Liskov 1999, §4 (quorums); docs/internals/consensus.md, "Primary".
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from consilium.ledger import codec
from consilium.ledger.crypto import Digest, Tag

VALIDATORS_MAX: Final = 60
"""The maximum number of validators. The bitmask `Header.lost` has one bit for each, and must fit in 63 bits."""
PRIMARY_HEIGHTS: Final = 64

_SET_TAG: Final = Tag("consilium/validators/1")


class Validator(codec.Wire, frozen=True):
    """A validator. `key` signs its votes and identifies its node to peers, and `institution` is its operator's id."""

    key: codec.Bytes32
    institution: codec.Bytes16


class _ValidatorList(codec.Wire, frozen=True):
    validators: Annotated[list[Validator], msgspec.Meta(min_length=1, max_length=VALIDATORS_MAX)]


class ValidatorSet:
    """An immutable set of validators, sorted by key. Equal sets have equal hashes."""

    __slots__ = ("_index", "f", "hash", "keys", "n", "quorum", "validators", "weak_quorum")

    def __init__(self, validators: Sequence[Validator]) -> None:
        sorted_validators = tuple(sorted(validators, key=lambda validator: validator.key))
        if not 1 <= len(sorted_validators) <= VALIDATORS_MAX:
            raise ValueError(
                f"a network must have 1 to {VALIDATORS_MAX} validators, not {len(sorted_validators)}"
            )
        self.validators: tuple[Validator, ...] = sorted_validators
        self.keys: tuple[bytes, ...] = tuple(validator.key for validator in sorted_validators)
        self._index: dict[bytes, int] = {key: index for index, key in enumerate(self.keys)}
        if len(self._index) != len(sorted_validators):
            raise ValueError("two validators have the same key")
        self.n: int = len(sorted_validators)
        self.f: int = (self.n - 1) // 3
        self.quorum: int = (self.n + self.f + 2) // 2  # ⌈(n+f+1)/2⌉ in whole numbers
        self.weak_quorum: int = self.f + 1
        """The smallest number of validators that must include an honest one."""
        self.hash: Digest = _SET_TAG.digest(codec.encode(_ValidatorList(list(sorted_validators))))

    def index(self, key: bytes) -> int | None:
        """Return the validator's index in key order, or None."""
        return self._index.get(key)

    def __contains__(self, key: object) -> bool:
        return key in self._index

    def __len__(self) -> int:
        return self.n

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ValidatorSet) and other.hash == self.hash

    def __hash__(self) -> int:
        return int.from_bytes(self.hash[:8], "big")

    def __repr__(self) -> str:
        return f"ValidatorSet(n={self.n}, f={self.f}, quorum={self.quorum})"


def first_primary(validators: ValidatorSet, height: int, parent_primary: bytes, parent_lost: int) -> int:
    """Return the index of the primary of view 0 at `height`, given the parent header's `primary` and `lost`.

    The bits of `parent_lost` follow this set's order. Pass 0 if the set has changed since the parent.
    """
    parent_index = validators.index(parent_primary)
    if parent_index is None:
        # The parent's primary was removed, so the next key in order takes over.
        return sum(1 for key in validators.keys if key < parent_primary) % validators.n
    if height % PRIMARY_HEIGHTS:
        return parent_index
    for step in range(1, validators.n + 1):
        candidate_index = (parent_index + step) % validators.n
        if not parent_lost >> candidate_index & 1:
            return candidate_index
    return (parent_index + 1) % validators.n


def primary(
    validators: ValidatorSet, height: int, view: int, parent_primary: bytes, parent_lost: int
) -> bytes:
    """Return the key of the primary at this height and view. Each view moves on by one validator."""
    first_index = first_primary(validators, height, parent_primary, parent_lost)
    return validators.keys[(first_index + view) % validators.n]


def lost_after(
    validators: ValidatorSet, height: int, parent_primary: bytes, parent_lost: int, proposer: bytes
) -> int:
    """Return the bitmask of validators that missed their turn as primary (`Header.lost`), for the block that `proposer`
    first proposed at `height`.

    The function sets the bits of the validators that were due before the proposer, and clears the bits of those that
    the rotation has skipped.
    """
    lost_mask = parent_lost
    first_index = first_primary(validators, height, parent_primary, parent_lost)
    parent_index = validators.index(parent_primary)
    if parent_index is not None and height % PRIMARY_HEIGHTS == 0:
        skipped_index = (parent_index + 1) % validators.n
        while skipped_index != first_index:
            lost_mask &= ~(1 << skipped_index)
            skipped_index = (skipped_index + 1) % validators.n
    due_index = first_index
    proposer_index = validators.index(proposer)
    if proposer_index is None:
        raise ValueError("the proposer is not a validator of this height")
    while due_index != proposer_index:
        lost_mask |= 1 << due_index
        due_index = (due_index + 1) % validators.n
    return lost_mask & ~(1 << proposer_index)
