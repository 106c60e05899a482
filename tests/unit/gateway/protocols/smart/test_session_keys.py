"""A practitioner's session key is shared by all gateways, and by every process that records their writes."""

from functools import partial

import pytest

from consilium.client.operations.identity import sessions
from consilium.gateway.protocols.smart.session_keys import stored_session
from consilium.gateway.protocols.smart.store import Store
from consilium.ingest.queue.pipeline import Recorders
from consilium.ledger.errors import Refused

pytestmark = pytest.mark.integration


async def test_another_process_signs_with_the_stored_key_until_the_ledger_rejects_it(north):
    tokens = await north.login()
    session = (await north.smart.askers.asker(tokens["access_token"])).session
    recorders = Recorders(partial(stored_session, north.database, north.care.north))
    await recorders.load_missing([session.identity, b"", b"unknown"])
    found = recorders.find(session.identity)
    assert (found.identity, found.wallet.signing.public) == (session.identity, session.wallet.signing.public)
    assert recorders.find(b"unknown") is None
    assert recorders.forget(session.identity)
    await recorders.load_missing([session.identity])
    assert recorders.find(session.identity) is None


async def test_a_gateway_stops_using_a_session_key_that_another_gateway_has_revoked(north):
    async with north.again() as other:
        first = (await north.login())["access_token"]
        old = (await other.askers.asker(first)).session.wallet.signing.public
        await north.post("revoke", token=first, client_id="app")
        second = (await north.login())["access_token"]
        keys = {
            (await one.askers.asker(second)).session.wallet.signing.public for one in (north.smart, other)
        }
        assert len(keys - {old}) == len(keys) == 1


async def test_a_login_succeeds_if_the_end_of_an_outage_expires_its_transaction(north, monkeypatch):
    async def expire_once(*arguments):
        monkeypatch.setattr(sessions, "begin", begin)
        raise Refused("transaction.expired")

    begin = sessions.begin
    monkeypatch.setattr(sessions, "begin", expire_once)
    assert "access_token" in await north.login()
    assert sessions.begin is begin


async def test_an_assertion_that_one_gateway_has_accepted_is_a_replay_at_another(database):
    assert [Store(database, lambda: 0).see("robot", "jti", 1_000) for _ in range(2)] == [True, False]
