"""A managed wallet can sign with each of its earlier keys."""

from consilium.client.wallet import Wallet
from consilium.node.membership.keys.renewal_store import NewKeys, signers


def test_a_renewed_wallet_yields_every_earlier_signing_key():
    versions = [Wallet.create("patient", "patient")]
    for _ in range(3):
        versions.append(NewKeys.generate([]).added_to(versions[-1]))
    found = [(one.identity, one.signing.public) for one in signers(versions[-1])]
    assert found == [(one.identity, one.signing.public) for one in reversed(versions)]
    assert len(set(found)) == 4
