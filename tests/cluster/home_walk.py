"""Somebody at home takes a talk at a clinic and speaks with it, by way of another institution's node: run by
`test_home.py`, on a program that has talks and slips. The walk of `letters_walk.py` shares the cluster."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from consilium.applications.talks import contract as talks
from consilium.client.operations.identity import carried
from consilium.client.operations.identity.carrying import carry
from consilium.client.session import new_id
from consilium.client.signaling import Room
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.runtime.files import create_secret
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.letters_walk import deliver_a_slip

RELAY = "turn:127.0.0.1:3478"


async def main() -> None:
    settings = {"rooms": {"relay_urls": [RELAY], "relay_only": True}}
    async with LocalCluster(3, settings=settings) as cluster:
        await deliver_a_slip(cluster)
        create_secret(cluster.nodes[0].path / "relay.secret", "between us")
        clinic, rpc = cluster.session(0), cluster.clients[1]
        talk, home, desk = new_id(), carried.new_key(), carried.new_key()
        until_ms = clinic.clock_ms + DAY_MS
        # Block time can be ahead of a node's clock, so the room must open well before both.
        opened = talks.Open(talk, desk.public, clinic.clock_ms - DAY_MS, until_ms)
        await clinic.act("talks.open", opened, certified=True)

        taking = carried.sign(
            home,
            clinic.chain_id,
            "talks.take",
            talks.Take(talk, home.public, carried.UNSIGNED),
            not_after_ms=until_ms,
            carrier=clinic.identity,
        )
        done, again = await asyncio.gather(*(carry(one, [taking]) for one in cluster.clients[1:3]))
        assert done.id == again.id
        await talks_with(cluster, talk, home, desk)

        await cluster.kill(0)
        with pytest.raises(Refused, match=r"institutions\.unreached"):
            await carry(rpc, [taking])
        await cluster.restart(0)
        assert (await reached(carry, rpc, [taking])).id == done.id
        await talks_with(cluster, talk, home, desk)


async def talks_with(cluster: LocalCluster, talk: bytes, home: Any, desk: Any) -> None:
    """The patient's page knows another node than the clinic's."""
    clinic, thing = cluster.institution(0).identity, talks.ROOM.key(talk)
    chain_id = cluster.genesis.chain_id
    patient = Room(cluster.clients[1], chain_id, thing, home, other=desk.public, at=clinic)
    doctor = Room(cluster.clients[0], chain_id, thing, desk, other=home.public)
    await reached(patient.say, "hello")
    assert await doctor.hear() == ["hello"]
    await doctor.say("good morning")
    assert await patient.hear() == ["good morning"]
    relays = await patient.relays()
    assert (relays.urls, relays.only) == ([RELAY], True)


async def reached(ask: Any, *given: Any) -> Any:
    """What comes of it once the nodes are connected again."""
    async with asyncio.timeout(30):
        while True:
            try:
                return await ask(*given)
            except Refused as refusal:
                if refusal.code != "institutions.unreached":
                    raise
            await asyncio.sleep(0.1)


if __name__ == "__main__":
    asyncio.run(main())
