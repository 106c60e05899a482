"""The list of arms, as it follows from two seeds: pure, short, and to be written again by anybody in any language.

    secret  = SHA-256(seed 1 "|" seed 2)
    block b of a stratum: its slots j in the order of SHA-256(secret "|" stratum "|" b "|" j); the first ones get the
    first arm, the next ones the second, each as many as its share

Numbers are decimal text, and count from 0. Where a design has several lengths of blocks, a block has the one at
SHA-256(secret "|" stratum "|" b "|length") modulo their number. The list is committed to by an RFC 6962 root over its
places, stratum by stratum; a leaf is SHA-256(secret "|" stratum "|" place "|salt") "|" stratum "|" place "|" arm.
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
    """What both seeds make together (32 bytes), in the order in which the trial names who gave them."""
    return sha256(b"|".join(seeds)).digest()


def block(secret: bytes, stratum: str, number: int, length: int, shares: Sequence[int]) -> list[int]:
    """The arms of a block's slots, in their order."""
    order = sorted(range(length), key=lambda slot: _hash(secret, stratum, number, slot))
    whole = length // sum(shares)
    dealt = [arm for arm, share in enumerate(shares) for _ in range(share * whole)]
    arms = [0] * length
    for slot, arm in zip(order, dealt, strict=True):
        arms[slot] = arm
    return arms


def stratum_list(secret: bytes, stratum: str, design: Design) -> list[int]:
    """The arms of a stratum's places."""
    found: list[int] = []
    number = 0
    while len(found) < design.places:
        drawn = int.from_bytes(_hash(secret, stratum, number, "length"), "big") % len(design.blocks)
        found += block(secret, stratum, number, design.blocks[drawn], design.shares)
        number += 1
    return found[: design.places]


@dataclass(frozen=True, slots=True, repr=False)
class ArmList:
    """All places of a trial."""

    secret: bytes
    design: Design
    arms: tuple[tuple[int, ...], ...]
    """By stratum."""
    hashes: tuple[bytes, ...]
    """Of the leaves."""

    @property
    def root(self) -> bytes:
        """What the keeper commits to (32 bytes)."""
        return merkle_root_of_hashes(self.hashes)

    def proof(self, stratum: int, place: int) -> InclusionProof:
        """That an arm stands at a place."""
        return inclusion_proof_of_hashes(self.hashes, stratum * self.design.places + place)

    def salt(self, stratum: int, place: int) -> bytes:
        """What hides a place's arm until somebody is told (32 bytes)."""
        return _hash(self.secret, stratum, place, "salt")


def make(seeds: Sequence[bytes], design: Design) -> ArmList:
    """The list that follows from the seeds. Takes some 10 µs a place: with thousands, call it from a thread."""
    secret = secret_of(seeds)
    arms = tuple(tuple(stratum_list(secret, str(one), design)) for one in range(design.strata))
    hashes = tuple(
        leaf_hash(leaf(_hash(secret, stratum, place, "salt"), stratum, place, arm))
        for stratum, found in enumerate(arms)
        for place, arm in enumerate(found)
    )
    return ArmList(secret, design, arms, hashes)


def leaf(salt: bytes, stratum: int, place: int, arm: int) -> bytes:
    """An entry of the list."""
    return salt + f"|{stratum}|{place}|{arm}".encode()


def stands(
    root: bytes, design: Design, salt: bytes, stratum: int, place: int, arm: int, proof: InclusionProof
) -> bool:
    """Whether that arm stands at that place of the committed list."""
    index, size = stratum * design.places + place, design.strata * design.places
    if (proof.index, proof.size) != (index, size):
        return False
    return verify_inclusion(leaf_hash(leaf(salt, stratum, place, arm)), index, size, proof.path, root)


def _hash(secret: bytes, *parts: object) -> bytes:
    return sha256(secret + b"".join(f"|{one}".encode() for one in parts)).digest()
