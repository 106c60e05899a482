"""Derive the allocation list from two seeds, with an algorithm that is easy to reimplement in any language.

    secret = SHA-256(seed 1 "|" seed 2)

In block b of a stratum, the slots j are sorted by SHA-256(secret "|" stratum "|" b "|" j). The first slots get the
first arm, the next the second, and so on, in proportion to their shares. Numbers are decimal text and count from 0.
If the design has several block sizes, a block uses the one at index SHA-256(secret "|" stratum "|" b "|length")
modulo their number.

The commitment is an RFC 6962 root over all positions, stratum by stratum. A leaf is:

    SHA-256(secret "|" stratum "|" place "|salt") "|" stratum "|" place "|" arm
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256

from consilium.applications.trials.contract.trial import Design
from consilium.ledger.api import (
    InclusionProof,
    inclusion_proof_of_hashes,
    leaf_hash,
    merkle_root_of_hashes,
    verify_inclusion,
)


def secret_of(seeds: Sequence[bytes]) -> bytes:
    """Combine the seeds, in the order of the trial's seed providers, into a 32-byte secret."""
    return sha256(b"|".join(seeds)).digest()


def block(
    secret: bytes, stratum: str, block_number: int, block_size: int, shares: Sequence[int]
) -> list[int]:
    """Return the arm of each slot in one permuted block."""
    order = sorted(range(block_size), key=lambda slot: _hash(secret, stratum, block_number, slot))
    repetitions = block_size // sum(shares)
    ordered_arms = [arm for arm, share in enumerate(shares) for _ in range(share * repetitions)]
    arms = [0] * block_size
    for slot, arm in zip(order, ordered_arms, strict=True):
        arms[slot] = arm
    return arms


def stratum_list(secret: bytes, stratum: str, design: Design) -> list[int]:
    """Return the arm of each position in one stratum."""
    arms: list[int] = []
    block_number = 0
    while len(arms) < design.places:
        size_index = int.from_bytes(_hash(secret, stratum, block_number, "length"), "big") % len(
            design.blocks
        )
        arms += block(secret, stratum, block_number, design.blocks[size_index], design.shares)
        block_number += 1
    return arms[: design.places]


@dataclass(frozen=True, slots=True, repr=False)
class ArmList:
    """A trial's complete allocation list."""

    secret: bytes
    design: Design
    arms: tuple[tuple[int, ...], ...]
    """The arms of each stratum."""
    hashes: tuple[bytes, ...]
    """The Merkle leaf hashes."""

    @property
    def root(self) -> bytes:
        """The 32-byte Merkle root that the unblinded statistician commits to."""
        return merkle_root_of_hashes(self.hashes)

    def proof(self, stratum: int, position: int) -> InclusionProof:
        """Return the Merkle inclusion proof for a position."""
        return inclusion_proof_of_hashes(self.hashes, stratum * self.design.places + position)

    def salt(self, stratum: int, position: int) -> bytes:
        """Return the 32-byte salt that conceals a position's arm until it is disclosed."""
        return _hash(self.secret, stratum, position, "salt")


def make(seeds: Sequence[bytes], design: Design) -> ArmList:
    """Derive the allocation list. It takes about 10 µs per position, so call it in a thread for large lists."""
    secret = secret_of(seeds)
    arms = tuple(tuple(stratum_list(secret, str(stratum), design)) for stratum in range(design.strata))
    hashes = tuple(
        leaf_hash(leaf(_hash(secret, stratum, position, "salt"), stratum, position, arm))
        for stratum, stratum_arms in enumerate(arms)
        for position, arm in enumerate(stratum_arms)
    )
    return ArmList(secret, design, arms, hashes)


def leaf(salt: bytes, stratum: int, position: int, arm: int) -> bytes:
    """Encode one position of the list as a Merkle leaf."""
    return salt + f"|{stratum}|{position}|{arm}".encode()


def verify_allocation(
    root: bytes, design: Design, salt: bytes, stratum: int, position: int, arm: int, proof: InclusionProof
) -> bool:
    """Verify that the committed list has this arm at this position."""
    index, size = stratum * design.places + position, design.strata * design.places
    if (proof.index, proof.size) != (index, size):
        return False
    return verify_inclusion(leaf_hash(leaf(salt, stratum, position, arm)), index, size, proof.path, root)


def _hash(secret: bytes, *parts: object) -> bytes:
    return sha256(secret + b"".join(f"|{part}".encode() for part in parts)).digest()
