"""Tags of official numbers: the same number gives the same tag, and nobody can make one alone.

An oblivious pseudorandom function, k of n. Whoever asks hashes the number to a point `P` of the group and blinds it
with a scalar of its own, `B = r · P`; each member of the tag key answers with a *part* `s_i · B` and the proof that it
used its share. k parts combine to `c · B`, and without r to `c · P`, of which the tag is a hash. The members see a
random point, whoever asks sees one tag, and without k members there is nothing to compare a guess with.

A tag is made for a *use*, so that those of two uses cannot be compared. The members do not learn which use it is.

Sources: RFC 9497 (2HashDH, with verifiable answers); Jarecki, Kiayias, Krawczyk and Xu, "TOPPSS", ACNS 2017 (k of n).
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from consilium.client.crypto import group, sharing
from consilium.client.crypto.release import Partial
from consilium.client.crypto.sharing import Share
from consilium.client.crypto.tag_keys import TagKey
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

_POINT: Final = Tag("consilium/number-point/1")
_PART: Final = Tag("consilium/tag-part/1")
_TAG: Final = Tag("consilium/number-tag/1")


@dataclass(frozen=True, slots=True)
class Blinded:
    """A question about one number. `point` is what the members are shown; the rest stays here."""

    point: bytes
    number: bytes = field(repr=False)
    factor: bytes = field(repr=False)


def blind(number: bytes) -> Blinded:
    """A question that shows nothing of the number, another one each time."""
    factor = group.random_scalar()
    return Blinded(group.multiply(factor, group.hash_to_point(_POINT, number)), number, factor)


def make_part(share: Share, key: TagKey, point: bytes) -> Partial:
    """A member's part of the answer, with its proof. Raises Refused `sealing.bad_point` for one outside the group."""
    public, power = group.multiply_base(share.scalar), group.multiply(share.scalar, point)
    proof = group.prove_equality(share.scalar, public, point, power, _binding(key, share.index))
    return Partial(share.index, power, proof)


def part_is_sound(part: Partial, key: TagKey, point: bytes) -> bool:
    """Whether it is what member `part.index`, and nobody else, could answer."""
    if part.index > len(key.members):
        return False
    public = sharing.verification_key(key.commitments, part.index)
    return group.verify_equality(public, point, part.point, _binding(key, part.index), part.proof)


def finish(asked: Blinded, key: TagKey, parts: Iterable[Partial], use: str) -> bytes:
    """The tag (32 bytes) for one use, from sound parts. Raises Refused `patients.too_few_parts`."""
    powers = {part.index: part.point for part in parts}
    if len(powers) < key.threshold:
        raise Refused("patients.too_few_parts", f"{len(powers)} of {key.threshold}")
    some = {index: powers[index] for index in sorted(powers)[: key.threshold]}
    unblinded = group.multiply(group.invert(asked.factor), sharing.combine(some))
    return _TAG.digest(codec.encode((key.chain_id, key.point, use, asked.number, unblinded)))


def _binding(key: TagKey, index: int) -> bytes:
    return _PART.digest(key.digest(), bytes((index,)))
