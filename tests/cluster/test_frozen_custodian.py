"""A frozen node holds its connections and answers nothing: clients go on without it, soon."""

from __future__ import annotations

import asyncio
import time

import pytest

from consilium import sdk
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import access
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import CLASSES
from consilium.testkit.local_cluster import LocalCluster

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240), pytest.mark.extended]

HOME, FROZEN, READER = 0, 1, 2
RAW = b'{"resourceType": "Observation"}'
HEADER = HeaderFields("Observation", "1", "application/fhir+json")
SOON_S = 15.0
"""On a busy machine; who waits for the frozen node waits twice as long."""


async def test_reads_and_rpc_calls_succeed_while_one_custodian_is_frozen() -> None:
    async with LocalCluster(nodes=4) as cluster:
        home, reader = cluster.session(HOME), cluster.session(READER)
        ada = Wallet.create("Ada", "patient")
        await records.enrol(home, "patient", ada)
        patient = cluster.session(HOME, ada)
        others = {cluster.institution(one).identity: cluster.clients[one] for one in (FROZEN, READER)}
        ada = await records.open_compartments(patient, ada, home.identity, lambda kept: None, others=others)
        imported = await records.import_records(
            home,
            ada.identity,
            [Payload(RAW, HEADER, (code,)) for code in CLASSES[:2]],
            class_map=await records.class_map_from(home, ada),
            vaults=[cluster.clients[one] for one in (FROZEN, READER)],
        )
        now_ms = time.time_ns() // 1_000_000
        await sdk.consent.grant(
            patient,
            reader.identity,
            ["TREAT"],
            compartments=sdk.consent.EVERYTHING,
            not_before_ms=now_ms - 60_000,
            not_after_ms=now_ms + 3_600_000,
        )
        asked = await access.request(reader, "TREAT", record_ids=imported.records)
        assert asked.allowed
        await cluster.wait_height((await cluster.commit(HOME)).height)
        await cluster.pause(FROZEN)
        custodians = [cluster.clients[one] for one in (FROZEN, HOME, READER)]
        async with asyncio.timeout(SOON_S):
            opened = await access.fetch(reader, asked, *custodians)
        assert sorted(one.record for one in opened) == sorted(imported.records)
        async with (
            asyncio.timeout(SOON_S),
            sdk.RpcClient([cluster.clients[one].urls[0] for one in (FROZEN, HOME)]) as client,
        ):
            assert (await client.status())["height"] > 0
        await cluster.resume(FROZEN)
