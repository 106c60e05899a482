"""Key shares that a patient's wallet makes for an epoch that its custodians have re-shared.

The wallet knows the compartment's secret, but not the custodians' current polynomial. It therefore shares the secret
again, and the custodians re-share from those shares if too few of their own shares are left. The ledger has no
commitments for it, so each share carries a Schnorr proof that its sender knows the secret.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from consilium.client.crypto import boxes, group, sharing
from consilium.client.crypto.sharing import PARCEL_VERSION, CompartmentKey, CompartmentSecret, ShareParcel
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

_COEFFICIENT: Final = Tag("consilium/wallet-share-coefficient/1")
_BINDING: Final = Tag("consilium/wallet-share/1")


class WalletShare(codec.Wire, frozen=True):
    """A key share that the wallet created, with a proof that its sender knows the compartment's secret. The proof is
    bound to this share.
    """

    parcel: ShareParcel
    proof: Annotated[bytes, msgspec.Meta(min_length=64, max_length=64)]


def encrypt_wallet_shares(
    secret: CompartmentSecret, current_key: CompartmentKey, recipient_keys: Sequence[bytes]
) -> tuple[bytes, ...]:
    """Return an encrypted `WalletShare` for each custodian's X25519 key, with the threshold of the `current_key`
    sharing.

    The polynomial is derived from the secret and the current sharing. Shares from separate calls therefore combine,
    but they combine with no share of any other generation.
    """
    scalar, seed = secret.coefficients[0], codec.encode(current_key)
    derived_coefficients = (
        group.hash_to_scalar(_COEFFICIENT, scalar, bytes([degree]), seed)
        for degree in range(1, current_key.threshold)
    )
    new_secret = CompartmentSecret((scalar, *derived_coefficients), len(recipient_keys))
    key = msgspec.structs.replace(current_key, commitments=new_secret.commitments)
    encrypted_shares = []
    for recipient_key, share in zip(recipient_keys, new_secret.shares, strict=True):
        key_share = ShareParcel(PARCEL_VERSION, key, share)
        proof = group.prove_knowledge(scalar, key.point, _BINDING.digest(codec.encode(key_share)))
        encrypted_shares.append(boxes.seal_to(recipient_key, codec.encode(WalletShare(key_share, proof))))
    return tuple(encrypted_shares)


def decode_deposit(raw: bytes) -> ShareParcel | WalletShare:
    """Decode a decrypted key share that was deposited with a custodian, as a `WalletShare` or an ordinary share. It is
    not verified. Raises Refused `codec.*`.
    """
    try:
        return codec.decode(raw, WalletShare, sharing.PARCEL_BYTES_MAX)
    except Refused:
        return codec.decode(raw, ShareParcel, sharing.PARCEL_BYTES_MAX)


def verify_wallet_share(share: WalletShare, current_key: CompartmentKey) -> None:
    """Check that the holder of `current_key`'s secret made a valid share. Raises Refused `sealing.bad_share`."""
    key_share = share.parcel
    expected_key = msgspec.structs.replace(current_key, commitments=key_share.key.commitments)
    if not (
        (key_share.version, key_share.key, key_share.key.point)
        == (PARCEL_VERSION, expected_key, current_key.point)
        and group.verify_knowledge(current_key.point, _BINDING.digest(codec.encode(key_share)), share.proof)
        and sharing.share_matches(key_share.share, key_share.key.commitments)
    ):
        raise Refused("sealing.bad_share", "the key share was not made with the compartment's secret")
