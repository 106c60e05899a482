"""Verifiable secret sharing of a compartment's key: any k of n custodians can decrypt, and k - 1 learn nothing.

Shamir's polynomial over the group order has the secret `c` at zero and custodian i's share at i. Feldman's
commitments to the coefficients are public. The first is the compartment's point `C = c · G`, and their count is the
threshold k. They determine each custodian's public share `Y_i`, so an invalid share or partial can be attributed.
`c` is never reconstructed; only points are combined (`combine`). The 1-of-1 case uses the same code.

Sources: Shamir, "How to Share a Secret", CACM 1979; Feldman, "A Practical Scheme for Non-interactive Verifiable
Secret Sharing", FOCS 1987.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Annotated, Any, Final

import msgspec

from consilium.client.crypto import boxes, group
from consilium.ledger import codec
from consilium.ledger.codec import Bytes16, Bytes32, Uint
from consilium.ledger.crypto import NEUTRAL_POINT
from consilium.ledger.errors import Refused

CUSTODIANS_MAX: Final = 16
PARCEL_VERSION: Final = 1
PARCEL_BYTES_MAX: Final = 1_024
KEYS_CACHED_MAX: Final = 4_096
"""The size of the public share cache.

All records of a compartment use the same shares, and each takes 0.1 ms to compute.
"""
WEIGHTS_CACHED_MAX: Final = 64
"""The size of the Lagrange coefficient cache. The same custodians answer for all records of a compartment."""

Index = Annotated[int, msgspec.Meta(ge=1, le=CUSTODIANS_MAX)]
"""A custodian's 1-based index in a compartment, which is the x coordinate of its share."""
Commitments = Annotated[tuple[Bytes32, ...], msgspec.Meta(min_length=1, max_length=CUSTODIANS_MAX)]
"""Feldman commitments, starting with the compartment's public point. Their count is the threshold."""


class CompartmentKey(codec.Wire, frozen=True):
    """The public key material of one epoch of a compartment."""

    chain_id: Bytes32
    compartment: Bytes16
    epoch: Uint
    commitments: Commitments

    @property
    def point(self) -> bytes:
        """The public key `C = c · G` to which records are encrypted."""
        return self.commitments[0]

    @property
    def threshold(self) -> int:
        """The number of partial decryptions needed to decrypt a record."""
        return len(self.commitments)


class Share(codec.Wire, frozen=True):
    """Custodian `index`'s secret scalar."""

    index: Index
    scalar: Bytes32

    def __repr__(self) -> str:
        return f"Share(index={self.index})"

    def __rich_repr__(self) -> list[tuple[str, Any]]:
        return [("index", self.index)]


class CompartmentSecret(codec.Wire, frozen=True):
    """A compartment's secret polynomial (coefficients, `c` first) and its number of custodians.

    A patient who creates a compartment stores it, to reshare it with other custodians. An institution delivers the
    shares and discards it.
    """

    coefficients: Commitments
    custodians: Index

    @property
    def point(self) -> bytes:
        """The compartment's public key `C = c · G`."""
        return group.multiply_base(self.coefficients[0])

    @property
    def commitments(self) -> tuple[bytes, ...]:
        """The public Feldman commitments: each coefficient times G."""
        return tuple(group.multiply_base(coefficient) for coefficient in self.coefficients)

    @property
    def shares(self) -> tuple[Share, ...]:
        """A share for each custodian, from index 1."""
        return tuple(self._share(index) for index in range(1, self.custodians + 1))

    def _share(self, index: int) -> Share:
        abscissa = group.public_scalar(index)
        scalar = self.coefficients[-1]
        for coefficient in reversed(self.coefficients[:-1]):
            scalar = group.scalar_multiply_add(scalar, abscissa, coefficient)
        return Share(index, scalar)

    def __repr__(self) -> str:
        return f"CompartmentSecret({len(self.coefficients)} of {self.custodians})"

    def __rich_repr__(self) -> list[tuple[str, Any]]:
        return [("custodians", self.custodians)]


class ShareParcel(codec.Wire, frozen=True):
    """A key share with its compartment's public key material, as sent to and stored by a custodian."""

    version: Uint
    key: CompartmentKey
    share: Share


def make_compartment(threshold: int, custodian_count: int) -> CompartmentSecret:
    """Generate a `threshold`-of-`custodian_count` compartment secret.

    Raises ValueError unless both are in 1 to CUSTODIANS_MAX.
    """
    if not 1 <= threshold <= custodian_count <= CUSTODIANS_MAX:
        raise ValueError(
            f"a threshold of {threshold} of {custodian_count} custodians (at most {CUSTODIANS_MAX}) is impossible"
        )
    while True:
        secret = CompartmentSecret(tuple(group.random_scalar() for _ in range(threshold)), custodian_count)
        # A zero share (probability n / 2^252) has no public point, and the group functions reject it.
        if all(group.is_scalar(share.scalar) for share in secret.shares):
            return secret


