"""All keys of one of four nodes change while people write and read: nothing is lost, and nobody waits for long."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import ssl
import time
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli import main
from consilium.client.operations.charts.charts import read_chart
from consilium.client.wallet import Wallet
from consilium.config.editor import change_config
from consilium.ingest.importer import open_chart
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.cluster.load import RESUME_S_MAX, Load
from tests.support.servers.certificates import self_signed

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

CHANGED = 0
WAIT_S = 60.0
PAUSE_S = 2.0
"""The pause between two writes at a node, and between two reads of the chart."""


def with_certificate(cluster: LocalCluster) -> None:
    """Before the nodes run."""
    folder = cluster.nodes[CHANGED].path
    self_signed(folder)
    change_config(
        folder / "consilium.toml", {"rpc.tls_certificate": "certificate.pem", "rpc.tls_key": "key.pem"}
    )


async def run(*arguments: str) -> None:
    done = await asyncio.to_thread(CliRunner().invoke, main.app, [*arguments])
    assert done.exit_code == 0, done.output


def shown(port: int) -> str:
    return ssl.get_server_certificate(("127.0.0.1", port))


class Readers:
    """Somebody who reads a patient's chart again and again, by way of another node."""

    def __init__(self, read: Callable[[], Any]) -> None:
        self._read = read
        self.times: list[float] = []
        self.refused: set[str] = set()

    async def run(self) -> None:
        while True:
            try:
                assert await self._read()
                self.times.append(time.monotonic())
            except (Refused, TimeoutError) as refusal:
                self.refused.add(str(refusal))
            await asyncio.sleep(PAUSE_S)


async def test_a_nodes_keys_can_be_rotated_under_load(
    tmp_path: Path, measured: Callable[[str, object], None]
) -> None:
    async with LocalCluster(nodes=4, prepare=with_certificate) as cluster:
        node = cluster.nodes[CHANGED]
        folder, place = node.path, str(node.path)
        ada = cluster.session(0, Wallet.create("ada", "patient"))
        wallet = await open_chart(cluster.session(0), ada, lambda _: None, cluster.clients[:3])
        ada = cluster.session(0, wallet)
        clinic = cluster.session(2)
        await sdk.fhir.import_bundle(cluster.session(0), ada.wallet, generate_bundle(1, 5), cluster.clients)
        await sdk.consent.grant(ada, clinic.identity, ["TREAT"], not_after_ms=sdk.consent.FOREVER)
        readers = Readers(lambda: read_chart(clinic, cluster.clients, "TREAT", ada.identity))
        reading = asyncio.create_task(readers.run())
        began_s = time.monotonic()
        async with Load(cluster, [0, 1, 2, 3], PAUSE_S) as load:
            await load.more(4, WAIT_S)

            port = int(node.url().rpartition(":")[2])
            before = await asyncio.to_thread(shown, port)
            (tmp_path / "renewed").mkdir()
            for made, name in zip(
                self_signed(tmp_path / "renewed"), ("certificate.pem", "key.pem"), strict=True
            ):
                shutil.copy(made, folder / name)
            pid = cluster.pid(CHANGED)
            assert pid is not None
            os.kill(pid, signal.SIGHUP)
            async with asyncio.timeout(WAIT_S):
                while await asyncio.to_thread(shown, port) == before:  # noqa: ASYNC110 - another process decides it
                    await asyncio.sleep(0.1)
            measured("certificate taken after s", round(time.monotonic() - began_s, 1))

            changing_s = time.monotonic()
            await run("keys", "replace", "--node", place)
            measured("signing key replaced in s", round(time.monotonic() - changing_s, 1))
            changing_s = time.monotonic()
            await run("node", "new-key", place)
            measured("node's key replaced in s", round(time.monotonic() - changing_s, 1))
            await load.more(8, WAIT_S)
        ended_s = time.monotonic()
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)

        commits = [began_s, *sorted(at_s for at_s, _ in load.acknowledged)]
        pause_s = max(later - earlier for earlier, later in pairwise(commits))
        reads = [began_s, *readers.times, ended_s]
        unread_s = max(later - earlier for earlier, later in pairwise(reads))
        measured("longest pause between commits, s", round(pause_s, 2))
        measured("longest time without a chart read, s", round(unread_s, 2))
        measured("commits", len(load.acknowledged))
        measured("charts read", len(readers.times))
        measured("readings refused", sorted(readers.refused))
        assert pause_s < RESUME_S_MAX
        await load.nothing_lost(range(4))
        assert cluster.pid(CHANGED) == pid
        assert await read_chart(clinic, cluster.clients, "TREAT", ada.identity)
        status = await cluster.clients[CHANGED].status()
        assert status["voting"]["silent"] == ""
        assert status["failing"] == []
        await cluster.kill(3)  # of the three that are left, every one must vote
        await cluster.commit(1, timeout_s=WAIT_S)
        await cluster.restart(3)
