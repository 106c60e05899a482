"""One of four validators is a process that lies, on the validator's own keys: no fork, no loss, and no standstill.

With one honest validator down beside it, two of four are bad: what is committed may stop, but never fork; once the
honest one is back, it goes on.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable

import pytest

from consilium.consensus.evidence import verify_evidence
from consilium.contracts.network import ballot
from consilium.ledger import codec
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.byzantine_fixtures import key_of, lies, sides, with_liar
from tests.cluster.chains import common_chain
from tests.cluster.load import RESUME_S_MAX, Load, stands

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

STANDSTILL_S = 4.0
"""Several view changes long."""
LOAD = 12
"""Transactions, on three nodes. A liar that is primary makes each height pay a timeout as long as its turn lasts."""
NEXT_TURN_S = 240.0
"""The nodes decide height 1 while they are still connecting, so they can depose the liar before it has lied. Its next
turn then begins at height 384, which takes about a minute on a busy machine."""

Note = Callable[[str, object], None]


async def until_told(cluster: LocalCluster, liar: int, told: set[str]) -> None:
    """Wait, under load, until the liar has told these lies."""
    async with asyncio.timeout(NEXT_TURN_S):
        while not told <= lies(cluster, liar).keys():  # noqa: ASYNC110 - another process prints it
            await asyncio.sleep(0.1)


async def proved_faults(cluster: LocalCluster, asked: int) -> list[ballot.FaultProved]:
    """The contradictions that are on the ledger, as one node shows them over RPC; each one is verified here."""
    session = cluster.session(asked)
    found = []
    for one in await cluster.clients[asked].events(kinds=["governance.evidence"]):
        fault = codec.decode(one.event.data, ballot.FaultProved, len(one.event.data))
        place = (fault.key, fault.height.to_bytes(8, "big"), bytes((fault.fault_kind,)))
        proof = await session.state(ballot.PROVED_FAULTS, *place)
        if proof is not None:  # certified one block later
            verify_evidence(proof.evidence, cluster.genesis.chain_id)
            assert proof.evidence.validator == fault.key
            found.append(fault)
    return found


async def until_proved(cluster: LocalCluster, asked: int) -> list[ballot.FaultProved]:
    """Wait for evidence. Only a liar that is the primary leaves any."""
    async with asyncio.timeout(NEXT_TURN_S):
        while not (found := await proved_faults(cluster, asked)):  # noqa: ASYNC110
            await asyncio.sleep(0.1)
    return found


async def sealed_by(cluster: LocalCluster, asked: int, key: bytes) -> int:
    """How many blocks of a node's chain have this validator's seal in the certificate that the node keeps."""
    status = await cluster.clients[asked].status()
    place = [one["key"] for one in status["validators"]].index(key.hex())
    count = 0
    for height in range(1, int(status["height"]) + 1):
        certificate = (await cluster.clients[asked].block(height)).certificate
        count += certificate is not None and any(seal.validator == place for seal in certificate.seals)
    return count


@pytest.mark.timeout(600)
async def test_an_equivocating_validator_causes_no_fork_and_leaves_evidence_on_chain(measured: Note) -> None:
    async with with_liar("equivocating") as cluster:
        liar, honest = sides(cluster)
        async with Load(cluster, honest) as load:
            await load.more(LOAD)
            found = await until_proved(cluster, honest[0])
            assert {fault.key for fault in found} == {key_of(cluster, liar)}, "only the liar is proved a liar"
            await until_told(cluster, liar, {"second proposal", "second seal"})

            # Two of four: perhaps it stands, perhaps the liar helps it on; it never forks.
            down = honest[2]
            await cluster.kill(down)
            await asyncio.sleep(STANDSTILL_S / 2)
            await common_chain(cluster, honest[:2])
            started_s = time.monotonic()
            await cluster.restart(down)
            measured("quorum_back_s", round(time.monotonic() - started_s, 2))
            resumed_s = await load.resumed_s(time.monotonic())
            measured("resumed_s", round(resumed_s, 2))
            await load.more(LOAD // 3)
        await load.nothing_lost(honest)
        assert resumed_s <= RESUME_S_MAX
        places = [(fault.key, fault.height, fault.fault_kind) for fault in await proved_faults(cluster, down)]
        assert len(places) == len(set(places)), "each contradiction is on the ledger once"
        assert {key for key, _, _ in places} == {key_of(cluster, liar)}
        for index in honest:
            assert (await cluster.clients[index].status())["healthy"]


async def test_a_silent_and_a_frozen_validator_halt_the_chain_until_the_latter_resumes(
    measured: Note,
) -> None:
    async with with_liar("silent") as cluster:
        liar, honest = sides(cluster)
        async with Load(cluster, honest) as load:
            await load.more(LOAD)
            await until_told(cluster, liar, {"silent"})
            for index in honest:
                peers = (await cluster.clients[index].status())["peers"]
                assert key_of(cluster, liar).hex() in [one["key"] for one in peers if one["connected"]]
            assert await sealed_by(cluster, honest[0], key_of(cluster, liar)) == 0

            down, awake = honest[2], honest[:2]
            await cluster.pause(down)
            await stands(cluster, awake, STANDSTILL_S)
            await cluster.resume(down)
            resumed_s = await load.resumed_s(time.monotonic())
            measured("resumed_after_pause_s", round(resumed_s, 2))
            await load.more(LOAD // 3)

            await cluster.kill(down)
            await stands(cluster, awake, STANDSTILL_S)
            started_s = time.monotonic()
            await cluster.restart(down)
            measured("quorum_back_s", round(time.monotonic() - started_s, 2))
            restarted_s = await load.resumed_s(time.monotonic())
            measured("resumed_after_kill_s", round(restarted_s, 2))
        await load.nothing_lost(honest)
        assert max(resumed_s, restarted_s) <= RESUME_S_MAX


@pytest.mark.parametrize(
    ("kind", "told"),
    [
        ("inventing", {"bad signature", "bad state root", "bad time", "unknown batches"}),
        ("flooding", {"votes", "tips", "questions", "requests", "batches"}),
        ("babbling", {"garbage", "forged votes", "garbage batches", "oversized", "unknown kinds"}),
    ],
)
async def test_honest_nodes_keep_committing_despite_one_byzantine_validator(
    kind: str, told: set[str], measured: Note
) -> None:
    async with with_liar(kind) as cluster:
        liar, honest = sides(cluster)
        async with Load(cluster, honest) as load:
            began_s = time.monotonic()
            await load.more(LOAD)
            measured("load_s", round(time.monotonic() - began_s, 2))
            await until_told(cluster, liar, told)
            await load.more(LOAD // 3)
            measured("told", json.dumps(lies(cluster, liar)))
        await load.nothing_lost(honest)
        # A flooder's votes contradict each other, and may be proved; nobody else is ever accused.
        assert {fault.key for fault in await proved_faults(cluster, honest[0])} <= {key_of(cluster, liar)}
