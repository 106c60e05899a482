"""`node new-key --lost` sends a portal token only over a protected connection, and explains a strict peer's refusal."""

from unittest.mock import Mock

import pytest

from consilium.cli.context.nodes import target
from consilium.cli.node import keys
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused


@pytest.fixture
def call_peer(monkeypatch):
    """Return a function that reads a state entry from a mock peer, which refuses each call with an error code."""
    monkeypatch.setattr(keys, "read_genesis", lambda path: Mock(chain_id=bytes(32)))

    async def call(address, code):
        sent_params = []

        async def refuse(self, method, params, result_type, **options):
            sent_params.append(params)
            raise Refused(code)

        monkeypatch.setattr(RpcClient, "_call", refuse)
        with pytest.raises(Refused) as refusal:
            async with keys._peer_session(
                Mock(), Wallet.create("North", "institution"), target(address)
            ) as session:
                await session.rpc.state(b"key")
        return refusal.value, any("token" in params for params in sent_params)

    return call


@pytest.mark.parametrize("address", ["https://peer.example", "http://127.0.0.1:7400", "localhost:7400"])
async def test_a_protected_connection_carries_the_portal_token(call_peer, address):
    refusal, has_sent_token = await call_peer(address, "portal.unauthorised")
    assert (refusal.code, has_sent_token) == ("portal.unauthorised", True)


@pytest.mark.parametrize(
    ("address", "code"),
    [
        ("http://peer.example:7400", "portal.unauthorised"),
        ("peer.example:7400", "portal.unauthorised"),
        ("https://peer.example:7200", "rpc.unauthorised"),
    ],
)
async def test_plain_http_and_a_strict_rpc_get_no_token_and_the_error_names_the_remedy(
    call_peer, address, code
):
    refusal, has_sent_token = await call_peer(address, code)
    assert not has_sent_token
    assert "https address of that member's portal listener" in refusal.detail
