"""Each read becomes a line of the patient's accounting, decided and released, on every node, across a kill -9."""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.client import wallet as wallets
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import access, disclosures
from consilium.client.operations.consent import consent
from consilium.client.operations.records import durability, records
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access import accounting
from consilium.contracts.access.accounting import (
    Consulted,
    Decided,
    Released,
)
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.module_cluster import MODULE_LOOP, cluster as cluster, module_cluster as module_cluster

pytestmark = [pytest.mark.cluster, MODULE_LOOP, pytest.mark.extended]

TIMEOUT_S = 90.0
PASSPHRASE = "a passphrase for tests"


async def admitted(cluster: LocalCluster) -> tuple[Session, list[bytes]]:
    """A patient of institution 0 with three records, which institution 1 may read."""
    home, reader = cluster.session(0), cluster.session(1)
    patient = Wallet.create("patient")
    await records.enrol(home, "patient", patient)
    owner = cluster.session(0, patient)
    others = {cluster.institution(one).identity: cluster.clients[one] for one in (1, 2)}
    patient = await records.open_compartments(owner, patient, home.identity, lambda kept: None, others=others)
    header = HeaderFields("Observation", "1", "application/fhir+json")
    payloads = [Payload(f"note {number}".encode(), header) for number in range(3)]
    imported = await records.import_records(home, patient.identity, payloads)
    await durability.wait_until_durable(home.rpc, imported.records)
    now_ms = int(time.time() * 1000)
    await consent.grant(
        owner,
        reader.identity,
        ["TREAT"],
        not_before_ms=now_ms - 60_000,
        not_after_ms=now_ms + 3_600_000,
    )
    last = await cluster.commit(0)
    await cluster.wait_height(last.height)
    return owner, list(imported.records)


async def told(cluster: LocalCluster, node: int, patient: bytes, kind: str) -> dict[str, Any]:
    """The second event of a kind about the patient at a node, because two custodians release each record."""
    remaining = 2
    told_of = cluster.clients[node].subscribe(None, [kind], patient)
    async with asyncio.timeout(TIMEOUT_S), contextlib.aclosing(told_of):
        async for item in told_of:
            remaining -= 1
            if remaining:
                continue
            return {"height": item.cursor.height, "time_ms": item.event.time_ms, "at_s": time.monotonic()}
    raise AssertionError("the subscription ended")


async def test_a_read_logs_both_the_decision_and_the_releases(
    cluster: LocalCluster, measured: Callable[[str, object], None]
) -> None:
    owner, ids = await admitted(cluster)
    reader = cluster.session(1)
    waiting = asyncio.create_task(told(cluster, 2, owner.identity, accounting.RELEASED.name))
    asked = await access.request(reader, "TREAT", record_ids=ids)
    opened = await access.fetch(reader, asked, *cluster.clients[:2])
    read_s = time.monotonic()
    assert [one.record for one in opened] == ids
    line = await waiting
    # The figure is for people: a loaded machine must not fail the test. scripts/bench access measures it.
    measured("seconds_from_read_to_line", line["at_s"] - read_s)
    await cluster.commit(2)
    await cluster.wait_height(line["height"] + 1)
    found = await disclosures.consult(owner, owner.identity)
    decided, *releases, consulted = (one.content for one in found.lines)
    assert isinstance(decided, Decided)
    assert isinstance(consulted, Consulted)
    assert (decided.reader, decided.allow, decided.records) == (reader.identity, True, 3)
    assert all(isinstance(one, Released) for one in releases)
    assert sorted((one.custodian, one.request, one.records, one.verdict) for one in releases) == sorted(
        (cluster.institution(one).identity, asked.transaction, 3, decided.verdict) for one in (0, 1)
    )
    assert disclosures.verify(found.to_json(), cluster.genesis).lines == found.lines


async def test_a_killed_custodian_attests_its_releases_after_a_restart(cluster: LocalCluster) -> None:
    owner, ids = await admitted(cluster)
    reader = cluster.session(1)
    asked = await access.request(reader, "TREAT", record_ids=ids[:2])
    await access.fetch(reader, asked, *cluster.clients[:2])
    await cluster.kill(0)  # it gathers for a second before it speaks
    await cluster.commit(1)
    await cluster.restart(0)
    line = await told(cluster, 3, owner.identity, accounting.RELEASED.name)
    await cluster.commit(3)
    await cluster.wait_height(line["height"] + 1)
    session = Session(cluster.clients[3], cluster.genesis, owner.wallet)
    found = await disclosures.consult(session, owner.identity)
    releases = [one.content for one in found.lines if isinstance(one.content, Released)]
    assert [(one.request, one.records) for one in releases] == [(asked.transaction, 2)] * 2


async def test_a_patient_can_export_and_verify_the_accounting_of_disclosures(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    owner, ids = await admitted(cluster)
    reader = cluster.session(1)
    asked = await access.request(reader, "TREAT", record_ids=ids)
    await access.fetch(reader, asked, *cluster.clients[:2])
    wallet, secret, out = tmp_path / "ada.wallet", tmp_path / "passphrase", tmp_path / "disclosures"
    wallets.save(owner.wallet, wallet, PASSPHRASE)
    secret.write_text(PASSPHRASE)
    secret.chmod(0o600)
    await told(cluster, 0, owner.identity, accounting.RELEASED.name)
    await cluster.commit(0)

    async def run(*arguments: str, status: int = 0) -> Any:
        done = await asyncio.to_thread(CliRunner().invoke, app, ["access", *arguments, "--json"])
        assert done.exit_code == status, done.output
        return json.loads(done.stdout)

    node = ("--node", cluster.nodes[0].url())
    asking = ("accounting", *node, "--wallet", str(wallet), "--passphrase-file", str(secret))
    shown = await run(*asking, "--out", str(out), "--receipts")
    assert [one["kind"] for one in shown["lines"]] == ["decided", "released", "released", "consulted"]
    assert all(cluster.institution(one).identity.hex() in shown["lines"][0]["released_by"] for one in (0, 1))
    check = ("check", str(out), "--genesis", str(cluster.genesis_path))
    proved = await run(*check)
    assert (proved["lines"], proved["shown"], proved["receipts"]) == (4, 4, 4)
    assert proved["files"] == ["accounting.csv", "accounting.fhir.json"]
    lines = (out / "accounting.csv").read_bytes()
    (out / "accounting.csv").write_bytes(lines.replace(b"allow", b"deny "))
    assert (await run(*check, status=1))["error"]["code"] == "accounting.broken"
    (out / "accounting.csv").write_bytes(lines)
    receipts = sorted((out / "receipts").iterdir())
    receipts[0].write_bytes(receipts[1].read_bytes())
    assert (await run(*check, status=1))["error"]["code"] == "accounting.broken"
    (log,) = await run("log", *node, "--patient", owner.identity.hex())
    assert [one["records"] for one in log["released"]] == [3, 3]
