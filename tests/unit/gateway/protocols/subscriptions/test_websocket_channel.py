"""What nobody can call opens a WebSocket: what came before it did is told then."""

from __future__ import annotations

import aiohttp
import pytest

from consilium.gateway.protocols.subscriptions import requests
from tests.unit.gateway.protocols.subscriptions.desk import Desk, desk, said

pytestmark = pytest.mark.integration


async def bound(one: Desk, made: dict) -> aiohttp.ClientWebSocketResponse:
    """A line on which the subscription's word was said."""
    told = await one.endpoint.get(f"Subscription/{made['id']}/$get-ws-binding-token")
    word, _, subscription, url = (
        next(value for name, value in part.items() if name != "name") for part in told["parameter"]
    )
    assert subscription == made["id"]
    line = await one.endpoint.http.ws_connect(url)
    await line.send_str(f"bind-with-token: {word}")
    assert said(await line.receive_json())["type"] == "handshake"
    other = await one.endpoint.http.ws_connect(url)
    await other.send_str(f"bind-with-token: {word}")
    assert (await other.receive()).type is aiohttp.WSMsgType.CLOSE  # a word is good once
    return line


async def test_notifications_stay_queued_until_a_websocket_connects(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(database, monkeypatch) as one:
        made = await one.subscribe(channel=requests.WEBSOCKET)
        assert made["status"] == "active"
        await one.happens(one.record(1))
        line = await bound(one, made)
        assert said(await line.receive_json())["events"] == [(1, f"{one.record(1).type}/{one.record(1).id}")]
        await line.close()
        await one.happens(one.record(2))
        line = await bound(one, made)
        assert [number for number, _ in said(await line.receive_json())["events"]] == [2]
        await one.parts._websockets.close()
        assert (await line.receive()).data == aiohttp.WSCloseCode.GOING_AWAY


async def test_a_binding_token_is_issued_only_for_the_requesters_subscriptions(
    database, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desk(database, monkeypatch) as one:
        await one.subscribe(channel=requests.WEBSOCKET)
        await one.endpoint.get(f"Subscription/{'0' * 32}/$get-ws-binding-token", status=404)
        await one.endpoint.get(f"Subscription/$get-ws-binding-token?id={'0' * 32}", status=404)
        assert len((await one.endpoint.get("Subscription/$get-ws-binding-token"))["parameter"]) == 4
