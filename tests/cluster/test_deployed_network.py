"""Four hospitals that are set up as operators do it, in unrelated folders. Each program knows only its own node."""

from __future__ import annotations

import json
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

from consilium import sdk
from consilium.client.rpc.proxy import PIECE_BYTES_MAX
from consilium.client.wallet import Wallet
from tests.cluster.deployed_network_fixtures import HIV, NAMES, chart, import_chart, permit
from tests.cluster.endpoint import Endpoint, endpoint_at
from tests.cluster.fhir_writing_fixtures import anchored, send
from tests.cluster.founded_network import command, founded, session_at

pytestmark = pytest.mark.extended

Hospitals = dict[str, Path]


@pytest.fixture(scope="module")
def hospitals(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hospitals]:
    with founded(tmp_path_factory, NAMES, NAMES[-1:]) as network:
        yield network.folders


@asynccontextmanager
async def gateway_at(folder: Path) -> AsyncIterator[Endpoint]:
    doctor = Wallet.create("Kim", "practitioner")
    async with session_at(folder) as session:
        await sdk.records.enrol(session, "practitioner", doctor)
    async with endpoint_at(
        folder, doctor.identity, {**os.environ, "CONSILIUM_GATEWAY_PORT": "0"}
    ) as endpoint:
        yield endpoint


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


async def test_an_sdk_client_distributes_key_shares_to_all_custodians_through_its_own_node(
    hospitals: Hospitals,
) -> None:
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


async def test_the_patients_seen_command_gets_a_response_from_every_institution(
    hospitals: Hospitals, tmp_path: Path
) -> None:
    patient = await import_chart(hospitals["west"], 5, tmp_path)
    kept = hospitals["west"] / "patients"
    wallet = ("--wallet", kept / patient, "--passphrase-file", kept / "passphrase")
    answers = await command("patients", "seen", "--node", hospitals["west"], *wallet)
    assert len({one["institution"] for one in answers}) == len(NAMES)
