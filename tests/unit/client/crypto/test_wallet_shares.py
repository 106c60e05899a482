"""A wallet's shares of a re-shared key combine only with each other, and only the key's holder can make them."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from consilium.client.crypto import boxes, group, sharing, wallet_shares
from consilium.ledger.errors import Refused

RECIPIENT = boxes.new_box_key()


def reshared(secret, threshold: int) -> sharing.CompartmentKey:
    rest = sharing.make_compartment(threshold, threshold).commitments[1:]
    return sharing.CompartmentKey(bytes(32), bytes(16), 0, (secret.point, *rest))


def delivered(secret, key, count: int) -> list[wallet_shares.WalletShare]:
    sealed = wallet_shares.encrypt_wallet_shares(secret, key, [RECIPIENT.public] * count)
    return [wallet_shares.decode_deposit(boxes.open_sealed(RECIPIENT, one)) for one in sealed]


def opens(secret, *shares: wallet_shares.WalletShare) -> bool:
    powers = {one.parcel.share.index: group.multiply_base(one.parcel.share.scalar) for one in shares}
    return sharing.combine(powers) == secret.point


@pytest.mark.parametrize("threshold", [2, 3, sharing.CUSTODIANS_MAX])
def test_wallet_key_shares_from_separate_calls_combine_only_for_the_same_resharing(threshold: int) -> None:
    secret = sharing.make_compartment(1, 1)
    key = reshared(secret, threshold)
    first, again = delivered(secret, key, threshold), delivered(secret, key, threshold)
    later = delivered(secret, reshared(secret, threshold), threshold)
    for share in first:
        wallet_shares.verify_wallet_share(share, key)
    assert opens(secret, first[0], *again[1:])
    assert not opens(secret, first[0], *later[1:])
    assert not opens(secret, *first[1:])


def test_a_share_that_was_not_made_with_the_secret_is_rejected() -> None:
    secret = sharing.make_compartment(1, 1)
    key = reshared(secret, 2)
    first, second = delivered(secret, key, 2)
    for wrong in (
        delivered(sharing.make_compartment(1, 1), key, 2)[0],
        delivered(secret, replace(key, epoch=1), 2)[0],
        replace(first, proof=second.proof),
    ):
        with pytest.raises(Refused, match=r"sealing\.bad_share"):
            wallet_shares.verify_wallet_share(wrong, key)
