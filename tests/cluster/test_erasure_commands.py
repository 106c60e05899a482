"""`consilium erasure` against a real node: ordered, held, listed, certified, and the certificate verified offline."""

from __future__ import annotations

import asyncio
import hashlib
import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.client import wallet as wallets
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import charts, erasure
from consilium.client.operations.records import records
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.client.wallet.file import LOCAL_COST
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import node_config
from consilium.contracts.kernel.classes import HIV
from consilium.database import open_database
from consilium.ingest.matching.journal import IntakeJournal
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

STATUS_POLL = Retry(first_s=0.5)
PASSPHRASE = "a passphrase for a test"


def damage(file: Path) -> None:
    raw = bytearray(file.read_bytes())
    raw[len(raw) // 2] ^= 1
    file.write_bytes(raw)


async def run(*arguments: str, status: int = 0) -> Any:
    done = await asyncio.to_thread(CliRunner().invoke, app, [*arguments, "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


async def wait_complete(*arguments: str) -> None:
    """Wait until every holder has attested an erasure. Only the test's own timeout limits the wait."""
    await STATUS_POLL.poll(lambda: run("erasure", "status", *arguments), lambda status: status["complete"])


async def shown(*arguments: str) -> str:
    done = await asyncio.to_thread(CliRunner().invoke, app, [*arguments])
    assert done.exit_code == 0, done.output
    return done.stdout


async def test_the_cli_takes_an_erasure_from_its_order_to_a_verified_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    async with LocalCluster(1) as cluster:
        node = str(cluster.nodes[0].path)
        hospital = cluster.session(0)
        patient = Wallet.create("ada", "patient")
        await records.enrol(hospital, "patient", patient)
        owner = cluster.session(0, patient)
        patient = await records.open_compartments(owner, patient, hospital.identity, lambda kept: None)
        imported = await records.import_records(
            hospital,
            patient.identity,
            [Payload(b"{}" * 50, HeaderFields("Binary", str(n), "x")) for n in range(2)],
        )
        await cluster.commit(0)
        wallet = tmp_path / "ada.wallet"
        wallets.save(patient, wallet, PASSPHRASE, LOCAL_COST)
        sign = ("--node", node, "--wallet", str(wallet))
        first, second = (one.hex() for one in imported.records)

        held = await run(
            "erasure", "hold", "--node", node, "--patient", patient.identity.hex(),
            "--basis", "legal-obligation", "--until", "30d",
        )  # fmt: skip
        kept = await run("erasure", "request", *sign, "--record", first, "--basis", "objected", status=1)
        assert (kept["outcome"], kept["kept"][0]["hold"]) == ("refused", held["hold"])
        await run("erasure", "lift", held["hold"], "--node", node)
        ordered = await run(
            "erasure", "request", "--node", node, "--patient", patient.identity.hex(),
            "--record", first, "--basis", "recorded-in-error",
        )  # fmt: skip
        assert ordered["outcome"] == "pending"
        early = await run("erasure", "enact", ordered["erasure"], "--node", node, status=1)
        assert early["error"]["code"] == "erasure.contestable"
        await run("erasure", "contest", ordered["erasure"], *sign)

        erased = await run("erasure", "request", *sign, "--record", second, "--basis", "objected")
        assert erased["outcome"] == "carried-out"
        await wait_complete(erased["erasure"], "--node", node)
        listed = await run("erasure", "list", "--node", node, "--patient", patient.identity.hex())
        assert [one["outcome"] for one in listed] == ["refused", "contested", "carried-out"]
        lines = await run("records", "list", "--node", node, "--patient", patient.identity.hex())
        assert [line["erased"] for line in lines] == [False, True]

        file = str(tmp_path / "ada.erasure")
        made = await run("erasure", "certificate", erased["erasure"], "--node", node, "--out", file)
        assert made["complete"]
        again = ("erasure", "certificate", erased["erasure"], "--node", node, "--out", file)
        assert (await run(*again, status=2))["error"]["code"] == "cli.unwritable"
        words = await shown("erasure", "status", erased["erasure"], "--node", node)
        assert "1 of 1 holders attested" in words
        genesis = cluster.genesis_path.read_bytes()

    (tmp_path / "genesis.json").write_bytes(genesis)
    verify = ("erasure", "verify", file, "--genesis", str(tmp_path / "genesis.json"))
    proved = await run(*verify)
    assert (proved["valid"], proved["complete"], proved["records"]) == (True, True, [second])
    assert {"claims", "prescription"} <= set(proved["unaffected"])
    description = await shown(*verify)
    assert "covers only chart records" in description
    assert "Complete." in description
    damage(Path(file))
    assert "error" in await run(*verify, status=1)


async def test_the_identity_mapping_is_destroyed_only_after_the_whole_patient_is_erased(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    async with LocalCluster(3) as cluster:
        folder = cluster.nodes[0].path
        node = ("--node", str(folder))
        bundle, patients = tmp_path / "ada.json", tmp_path / "patients"
        bundle.write_bytes(generate_bundle(11, 5))
        bring = ("records", "import", str(bundle), *node, "--patients", str(patients))
        (imported,) = await run(*bring)
        ada = imported["patient"]
        (wallet,) = patients.glob("*.wallet")
        person = wallet.stem.partition("-")[2]
        mapping = [person.encode(), bytes.fromhex(ada), hashlib.sha256(bundle.read_bytes()).digest()]

        def is_known() -> bool:
            config = node_config(folder)
            with open_database(config, open_wallet(config)) as database:
                return IntakeJournal(database).find_person(bytes.fromhex(ada)) is not None

        unlink = ("erasure", "unlink", *node, "--patient", ada, "--patients", str(patients))
        assert (await run(*unlink, status=1))["error"]["code"] == "erasure.mapping_needed"
        one = ("--record", imported["records"][0], "--basis", "objected")
        sign = (*node, "--wallet", str(wallet))
        await run("erasure", "request", *sign, *one)
        await cluster.commit(0)
        assert (await run(*unlink, status=1))["error"]["code"] == "erasure.mapping_needed"
        assert is_known()

        erased = await run("erasure", "request", *sign, "--basis", "consent-withdrawn")
        await wait_complete(erased["erasure"], *node)
        assert not is_known()  # The node erased her before it attested.
        done = await run(*unlink)
        assert done == {"patient": ada, "person": True, "imports": 1, "wallet": str(wallet)}
        assert list(patients.iterdir()) == []
        raw = b"".join(one.read_bytes() for one in (folder / "database").iterdir())
        assert not [one for one in mapping if one in raw]
        for file in folder.rglob("*"):  # nor does anything else of the node know the person
            assert not file.is_file() or person.encode() not in file.read_bytes()
        assert (await run(*unlink))["person"] is False
        assert "has no data that identifies" in await shown(*unlink)

        # Who comes again is a stranger.
        (again,) = await run(*bring)
        assert again["patient"] != ada


@pytest.mark.extended
async def test_the_erasure_of_a_category_creates_its_next_key(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
    async with LocalCluster(1) as cluster:
        node, hospital, patient = (
            str(cluster.nodes[0].path),
            cluster.session(0),
            Wallet.create("ada", "patient"),
        )
        await records.enrol(hospital, "patient", patient)
        owner, wallet_file = cluster.session(0, patient), tmp_path / "ada.wallet"
        patient = await records.open_compartments(owner, patient, hospital.identity, lambda kept: None)
        wallets.save(patient, wallet_file, PASSPHRASE, LOCAL_COST)
        class_map = await records.class_map_from(owner, patient)
        compartment, signer = class_map.compartment(HIV), ("--node", node, "--wallet", str(wallet_file))
        await run("erasure", "request", *signer, "--compartment", compartment.hex(), "--basis", "objected")
        assert wallets.load(wallet_file, PASSPHRASE).compartment_secret(compartment, 1) is not None
        diagnosis = Payload(b"B20", HeaderFields("Binary", "1", "text/plain"), (HIV,))
        await records.import_records(hospital, patient.identity, [diagnosis], class_map=class_map)
        await cluster.commit(0)
        chart = await charts.read_chart(owner, owner.rpc, "PATRQT", patient.identity)
        assert [record.payload for record in chart.opened] == [b"B20"]

        # Release 0.4.0 erased a category without creating its next key.
        await erasure.request(owner, "objected", compartment=compartment)
        listing = ("records", "list", "--node", node, "--patient", patient.identity.hex())
        assert "keys renew" in (await asyncio.to_thread(CliRunner().invoke, app, listing)).output
        await run("keys", "renew", compartment.hex(), *signer)
        assert "keys renew" not in (await asyncio.to_thread(CliRunner().invoke, app, listing)).output
