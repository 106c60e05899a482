"""What a page signs for somebody at home, an institution hands in: by the same bytes as Python's, and proved."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from typing import Any

import msgspec

from consilium.applications.prescription import contract as prescription
from consilium.cli.inspect.shape_builder import ShapeBuilder
from consilium.client.operations.identity import carried
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.genesis import genesis_to_json
from consilium.testkit.memory.chain import some
from tests.unit.contracts.samples import talks
from tests.unit.node.services.relay.talking import HOUR_MS, Network, served, talking
from tests.web.carrying_js_fixtures import SEED


def sample() -> dict[str, Any]:
    """What the browser's client must know of the sample application."""
    found = ShapeBuilder()
    operations = {one.name: [found.name(one.body), None] for one in talks.CONTRACT.operations}
    state = {"talk": [talks.TALKS.prefix.hex(), list(talks.TALKS.parts), found.name(talks.Talk)]}
    return {"operations": operations, "types": found.types(), "state": state}


def test_javascript_signs_a_relayed_operation_to_the_same_bytes_as_python(
    run_node: Callable[..., str], web_packages: None
) -> None:
    chain_id, clinic = some("chain", 32), some("clinic")
    body = prescription.Claim(some("name"), some("next"), carried.UNSIGNED)
    for carrier in (None, clinic):
        said = carried.sign(
            SigningKey(SEED), chain_id, "prescription.claim", body, not_after_ms=7, carrier=carrier
        )
        told = {"name": body.name.hex(), "next": body.next.hex()}
        given = {
            "do": "sign",
            "chain_id": chain_id.hex(),
            "seed": SEED.hex(),
            "operation": "prescription.claim",
            "body": told,
            "how": {"until": 7, "by": None if carrier is None else carrier.hex()},
        }
        answer = json.loads(run_node("home.mjs", given=json.dumps(given)))
        assert answer == codec.encode(said.body).hex()


async def test_relaying_a_pages_signed_operations_is_idempotent(
    run_node: Callable[..., str], web_packages: None
) -> None:
    async with talking() as network, served(network) as port:
        one, other = await network.opened("one"), await network.opened("other")
        by = network.clinic.identity.hex()

        async def page(taken: list[bytes], **more: Any) -> Any:
            return await asked(run_node, network, port, taken, **more)

        first, again = await page([one, other])
        assert first == again
        assert first[2] == 2
        assert network.talk(other).key == SigningKey(SEED).public  # type: ignore[union-attr]
        assert await page([one], by=by, seed=some("a stranger", 32).hex()) == "talks.taken"
        assert await page([some("none")], by=network.other.identity.hex()) == "talks.unknown"
        assert await page([one], by=some("nobody").hex()) == "identity.unknown"


async def asked(
    run_node: Callable[..., str], network: Network, port: int, taken: list[bytes], **more: Any
) -> Any:
    given = {
        "do": "carry",
        "nodes": [f"127.0.0.1:{port}"],
        "genesis": genesis_to_json(network.harness.genesis).decode(),
        "shapes": sample(),
        "seed": SEED.hex(),
        "operation": "talks.take",
        "bodies": [{"talk": one.hex()} for one in taken],
        "how": {"until": network.now_ms + HOUR_MS},
        **more,
    }
    return json.loads(
        await asyncio.to_thread(run_node, "home.mjs", given=msgspec.json.encode(given).decode())
    )
