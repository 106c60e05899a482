"""Hosts whose clocks are wrong, and a custodian that is fed old blocks late."""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.node.membership.genesis import ceremony
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.cluster.processes import LOG_FILE, PROGRAM
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.server_room import CLOCK_FILE, HELD_FILE
from tests.cluster.upgrade_fixtures import forget_later_sections, node_of
from tests.support.copying import released

pytestmark = pytest.mark.extended

PROCESS = Path(__file__).parent / "server_room.py"
RAW = b'{"resourceType": "Observation"}'
HOUR_MS = 3_600_000


def put_clocks(cluster: LocalCluster, off_ms: int, *indexes: int) -> None:
    for index in indexes or range(cluster.size):
        (cluster.nodes[index].path / CLOCK_FILE).write_text(str(off_ms))


async def reads(cluster: LocalCluster, records: list[bytes], custodian: int = 0) -> sdk.reading.Asked:
    """Ask anew, and read."""
    asked = await sdk.reading.request(cluster.session(1), "TREAT", record_ids=records)
    (opened,) = await sdk.reading.fetch(cluster.session(1), asked, cluster.clients[custodian])
    assert opened.payload == RAW
    return asked


async def says(cluster: LocalCluster, index: int, note: str) -> None:
    async with asyncio.timeout(30):
        while (await cluster.clients[index].status())["clock"]["note"] != note:  # noqa: ASYNC110
            await asyncio.sleep(0.1)


async def shared_record(cluster: LocalCluster) -> tuple[Wallet, list[bytes], bytes]:
    """Node 0's institution records for Ada, and she lets node 1's read it: her wallet, the record, the consent."""
    author, ada = cluster.session(0), Wallet.create("Ada", "patient")
    await sdk.recording.enrol(author, "patient", ada)
    patient = cluster.session(0, ada)
    ada = await sdk.recording.open_compartments(patient, ada, author.identity, lambda wallet: None)
    fields = sdk.recording.HeaderFields("Observation", "1", "application/fhir+json")
    imported = await sdk.recording.import_records(author, ada.identity, [sdk.recording.Payload(RAW, fields)])
    records = imported.records
    now_ms = time.time_ns() // 1_000_000
    consent, _ = await sdk.consenting.grant(
        patient,
        cluster.session(1).identity,
        ["TREAT"],
        not_before_ms=now_ms - HOUR_MS,
        not_after_ms=now_ms + 24 * HOUR_MS,
    )
    return ada, list(records), consent


async def test_wrong_clocks_do_not_block_reads_and_stale_custodians_release_nothing() -> None:
    async with LocalCluster(4, program=lambda node: (sys.executable, str(PROCESS))) as cluster:
        now_ms = time.time_ns() // 1_000_000
        ada, records, consent = await shared_record(cluster)
        await reads(cluster, records)

        # One host is wrong: it is told so, and goes on giving.
        put_clocks(cluster, 600_000, 0)
        await says(cluster, 0, "this clock is 600 s ahead of 3 of 4 validators")
        await reads(cluster, records)
        status = await cluster.clients[0].status()
        assert (status["healthy"], round(status["clock"]["ahead_ms"], -4)) == (True, 600_000)

        # All of them jump eight hours ahead, and back.
        put_clocks(cluster, 8 * HOUR_MS)
        await says(cluster, 0, "")
        async with asyncio.timeout(30):
            while await cluster.session(1).tip_ms() < now_ms + 7 * HOUR_MS:
                with suppress(Refused):  # it was signed before the jump, and is over
                    await cluster.commit(1)
        await reads(cluster, records)
        put_clocks(cluster, 0)
        decided = await reads(cluster, records)

        # Blocks reach the custodian late: what a patient took back in one of them is not given out.
        held = cluster.nodes[0].path / HELD_FILE
        held.touch()
        await sdk.consenting.revoke(cluster.session(2, ada), consent)
        with pytest.raises(Refused) as refused:
            await sdk.reading.fetch(cluster.session(1), decided, cluster.clients[0])
        assert refused.value.code == "custodian.stale"
        held.unlink()
        async with asyncio.timeout(30):
            while refused.value.code == "custodian.stale":
                with pytest.raises(Refused) as refused:
                    await sdk.reading.fetch(cluster.session(1), decided, cluster.clients[0])
        assert refused.value.code == "access.consent_ended"


async def test_custodians_can_check_freshness_with_first_release_validators(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(ceremony, "first_rules", list)  # founded as the first release founded
    old = node_of(released())

    def program(node: NodeFolder) -> Sequence[str]:
        return PROGRAM if node.index in (0, 1) else old

    async with LocalCluster(4, program=program, prepare=configured_as_then) as cluster:
        _, records, _ = await shared_record(cluster)
        await reads(cluster, records)
        clock = (await cluster.clients[0].status())["clock"]
        assert (clock["quorum"], clock["confirmed_age_ms"] is not None) == (False, True)
        assert all(
            "p2p.fault" not in (node.path / LOG_FILE).read_text(encoding="utf-8") for node in cluster.nodes
        )


def configured_as_then(cluster: LocalCluster) -> None:
    for node in cluster.nodes[2:]:
        forget_later_sections(node)
