"""Derive tags from national identifiers with a threshold oblivious pseudorandom function (OPRF).

The same identifier always gives the same tag, and no single party can compute one. The requester hashes the
identifier to a point `P` and blinds it as `B = r · P`. Each key member returns a partial evaluation `s_i · B` with
a proof that it used its share. k of them combine to `c · B`; unblinding gives `c · P`, whose hash is the tag.
Members see only a random point, the requester learns one tag, and guesses cannot be tested without k members.

Each tag is specific to a *use*, so tags of different uses are unlinkable. Members do not learn the use, so they
cannot restrict it: a requester can derive an identifier's tag for every use from one evaluation.

Sources: RFC 9497 (verifiable 2HashDH); Jarecki, Kiayias, Krawczyk and Xu, "TOPPSS", ACNS 2017 (k of n).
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
class BlindedRequest:
    """A blinded OPRF request for one identifier. Only `point` is sent to the key members."""

    point: bytes
    number: bytes = field(repr=False)
    factor: bytes = field(repr=False)


def blind(encoded_identifier: bytes) -> BlindedRequest:
    """Blind an identifier with a fresh random factor, so that the request reveals nothing about it."""
    blinding_factor = group.random_scalar()
    return BlindedRequest(
        group.multiply(blinding_factor, group.hash_to_point(_POINT, encoded_identifier)),
        encoded_identifier,
        blinding_factor,
    )


def make_part(share: Share, key: TagKey, blinded_point: bytes) -> Partial:
    """Compute a member's partial OPRF evaluation and its proof.

    Raises Refused `sealing.bad_point` for an invalid point.
    """
    public_share, partial_point = (
        group.multiply_base(share.scalar),
        group.multiply(share.scalar, blinded_point),
    )
    proof = group.prove_equality(
        share.scalar, public_share, blinded_point, partial_point, _binding(key, share.index)
    )
    return Partial(share.index, partial_point, proof)


def part_is_valid(partial: Partial, key: TagKey, blinded_point: bytes) -> bool:
    """Verify that member `partial.index` computed this partial OPRF evaluation correctly."""
    if partial.index > len(key.members):
        return False
    public_share = sharing.verification_key(key.commitments, partial.index)
    return group.verify_equality(
        public_share, blinded_point, partial.point, _binding(key, partial.index), partial.proof
    )


def finish(request: BlindedRequest, key: TagKey, partials: Iterable[Partial], use: str) -> bytes:
    """Combine verified partial evaluations into the 32-byte tag for one use.

    Raises Refused `patients.too_few_parts`.
    """
    points_by_index = {partial.index: partial.point for partial in partials}
    if len(points_by_index) < key.threshold:
        raise Refused(
            "patients.too_few_parts",
            f"{len(points_by_index)} of the {key.threshold} required institutions responded",
        )
    threshold_points = {index: points_by_index[index] for index in sorted(points_by_index)[: key.threshold]}
    unblinded_point = group.multiply(group.invert(request.factor), sharing.combine(threshold_points))
    return _TAG.digest(codec.encode((key.chain_id, key.point, use, request.number, unblinded_point)))


def _binding(key: TagKey, index: int) -> bytes:
    return _PART.digest(key.digest(), bytes((index,)))
