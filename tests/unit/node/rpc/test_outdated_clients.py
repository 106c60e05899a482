"""Which clients count as outdated, and which state the node refuses them."""

from unittest import mock

import aiohttp
import pytest

from consilium.applications.claims.contract import PAYMENTS
from consilium.client.rpc.transport import open_session
from consilium.contracts.network import rules
from consilium.contracts.records import records, sharings
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.rpc.outdated_clients import require_understood
from tests.unit.node.fake_node import FakeNode, served

EPOCH = (b"c" * 16, records.epoch_bytes(0))


def state_at(version):
    switches = rules.Switches([rules.Switched(rules.SHARED, version, 0, True)], [])
    return {rules.SWITCHES.key(): codec.encode(switches)}


def test_an_outdated_client_cannot_read_a_reshared_epoch():
    state, key = state_at(5), records.EPOCHS.key(*EPOCH)
    require_understood(state, 1, key)
    state[sharings.SHARINGS.key(*EPOCH)] = b"history"
    require_understood(state, 1, records.EPOCHS.key(EPOCH[0], records.epoch_bytes(1)))
    with pytest.raises(Refused, match=r"codec\.newer_version.*upgrade"):
        require_understood(state, 1, key)


def test_an_outdated_client_cannot_read_payments_from_protocol_version_5():
    key = PAYMENTS.key(b"p" * 16)
    require_understood(state_at(4), 1, key)
    with pytest.raises(Refused, match=r"rpc\.client_outdated.*upgrade"):
        require_understood(state_at(5), 1, key)


@pytest.mark.integration
@pytest.mark.parametrize(("setting", "expected"), [(False, []), (True, ["earlier package"])])
async def test_only_requests_from_an_outdated_package_are_rejected(setting, expected):
    node = FakeNode()
    node.require_understood = mock.AsyncMock(side_effect=Refused("rpc.client_outdated"))
    request = {"jsonrpc": "2.0", "id": 1, "method": "state.get", "params": {"key": "00"}}
    sessions = {
        "earlier package": aiohttp.ClientSession(headers={"Accept-Encoding": "identity"}),
        "this package": open_session(None),
        "another program": aiohttp.ClientSession(),
    }
    refused = []
    async with served(node, refuses_outdated=setting) as running:
        for name, session in sessions.items():
            async with session, session.post(running.url, json=request) as response:
                refused += [] if "result" in await response.json() else [name]
    assert refused == expected
