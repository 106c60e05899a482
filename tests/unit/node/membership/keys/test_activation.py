"""A node switches to new online keys even if someone else has submitted the offline key's statement."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from consilium.client.operations.identity import offline_keys
from consilium.client.wallet.online_keys import HeldKey
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.key_uses import CUSTODY, USES
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.node.membership.keys import rotation
from consilium.node.membership.keys.activation import KeyActivation, activated
from consilium.testkit.memory.network import network

OFFLINE_KEY = SigningKey(b"o" * 32)


async def adopt(net):
    """Register the offline key, and return the wallet as it was before the ledger accepted its new key."""
    end_ms = await net.north.tip_ms() + DAY_MS
    wallet, request = await offline_keys.prepare(net.north, net.north.wallet, add=[USES], not_after_ms=end_ms)
    await offline_keys.adopt(
        net.north, OFFLINE_KEY.public, offline_keys.sign(request, OFFLINE_KEY), grace_ms=0
    )
    return wallet


async def test_a_waiting_key_becomes_active_once_the_ledger_accepts_it():
    async with network() as net:
        store = net.node.executor.store

        def activate(wallet):
            return activated(wallet, store.state, store.tip.time_ms)

        wallet = activate(await adopt(net))
        old_key = wallet.key_for(CUSTODY).public
        assert (old_key, activate(wallet)) == (wallet.online_keys[0].public, None)
        wallet, request = await offline_keys.prepare(
            net.west,
            rotation.with_pending_encryption_keys(wallet),
            add=[USES],
            not_after_ms=store.tip.time_ms + DAY_MS,
            revoke=[old_key],
            publish_pending_encryption_keys=True,
        )
        assert activate(wallet) is None
        await offline_keys.submit(net.west, offline_keys.sign(request, OFFLINE_KEY))
        new_wallet = activate(wallet)
        assert new_wallet.key_for(CUSTODY).public == request.change.add[0].key
        assert new_wallet.encryption_public == request.change.encryption.encryption_key
        # The node and a command may both save the same change.
        assert new_wallet.with_change(wallet, new_wallet).encoded() == new_wallet.encoded()

        key_from_a_later_block = replace(HeldKey.generate(USES, 2**50), is_active=True)
        assert activate(wallet.with_online_keys([*wallet.online_keys, key_from_a_later_block])) is None


async def test_a_failed_save_is_not_repeated():
    async with network() as net:
        wallet = await adopt(net)
        held_wallet = Mock(online_keys=wallet.online_keys, snapshot=lambda: wallet)
        held_wallet.save_change.side_effect = Refused("wallet.no_token")
        activation = KeyActivation(held_wallet, net.node.executor.store)
        with pytest.raises(Refused, match=r"wallet\.no_token"):
            await activation.check()
        await activation.check()
        assert held_wallet.save_change.call_count == 1
        assert activation.job().problem() == "wallet.no_token"
