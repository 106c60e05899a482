"""Shares, header keys and conditions outlive lost disks and a leaving member, on real nodes."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import closing

import pytest

from consilium import sdk
from consilium.client.crypto.envelope import HeaderFields, envelope_digest
from consilium.client.operations.records.records import Payload
from consilium.client.rpc.results import Released
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.records import records, sharings
from consilium.node.custody.custodian import Custodian
from consilium.node.custody.receipt_custodian import ReceiptCustodian
from consilium.node.stores.encryption import SHARES, VAULT, with_encryption
from consilium.runtime.clock import wall_ms
from consilium.storage.kv import MemoryKV
from consilium.storage.leveldb import LevelKV
from consilium.storage.releases import ReleaseJournal
from consilium.storage.shares import ShareVault
from consilium.storage.vault.disk import Vault
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.founded_network import command
from tests.cluster.resharing_fixtures import PASSPHRASE, PATIENT, wait_repaired
from tests.web.conftest import client, node_program, run_node, web_packages  # noqa: F401

pytestmark = [pytest.mark.cluster, pytest.mark.extended]


async def lose_disk(cluster: LocalCluster, index: int) -> None:
    await cluster.kill(index)
    folder = cluster.nodes[index].path
    shutil.rmtree(folder / "data")
    await command("node", "join", folder, "--genesis", cluster.genesis_path, "--data-lost")
    await cluster.restart(index)


async def release_without_a_node(cluster: LocalCluster, index: int, asked: sdk.access.Asked) -> Released:
    """Release from a stopped node's stores, as a custodian that reads the ledger through receipts."""
    data, wallet = cluster.nodes[index].path / "data", cluster.institution(index)
    chain_id = cluster.genesis.chain_id
    with closing(LevelKV(data / "shares")) as share_disk, closing(LevelKV(data / "vault")) as vault_disk:
        shares = ShareVault(with_encryption(share_disk, wallet, SHARES))
        vault = Vault(with_encryption(vault_disk, wallet, VAULT), envelope_digest)

        def build(ledger) -> Custodian:
            return Custodian(
                wallet=wallet,
                chain_id=chain_id,
                ledger=ledger,
                shares=shares,
                received_store=shares,
                envelopes=vault,
                journal=ReleaseJournal(MemoryKV()),
                staleness_max_ms=60_000,
                clock_ms=wall_ms,
            )

        custodian = ReceiptCustodian(cluster.genesis, cluster.clients[:index], wallet.identity, build)
        signature = wallet.signing.sign(sdk.access.release_digest(chain_id, asked.transaction, 0))
        return await custodian.release(asked.transaction, 0, signature)


@pytest.mark.timeout(400)
async def test_a_conditional_consent_works_after_every_original_custodian_has_gone(client) -> None:  # noqa: F811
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
        imported = await sdk.records.import_records(cluster.session(0), wallet.identity, payloads)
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
        await wait_repaired(cluster)  # Node 3 must store its new share before it is killed.
        history = await patient.state(sharings.SHARINGS, general, records.epoch_bytes(1))
        assert ((await epoch()).point, history.former) == (point, ids[:1])
        asked = await sdk.access.request(cluster.session(3), "TREAT", record_ids=imported.records[:1])
        await cluster.wait_level()
        await cluster.kill(3)
        opened = await sdk.access.fetch(cluster.session(1, cluster.institution(3)), asked)
        assert [one.payload for one in opened] == [b"Observation"]
        assert len((await release_without_a_node(cluster, 3, asked)).envelopes) == 1
        browser = {
            "genesis": cluster.genesis_path.read_text("utf-8"),
            "nodes": [one.urls[0] for one in cluster.clients[:3]],
            "passphrase": PASSPHRASE,
            "file": wallet.sealed(PASSPHRASE).hex(),
        }
        named = [one.hex() for one in imported.records]
        assert await asyncio.to_thread(client, "payloads", records=named, **browser) == [
            "Observation",
            "Condition",
        ]

        verdict, _ = await sdk.erasure.request(patient, "consent-withdrawn", compartment=general)
        await cluster.restart(3)
        attempts = PATIENT.schedule()
        while not (await sdk.erasure.status(patient, verdict.erasure)).complete:
            assert await attempts.pause()
        certificate = await sdk.erasure.certificate(patient, verdict.erasure)
        key = sdk.erasure_certificate.verify_certificate(certificate, cluster.genesis).keys[1]
        assert (key.former, key.destroyed) == ((ids[0],), True)
        keys = await asyncio.to_thread(client, "erasedKeys", erasure=verdict.erasure.hex(), **browser)
        assert (keys[1]["former"], keys[1]["isDestroyed"]) == ([ids[0].hex()], True)
        await wait_repaired(cluster)
        counts = await asyncio.gather(*(node.status() for node in cluster.clients))
        assert [one["custodian"]["compartments"] for one in counts] == [0, 8, 8, 8]