@lru_cache(maxsize=KEYS_CACHED_MAX)
def verification_key(commitments: tuple[bytes, ...], index: int) -> bytes:
    """Compute custodian `index`'s public share `Y_i` by Horner's rule. Raises Refused `sealing.bad_point`."""
    if not 1 <= index <= CUSTODIANS_MAX:
        raise ValueError(f"a custodian's index is 1 to {CUSTODIANS_MAX}, not {index}")
    abscissa = group.public_scalar(index)
    public_share = commitments[-1]
    for commitment in reversed(commitments[:-1]):
        public_share = group.add(group.multiply(abscissa, public_share), commitment)
    # The sum would not reveal that the first commitment is the identity.
    if not group.is_point(public_share) or not group.is_point(commitments[0]):
        raise Refused(
            "sealing.bad_point", f"the commitments yield no valid public share for custodian {index}"
        )
    return public_share


def share_matches(share: Share, commitments: tuple[bytes, ...], *, test_points: bool = True) -> bool:
    """Return whether a key share lies on the committed polynomial.

    Clear `test_points` only for commitments from the ledger, which has tested that they are in the group.
    """
    if not group.is_scalar(share.scalar):
        return False
    try:
        if test_points:
            public_share = verification_key(commitments, share.index)
        else:
            terms = [
                (group.public_scalar(share.index**power), commitment)
                for power, commitment in enumerate(commitments)
            ]
            public_share = group.weighted_sum(terms, test_points=False)
        return group.multiply_base(share.scalar) == public_share
    except Refused:
        return False


@lru_cache(maxsize=WEIGHTS_CACHED_MAX)
def lagrange_at_zero(indexes: tuple[int, ...]) -> tuple[bytes, ...]:
    """Return the Lagrange coefficients for interpolating at zero. The indexes must be distinct."""
    if len(frozenset(indexes)) != len(indexes):
        raise ValueError("the indexes must be distinct")
    weights = []
    for index in indexes:
        numerator = denominator = 1
        for other_index in indexes:
            if other_index != index:
                numerator = numerator * other_index % group.ORDER
                denominator = denominator * (other_index - index) % group.ORDER
        weights.append(group.public_scalar(numerator * pow(denominator, -1, group.ORDER)))
    return tuple(weights)


def combine(points_by_index: Mapping[int, bytes], *, test_points: bool = True) -> bytes:
    """Interpolate the shared secret `c · E` from the partial decryptions `s_i · E`, keyed by custodian index.

    The caller must check that there are k partials, and must verify either each proof or the key that the result
    unwraps. `test_points` is as in `group.weighted_sum`. Raises Refused `sealing.bad_point`.
    """
    indexes = tuple(sorted(points_by_index))
    if not indexes:
        raise ValueError("there are no partial decryptions to combine")
    if len(indexes) == 1:
        return points_by_index[indexes[0]]
    terms = list(zip(lagrange_at_zero(indexes), (points_by_index[index] for index in indexes), strict=True))
    total = group.weighted_sum(terms, test_points=test_points)
    if total == NEUTRAL_POINT:
        raise Refused("sealing.bad_point", "the partial decryptions combine to an invalid group point")
    return total


def encrypt_key_shares(
    secret: CompartmentSecret, key: CompartmentKey, recipient_keys: tuple[bytes, ...]
) -> tuple[bytes, ...]:
    """Encrypt each custodian's key share to its X25519 public key, in index order.

    Raises ValueError if the key or the number of recipients does not match the secret, and Refused
    `sealing.bad_recipient` for an invalid recipient key.
    """
    if key.commitments != secret.commitments or len(recipient_keys) != secret.custodians:
        raise ValueError("key and recipients must belong to the secret")
    return tuple(
        boxes.seal_to_custodian(recipient_key, codec.encode(ShareParcel(PARCEL_VERSION, key, share)))
        for recipient_key, share in zip(recipient_keys, secret.shares, strict=True)
    )


def decrypt_key_share(
    ciphertext: bytes, recipient_key: boxes.BoxKey, key: CompartmentKey, index: int
) -> ShareParcel:
    """Decrypt and verify a custodian's key share. `key` and `index` must come from committed state, never from the
    sender.

    Raises:
        Refused: `sealing.wrong_key` if it is for another custodian, `sealing.bad_share` if its compartment, version
            or value is wrong, `codec.*`.
    """
    if len(ciphertext) > PARCEL_BYTES_MAX + boxes.BOX_OVERHEAD_BYTES:
        raise Refused("codec.oversized", f"an encrypted key share may have at most {PARCEL_BYTES_MAX} bytes")
    key_share = codec.decode(boxes.open_sealed(recipient_key, ciphertext), ShareParcel, PARCEL_BYTES_MAX)
    return verify_key_share(key_share, key, index)


def verify_key_share(
    key_share: ShareParcel, key: CompartmentKey, index: int, *, test_points: bool = True
) -> ShareParcel:
    """Verify and return a decrypted key share, as `decrypt_key_share` does.

    `test_points` is as in `share_matches`. Raises Refused `sealing.bad_share`.
    """
    if key_share.version != PARCEL_VERSION or key_share.key != key:
        raise Refused(
            "sealing.bad_share", "the key share belongs to another compartment, epoch, network or version"
        )
    if key_share.share.index != index or not share_matches(
        key_share.share, key.commitments, test_points=test_points
    ):
        raise Refused(
            "sealing.bad_share", f"the key share for custodian {index} does not match the commitments"
        )
    return key_share
