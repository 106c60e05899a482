"""A page and a program in Python find each other in a room, by the institution's own node and by way of another."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any

import pytest

from consilium.client.signaling import Room
from consilium.ledger.crypto import SigningKey
from consilium.ledger.genesis import genesis_to_json
from tests.unit.contracts.samples import talks
from tests.unit.node.services.relay.talking import DESK, HOME, Network, served, talking
from tests.web.carrying_js_fixtures import SEED

TEXTS = ["an offer: čaj", "v=0\r\n" * 4_000]


@pytest.mark.parametrize("far", [False, True])
async def test_the_browser_and_python_clients_exchange_signaling_messages(
    run_node: Callable[..., str], web_packages: None, far: bool
) -> None:
    async with (
        talking() as network,
        served(network, network.other if far else network.clinic) as port,
    ):
        talk = await network.opened()
        await network.session(network.clinic).act("talks.take", network.taking(talk, SigningKey(SEED)).body)
        thing = talks.ROOM.key(talk)
        clinic = Room(
            network.rpc,
            network.harness.chain_id,
            thing,
            DESK,
            other=SigningKey(SEED).public,
            at=network.clinic.identity,
        )
        answering = asyncio.create_task(answer(clinic, len(TEXTS)))
        said = await page(run_node, network, port, thing, DESK.public)
        assert said == {
            "heard": [text.upper() for text in TEXTS],
            "relays": {"iceServers": [], "iceTransportPolicy": "all"},
        }
        await answering
        # Whoever is named as the other side, and is not, has said none of it.
        assert await page(run_node, network, port, thing, HOME.public) == "rooms.bad_signature"


async def answer(room: Room, count: int) -> None:
    while count:
        for text in await room.hear():
            await room.say(text.upper())
            count -= 1


async def page(run_node: Callable[..., str], network: Network, port: int, thing: bytes, other: bytes) -> Any:
    given = {
        "do": "talk",
        "nodes": [f"127.0.0.1:{port}"],
        "genesis": genesis_to_json(network.harness.genesis).decode(),
        "seed": SEED.hex(),
        "place": {"thing": thing.hex(), "other": other.hex(), "at": network.clinic.identity.hex()},
        "texts": TEXTS,
    }
    return json.loads(await asyncio.to_thread(run_node, "home.mjs", given=json.dumps(given)))
