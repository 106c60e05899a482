"""Verifiable secret redistribution: pass a shared secret to a new group without reconstructing it.

Each of k old holders *deals*: it shares its own share among the new holders, with Feldman commitments. A new holder
verifies its sub-shares and adds them with the dealers' Lagrange weights. The result is a share of the same secret on
an independent polynomial, so old and new shares do not combine. The same weighted sum of the dealers' commitments
gives the new commitments, whose first point must be the unchanged public key.

Sources: Desmedt and Jajodia, "Redistributing Secret Shares to New Access Structures and Its Applications", 1997;
Wong, Wang and Wing, "Verifiable Secret Redistribution for Archive Systems", 2002.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import reduce

from consilium.client.crypto import group, sharing
from consilium.client.crypto.sharing import CompartmentSecret, Share
from consilium.ledger.errors import Refused


def split_share(share: Share, threshold: int, holder_count: int) -> CompartmentSecret:
    """Return a random `threshold`-of-`holder_count` sharing whose secret is an existing share."""
    while True:
        random_sharing = sharing.make_compartment(threshold, holder_count)
        secret = CompartmentSecret((share.scalar, *random_sharing.coefficients[1:]), holder_count)
        if all(group.is_scalar(sub_share.scalar) for sub_share in secret.shares):
            return secret


def deals_own_share(
    dealer_commitments: Sequence[bytes], previous_commitments: tuple[bytes, ...], index: int
) -> bool:
    """Return whether the secret that a dealer is re-sharing is really its own key share, according to the old sharing's
    `previous_commitments`.

    Raises Refused `sealing.bad_point`.
    """
    return dealer_commitments[0] == sharing.verification_key(previous_commitments, index)


def combine_commitments(
    commitments_by_dealer: Sequence[Sequence[bytes]], weights: Sequence[bytes]
) -> tuple[bytes, ...]:
    """Return the commitments of the weighted sum of the dealers' polynomials. Raises Refused `sealing.bad_point`."""
    combined_commitments = tuple(
        reduce(
            group.add, (group.multiply(weight, point) for weight, point in zip(weights, column, strict=True))
        )
        for column in zip(*commitments_by_dealer, strict=True)
    )
    if not all(group.is_point(point) for point in combined_commitments):
        raise Refused("sealing.bad_point", "the key contributions sum to an invalid group point")
    return combined_commitments


def combine_shares(sub_shares: Sequence[Share], weights: Sequence[bytes]) -> Share:
    """Return the weighted sum of one holder's sub-shares. The caller checks it against the combined commitments."""
    total = bytes(group.SCALAR_BYTES)
    for share, weight in zip(sub_shares, weights, strict=True):
        total = group.scalar_multiply_add(weight, share.scalar, total)
    return Share(sub_shares[0].index, total)
