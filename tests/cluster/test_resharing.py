"""Shares, header keys and conditions outlive lost disks and a leaving member, on real nodes."""

from __future__ import annotations

import asyncio
import shutil

import pytest

from consilium import sdk
from consilium.cli.node.repair import outstanding
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.records import records, sharings
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.founded_network import command

pytestmark = pytest.mark.cluster

PATIENT = Retry(first_s=0.25, within_s=120)


async def wait_repaired(cluster: LocalCluster) -> None:
    await cluster.wait_level()
    height, attempts = await cluster.height(0), PATIENT.schedule()
    while any(left := [outstanding(await client.status(), height) for client in cluster.clients]):
        assert await attempts.pause(), (left, [cluster.log(index) for index in range(4)])


async def lose_disk(cluster: LocalCluster, index: int) -> None:
    await cluster.kill(index)
    folder = cluster.nodes[index].path
    shutil.rmtree(folder / "data")
    await command("node", "join", folder, "--genesis", cluster.genesis_path, "--data-lost")
    await cluster.restart(index)


@pytest.mark.timeout(400)
async def test_a_conditional_consent_works_after_every_original_custodian_has_gone() -> None:
    settings = {"custodian": {"repair": True, "repair_delay_ms": 6_000}}
    async with LocalCluster(4, settings=settings) as cluster:
        ids = [cluster.institution(index).identity for index in range(4)]
        await cluster.stop_node(2)  # It misses its shares and the conditions.
        wallet = Wallet.create("ada", "patient")
        await sdk.records.enrol(cluster.session(0), "patient", wallet)
        others = dict(zip(ids[1:3], cluster.clients[1:3], strict=True))
        wallet = await sdk.records.open_compartments(
            cluster.session(0, wallet), wallet, ids[0], lambda _: None, others=others
        )
        patient = cluster.session(0, wallet)
        general, _, _ = await sdk.records.general_compartment(patient, wallet.identity)
        wallet, _ = await sdk.epochs.begin_epoch(
            patient,
            wallet,
            general,
            lambda _: None,
            custodians=ids[:1],
            threshold=1,
            to={ids[0]: patient.rpc},
        )
        payloads = [
            Payload(kind.encode(), HeaderFields(kind, "1", "text/plain"))
            for kind in ("Observation", "Condition")
        ]
        await sdk.records.import_records(cluster.session(0), wallet.identity, payloads)
        permit = Provision(0, "permit", [ids[3]], ["TREAT"], [general], 0, sdk.consent.FOREVER, True)
        await sdk.consent.grant_provisions(patient, [permit], conditions=[Condition(0, ["Observation"])])

        async def epoch() -> records.Epoch:
            return await patient.state(records.EPOCHS, general, records.epoch_bytes(1))

        async def read() -> list[bytes]:
            asked = await sdk.access.request(cluster.session(3), "TREAT", compartments=[general])
            return [one.payload for one in await sdk.access.fetch(cluster.session(3), asked)]

        point = (await epoch()).point
        await cluster.restart(2)
        await wait_repaired(cluster)
        assert ((await epoch()).threshold, len((await epoch()).custodians)) == (2, 3)
        assert await read() == [b"Observation"]
        await sdk.records.deliver_shares(patient, wallet, dict(zip(ids, cluster.clients, strict=True)))

        await command("governance", "leaving", "--node", cluster.nodes[0].path)
        await wait_repaired(cluster)
        assert sorted((await epoch()).custodians) == sorted(ids[1:])
        assert (await cluster.clients[0].status())["custodian"]["compartments"] == 1  # the ended, empty epoch

        for index in (1, 2):
            await lose_disk(cluster, index)
            assert (await command("node", "wait-repaired", cluster.nodes[index].path, "--timeout", 120))[
                "repaired"
            ]
        await cluster.wait_level()
        history = await patient.state(sharings.SHARINGS, general, records.epoch_bytes(1))
        assert ((await epoch()).point, history.former) == (point, ids[:1])
        asked = await sdk.access.request(cluster.session(3), "TREAT", compartments=[general])
        await cluster.kill(3)
        opened = await sdk.access.fetch(cluster.session(1, cluster.institution(3)), asked)
        assert [one.payload for one in opened] == [b"Observation"]

        verdict, _ = await sdk.erasure.request(patient, "consent-withdrawn", compartment=general)
        await cluster.restart(3)
        attempts = PATIENT.schedule()
        while not (await sdk.erasure.status(patient, verdict.erasure)).complete:
            assert await attempts.pause()
        certificate = await sdk.erasure.certificate(patient, verdict.erasure)
        key = sdk.erasure_certificate.verify_certificate(certificate, cluster.genesis).keys[1]
        assert (key.former, key.destroyed) == ((ids[0],), True)
        await wait_repaired(cluster)
        counts = await asyncio.gather(*(client.status() for client in cluster.clients))
        assert [one["custodian"]["compartments"] for one in counts] == [0, 8, 8, 8]
