"""Which of several nodes answers: silent, dead, busy and refusing ones beside one that is well."""

from __future__ import annotations

import asyncio
import time
from contextlib import aclosing

import pytest

from consilium.client.rpc import RpcClient, client as client_rpc, failover, subscription
from consilium.ledger.errors import Refused
from tests.unit import names
from tests.unit.client.rpc.client_fixtures import ID, dead_url
from tests.unit.client.rpc.failover_fixtures import silent
from tests.unit.node.fake_node import FakeNode, event_at, served


@pytest.mark.integration
async def test_the_client_leaves_an_unresponsive_node_and_does_not_retry_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(client_rpc, "SILENCE_S", 0.05)
    async with (
        silent() as (url, heard),
        served(FakeNode()) as running,
        RpcClient([url, await dead_url(), running.url]) as rpc,
    ):
        began = time.monotonic()
        assert (await rpc.status())["height"] == 0
        monkeypatch.setattr(
            client_rpc, "SILENCE_S", 60.0
        )  # Even a slow answer must now bring no second request.
        (answer,) = await rpc.submit([b"one"])
        assert answer.id == ID
        assert time.monotonic() - began < 5
        assert len([raw for raw in heard if b"POST" in raw]) == 1


@pytest.mark.integration
async def test_a_transaction_sent_to_an_unresponsive_node_is_also_sent_to_another(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The same bytes, under the same id: the ledger counts them once."""
    monkeypatch.setattr(client_rpc, "SILENCE_S", 0.05)
    async with silent() as (url, heard), served() as running, RpcClient([url, running.url]) as rpc:
        (answer,) = await rpc.submit([b"one"])
        assert (answer.id, answer.code) == (ID, None)
        assert b"b25l" in b"".join(heard)


@pytest.mark.integration
@pytest.mark.parametrize("method", sorted(client_rpc.ONCE))
async def test_a_single_use_method_is_sent_to_only_one_node(
    monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    monkeypatch.setattr(client_rpc, "SILENCE_S", 0.01)
    async with silent() as (url, _), served() as running, RpcClient([url, running.url], timeout_s=0.2) as rpc:
        with pytest.raises(Refused, match=r"rpc\.timeout"):
            await rpc.call(method)


async def test_a_refusal_is_delayed_while_an_earlier_request_may_succeed() -> None:
    async def ask(place: int, heard: object) -> str:
        if place == 1:
            raise Refused("custodian.not_ours")
        await asyncio.sleep(0.05)
        return "released"

    assert await failover.Failover(ask, 0, 2, silence_s=0.03).answer() == (0, "released")

    async def refuse(place: int, heard: object) -> str:
        if place == 1:
            raise Refused("custodian.not_ours")
        await asyncio.Event().wait()
        return ""

    with pytest.raises(Refused, match=r"custodian\.not_ours"):
        await failover.Failover(refuse, 0, 2, silence_s=0.01).answer()


async def test_a_slowly_arriving_response_does_not_trigger_failover() -> None:
    asked: list[int] = []

    async def ask(place: int, heard: object) -> str:
        asked.append(place)
        for _ in range(10):
            await asyncio.sleep(0.01)
            heard()  # type: ignore[operator]
        return "long"

    assert await failover.Failover(ask, 0, 2, silence_s=0.06).answer() == (0, "long")
    assert asked == [0]


async def test_an_rpc_call_fails_after_the_last_failover_attempt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(failover, "RETRY_MIN_S", 0.001)
    asked: list[int] = []

    async def ask(place: int, heard: object) -> str:
        asked.append(place)
        raise failover.Unanswered(Refused("rpc.unreachable", str(place)))

    with pytest.raises(Refused, match=r"rpc\.unreachable"):
        await failover.Failover(ask, 1, 3).answer()
    assert asked == [1, 2, 0, 1, 2, 0, 1, 2]


@pytest.mark.integration
async def test_a_subscription_fails_over_from_an_unresponsive_node(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(subscription, "SILENCE_S", 0.1)
    node = FakeNode(events_log=[event_at(1, 0)])
    async with (
        silent() as (url, _),
        served(node) as running,
        RpcClient([url, running.url]) as rpc,
        aclosing(rpc.subscribe()) as stream,
        asyncio.timeout(5),
    ):
        assert str((await anext(stream)).cursor) == "1.0"


@pytest.mark.integration
async def test_a_host_name_may_have_one_unreachable_address(monkeypatch: pytest.MonkeyPatch) -> None:
    names.resolve(monkeypatch)
    async with served(host="127.0.0.1", hosts=[names.NAME]) as running:
        port = running.server.port
        async with RpcClient(f"{names.NAME}:{port}") as rpc:
            assert (await rpc.status())["height"] == 0  # ::1 refuses
        with names.black_hole(port):
            began = time.monotonic()
            async with RpcClient(f"{names.NAME}:{port}") as rpc:
                assert (await rpc.status())["height"] == 0
            assert time.monotonic() - began < 3
