"""Four hospitals that are set up as operators do it, in unrelated folders. Each program knows only its own node."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.context.nodes import target
from consilium.cli.main import app
from consilium.client.rpc.proxy import PIECE_BYTES_MAX
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.runtime.net.ports import Reservation
from consilium.testkit.cluster import processes
from tests.cluster.endpoint import Endpoint, endpoint_at
from tests.cluster.test_fhir_writing import anchored, send

NAMES = ("west", "north", "south", "east")
WITHIN_S = 90.0
PULSE = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}
HIV = {"coding": [{"system": "http://snomed.info/sct", "code": "86406008"}]}

Hospitals = dict[str, Path]


def run(*words: object) -> Any:
    done = CliRunner().invoke(app, [*map(str, words), "--json"])
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout)


async def command(*words: object) -> Any:
    return await asyncio.to_thread(run, *words)


async def wait_healthy(folder: Path) -> None:
    async with asyncio.timeout(WITHIN_S):
        while True:
            try:
                status = await target(str(folder)).status()
                if status["healthy"] and all(one["connected"] for one in status["validators"]):
                    return
            except Refused as refusal:
                if refusal.code != "rpc.unreachable":
                    raise
            await asyncio.sleep(0.1)


def stop(child: processes.Child) -> None:
    child.mark.send(signal.SIGKILL)
    child.wait(WITHIN_S)


@pytest.fixture(scope="module")
def hospitals(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospitals]:
    """Follows "Create a network" in docs/guides/users/cli.md. The operators exchange only their cards and the
    genesis document."""
    folders = {name: tmp_path_factory.mktemp(name) / "srv" / "node" for name in NAMES}
    mail = tmp_path_factory.mktemp("mail")
    with ExitStack() as stack:
        reserved = stack.enter_context(Reservation(2 * len(NAMES)))
        addresses = (f"127.0.0.1:{port}" for port in reserved.ports)
        for name, folder in folders.items():
            folder.parent.mkdir()
            p2p = next(addresses)
            places = ("--address", p2p, "--listen", p2p, "--rpc", next(addresses))
            run("node", "init", folder, "--name", name, *places, "--generate-passphrase")
        cards = [shutil.copy(folder / "card.json", mail / f"{name}.json") for name, folder in folders.items()]
        run("network", "found", *cards, "--issuer", NAMES[-1], "--out", mail / "genesis.json")
        reserved.yield_to_nodes()
        for folder in folders.values():
            run("node", "join", folder, "--genesis", mail / "genesis.json", *cards)
            stack.callback(stop, processes.start_node(folder, owned=True))
        for folder in folders.values():
            asyncio.run(wait_healthy(folder))
        yield folders


@asynccontextmanager
async def session_at(folder: Path, wallet: Wallet | None = None) -> AsyncIterator[sdk.Session]:
    node = target(str(folder))
    async with sdk.connect(node.url, wallet or node.institution(), token=node.token) as session:
        yield session


@asynccontextmanager
async def gateway_at(folder: Path) -> AsyncIterator[Endpoint]:
    doctor = Wallet.create("Kim", "practitioner")
    async with session_at(folder) as session:
        await sdk.records.enrol(session, "practitioner", doctor)
    async with endpoint_at(
        folder, doctor.identity, {**os.environ, "CONSILIUM_GATEWAY_PORT": "0"}
    ) as endpoint:
        yield endpoint


def chart(number: int) -> dict[str, Any]:
    """A patient, a pulse and an HIV diagnosis."""
    urls = [f"urn:uuid:00000000-0000-4000-8000-{number:010}{entry:02}" for entry in range(3)]
    subject = {"subject": {"reference": urls[0]}}
    resources = [
        {
            "resourceType": "Patient",
            "identifier": [{"type": {"text": "MRN"}, "system": "urn:ward", "value": str(number)}],
            "name": [{"family": f"Example{number}", "given": ["Ada"]}],
            "birthDate": f"198{number}-01-02",
        },
        {"resourceType": "Observation", "status": "final", "code": PULSE, "valueInteger": 72, **subject},
        {"resourceType": "Condition", "code": HIV, **subject},
    ]
    entries = [
        {"fullUrl": url, "resource": one, "request": {"method": "POST", "url": one["resourceType"]}}
        for url, one in zip(urls, resources, strict=True)
    ]
    return {"resourceType": "Bundle", "type": "transaction", "entry": entries}


async def permit(folder: Path, patient: str, reader: str, *conditions: str) -> None:
    kept = folder / "patients"
    wallet = ("--wallet", kept / patient, "--passphrase-file", kept / "passphrase")
    terms = ("--grantee", reader, "--class", "all", "--until", "30d", *conditions)
    await command("consent", "grant", "--node", folder, *wallet, *terms, "--yes")


async def import_chart(folder: Path, number: int, scratch: Path) -> str:
    file = scratch / "chart.json"
    file.write_text(json.dumps(chart(number)))
    (imported,) = await command(
        "records", "import", file, "--node", folder, "--patients", folder / "patients"
    )
    assert imported["unserved"] == []
    return imported["patient"]


async def test_a_gateway_reads_the_sensitive_chart_that_another_gateway_wrote(hospitals: Hospitals) -> None:
    async with gateway_at(hospitals["west"]) as west, gateway_at(hospitals["north"]) as north:
        written = await send(west, "POST", "", chart(1), 200)
        patient, _, condition = (
            one["response"]["location"].split("/_history")[0] for one in written["entry"]
        )
        await anchored(west, condition)
        await permit(hospitals["west"], patient.removeprefix("Patient/"), "north")

        found = [one["resource"] for one in (await north.get(f"{patient}/$everything"))["entry"]]
        assert [one["code"] for one in found if one["resourceType"] == "Condition"] == [HIV]
        assert [one["valueInteger"] for one in found if one["resourceType"] == "Observation"] == [72]

        async with aiohttp.request("GET", north.url.removesuffix("/fhir") + "/metrics") as answer:
            metrics = (await answer.text()).splitlines()
        assert 'consilium_gateway_responses_total{status="200"} 1.0' in metrics
        assert "consilium_gateway_healthy 1.0" in metrics


async def test_a_consents_conditions_reach_every_custodian(hospitals: Hospitals, tmp_path: Path) -> None:
    patient = await import_chart(hospitals["north"], 2, tmp_path)
    # Of these three readers, two are custodians of the diagnosis and one is not.
    for reader in ("west", "south", "east"):
        await permit(hospitals["north"], patient, reader, "--type", "Condition")
        out = tmp_path / reader
        read = await command(
            "records", "read", "--node", hospitals[reader], "--patient", patient, "--out", out
        )
        assert [one["resource_type"] for one in read["records"]] == ["Condition"]


async def test_a_large_sensitive_file_arrives_in_pieces(hospitals: Hospitals, tmp_path: Path) -> None:
    patient = await import_chart(hospitals["south"], 3, tmp_path)
    await permit(hospitals["south"], patient, "north")
    scan = tmp_path / "scan.dcm"
    scan.write_bytes(os.urandom(2 * PIECE_BYTES_MAX + 1))
    sent = await command(
        "records", "send", scan, "--node", hospitals["south"], "--patient", patient, "--class", "hiv"
    )
    record = bytes.fromhex(sent["record"])
    async with session_at(hospitals["north"]) as session:
        await session.rpc.wait(bytes.fromhex(sent["transaction"]), certified=True)
        # Without `with_files` the record is read into memory.
        slices = sdk.charts.read_records(session, (), "TREAT", [record])
        assert [one.payload async for part in slices for one in part.opened] == [scan.read_bytes()]
        file = await sdk.files.read(session, (), "TREAT", record, tmp_path / "copy.dcm")
        assert file.path.read_bytes() == scan.read_bytes()


async def test_a_program_hands_out_key_shares_through_its_own_node(hospitals: Hospitals) -> None:
    wallets = [Wallet.create("Ada", "patient")]
    async with session_at(hospitals["east"]) as east:
        bundle = json.dumps(chart(4)).encode()
        recorded = await sdk.fhir.import_bundle(east, wallets[0], bundle, save=wallets.append)
        assert recorded.unserved == ()
        async with sdk.custodians(east) as custodians:
            names = [(await one.status())["name"] for one in custodians]
        assert (names[0], sorted(names)) == ("east", sorted(NAMES))
    async with session_at(hospitals["south"], wallets[-1]) as ada:
        await ada.rpc.wait(recorded.transactions[-1], certified=True)
        slices = sdk.charts.read_records(ada, (), "PATRQT", recorded.records)
        assert {one.record async for part in slices for one in part.opened} == set(recorded.records)


async def test_every_institution_answers_a_patients_question(hospitals: Hospitals, tmp_path: Path) -> None:
    patient = await import_chart(hospitals["west"], 5, tmp_path)
    kept = hospitals["west"] / "patients"
    wallet = ("--wallet", kept / patient, "--passphrase-file", kept / "passphrase")
    answers = await command("patients", "seen", "--node", hospitals["west"], *wallet)
    assert len({one["institution"] for one in answers}) == len(NAMES)
