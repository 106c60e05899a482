"""A hospital's FHIR server feeds the network while both processes are killed: nothing is lost or doubled, and what is
deleted there goes."""

from __future__ import annotations

import asyncio
import json
import random
from collections import Counter
from pathlib import Path
from typing import Any

import aiohttp

from consilium.appkit.cli.patient_lists import patients_in
from consilium.config.simulated_clock import clock_environment
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.following_fixtures import Killed
from tests.support.servers import hospital_server
from tests.support.servers.hospital_server import Hospital

KILLS = 10
PATIENTS = 3
PULSE = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}


class Ward:
    """People at work: they record, correct and delete, and do it again where the server was away."""

    def __init__(self, url: str, http: aiohttp.ClientSession, chance: random.Random) -> None:
        self.url = url
        self.http = http
        self.chance = chance
        self.there: list[str] = []
        self.count = 0

    async def ask(self, method: str, name: str, value: dict[str, Any] | None = None) -> None:
        async with asyncio.timeout(60):
            while True:
                try:
                    async with self.http.request(method, f"{self.url}/{name}", json=value) as answer:
                        assert answer.status < 300
                        return
                except aiohttp.ClientError:
                    await asyncio.sleep(0.05)

    async def admit(self, number: int) -> None:
        kind = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}]}
        said = {"system": "urn:mrn", "value": f"A-100{number}", "type": kind}
        name = f"Patient/p{number}"
        await self.ask("PUT", name, {"resourceType": "Patient", "id": f"p{number}", "identifier": [said]})

    async def record(self, name: str) -> None:
        who = f"Patient/p{int(name.rpartition('-')[2]) % PATIENTS}"
        self.count += 1
        value = {"resourceType": "Observation", "id": name, "status": "final", "code": PULSE}
        await self.ask(
            "PUT", f"Observation/{name}", value | {"subject": {"reference": who}, "valueInteger": self.count}
        )

    async def work(self) -> None:
        while True:
            what = self.chance.random()
            if what < 0.6 or not self.there:
                self.there.append(f"o-{self.count}")
                await self.record(self.there[-1])
            elif what < 0.8:
                await self.record(self.chance.choice(self.there))
            else:
                await self.ask(
                    "DELETE", f"Observation/{self.there.pop(self.chance.randrange(len(self.there)))}"
                )
            await asyncio.sleep(0.05)


async def charts(desk: Desk) -> list[dict[str, Any]]:
    """All that patients read of what the hospital's node recorded, but what says that it never was."""
    folder = Path(desk.node(0)) / "patients"
    found = []
    for account in await asyncio.to_thread(patients_in, folder):
        patient = account.hex()
        wallet, out = folder / patient, desk.folder / patient
        who = (
            "--wallet",
            str(wallet),
            "--passphrase-file",
            str(folder / "passphrase"),
            "--purpose",
            "PATRQT",
        )
        await desk.run(
            "records", "read", "--node", desk.node(0), "--patient", patient, "--out", str(out), *who
        )
        found += [json.loads(one.read_bytes()) for one in out.iterdir() if one.name != "index.json"]
    return [one for one in found if one.get("status") != "entered-in-error"]


async def test_the_fhir_connector_loses_and_duplicates_nothing_after_ten_kills(
    tmp_path: Path, reserved_port
) -> None:
    chance = random.Random(23)
    file = tmp_path / "hospital.ndjson"
    async with LocalCluster(nodes=1) as cluster, aiohttp.ClientSession() as http:
        desk = Desk(cluster, tmp_path)
        port = reserved_port()
        url = f"http://127.0.0.1:{port}/fhir"
        command = ("gateway", "follow", url, "--node", desk.node(0))
        environment = clock_environment(cluster.folder, cluster.nodes[0].config())
        server = Killed(hospital_server.__file__, str(file), str(port))
        follower = Killed("-P", "-m", "consilium.cli.main", *command, environment=environment)
        async with server, follower:
            ward = Ward(url, http, chance)
            for number in range(PATIENTS):
                await ward.admit(number)
            work = asyncio.create_task(ward.work())
            for _ in range(KILLS):
                await asyncio.sleep(chance.uniform(0.1, 1.0))
                for one in chance.sample((server, follower), 2):
                    await one.kill()
                    await one.begin()
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)
            await follower.kill()
            await ward.ask("GET", "metadata")  # The server may still be starting after its last kill.
            await follower.end()
            assert (await follower.end())["changed"] == 0

        found = await charts(desk)
        assert [name for name, count in Counter(one["id"] for one in found).items() if count > 1] == []
        assert {f"{one['resourceType']}/{one['id']}": one for one in found} == Hospital(file).now
        assert len(found) > PATIENTS
