"""The installed wheel does the product's main job in strict mode, through documented commands and routes alone."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial

import aiohttp
import pytest

from tests.cluster.smart_login import log_in
from tests.installed.inputs import generated_deliveries, public_deliveries
from tests.installed.installation import PASSPHRASE, Terminal, eventually, send_over_mllp
from tests.support.opt_out import OPT_OUT
from tests.unit.gateway.protocols.smart.hospital import BACK, Provider, serving

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1800)]

NODES = HOSPITAL, CLINIC, _, ISSUER = [f"network/node-{index}" for index in range(4)]
STRICT_MODE = ("node.strict=true", "gateway.deny_unassigned=true", "node.time_zone=Europe/Berlin")
TEST_LABORATORY = '\n[[intake.hl7_senders]]\napplication = "SomeSystem"\nprocessing_id = "T"\n'
"""The public laboratory result is marked as a test message."""


@dataclass
class Doctor:
    """A licensed clinician who is logged in at her own institution's gateway."""

    identity: str
    http: aiohttp.ClientSession
    fhir: str

    async def get(self, path, **parameters):
        async with self.http.get(f"{self.fhir}/{path}", params=parameters) as response:
            return response.status, await response.json()

    async def values(self, patient_id, loinc_code):
        """Return the values of a patient's measurements that this doctor can read now, also those in a panel."""
        query = {"patient": patient_id, "combo-code": loinc_code, "_count": "500"}
        status, answer = await self.get("Observation", **query)
        assert status in (200, 403, 404, 410), answer
        resources = [entry["resource"] for entry in answer.get("entry", ())]
        parts = [part for resource in resources for part in (resource, *resource.get("component", ()))]
        return [part["valueQuantity"]["value"] for part in parts if "valueQuantity" in part]


async def create_network(terminal, provider, mllp_port):
    await terminal.consilium("cluster create network")
    login = (f"login.issuer={provider.issuer}", "login.client_id=consilium")
    for index, node in enumerate(NODES):
        await terminal.consilium(
            f"backup init {node} --to backups-{index} --recovery-key recovery-{index}.key"
        )
        await terminal.consilium(f"node set {node}", *STRICT_MODE, *login, "gateway.port=0")
    await terminal.consilium(f"node set {HOSPITAL} gateway.mllp_port={mllp_port}")
    with (terminal.folder / HOSPITAL / "consilium.toml").open("a") as configuration:
        configuration.write(TEST_LABORATORY)


async def employ_doctor(terminal, stack, provider, node, name):
    """Enrol and license a doctor, start her institution's gateway, and log her in to an application."""
    identity = (await terminal.as_person(f"keys create --out {name}.wallet --role practitioner"))["identity"]
    await terminal.as_person(f"keys enrol --node {node} --wallet {name}.wallet --role practitioner")
    await terminal.consilium(f"gateway staff add {name} {identity} --node {node} --yes --name", f"Dr {name}")
    await terminal.consilium(
        f"gateway clients add growth --node {node} --name EHR --redirect {BACK} --scope user/*.cruds"
    )
    await terminal.consilium(f"credentials issue --node {ISSUER} --subject {identity} --until 1y --yes")
    return await start_shift(terminal, stack, provider, node, name, identity)


async def start_shift(terminal, stack, provider, node, name, identity):
    """Start an institution's gateway, which `stack` stops, and log its doctor in."""
    fhir = (await stack.enter_async_context(terminal.gateway(node)))["url"]
    http = await stack.enter_async_context(aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)))
    provider.subject = name
    tokens = await log_in(http, fhir, "user/*.cruds")
    http.headers.update({"Authorization": f"Bearer {tokens['access_token']}", "Access-Reason": "Follow-up"})
    return Doctor(identity, http, fhir)


async def receive(terminal, author, mllp_port, delivery):
    """Send the files by the route that their format takes in a hospital, and return the patient's ID."""
    for file in delivery.files:
        if file.suffix == ".json":
            headers = {"Content-Type": "application/fhir+json"}
            async with author.http.post(author.fhir, data=file.read_bytes(), headers=headers) as response:
                assert response.status == 200, await response.text()
        elif file.suffix == ".hl7":
            assert "MSA|AA" in await send_over_mllp(file.read_text("utf-8-sig"), mllp_port)
        else:
            await terminal.consilium(f"records import --node {HOSPITAL} --patients {HOSPITAL}/patients", file)
    _, answer = await eventually(
        lambda: author.get("Patient/$ihe-pix", sourceIdentifier=delivery.record_number),
        lambda response: response[0] == 200,
    )
    # The hospital's own staff see a record before the ledger has it, but the patient's commands need the ledger.
    await eventually(
        lambda: terminal.consilium(f"node status {HOSPITAL}"),
        lambda node_status: not node_status["pending_writes"]["waiting"],
    )
    (target,) = (part for part in answer["parameter"] if part["name"] == "targetId")
    return target["valueReference"]["reference"].rpartition("/")[2]


async def opt_out(terminal, author, reader, patient_id, delivery):
    """Check that an EHR's opt-out stops the other hospital's reads, and then revoke it and the earlier permit."""
    read_elsewhere = partial(reader.values, patient_id, delivery.loinc_code)
    wallet = f"--node {HOSPITAL} --wallet {HOSPITAL}/patients/{patient_id}"
    await terminal.consilium(f"consent grant {wallet} --grantee node-1 --until 30d --yes")
    await eventually(read_elsewhere, lambda values: delivery.value in values)

    denial = {**OPT_OUT, "patient": {"reference": f"Patient/{patient_id}"}}
    async with author.http.post(f"{author.fhir}/Consent", json=denial) as response:
        assert response.status in (201, 202), await response.text()
        location = response.headers["Location"]
    await eventually(read_elsewhere, lambda values: values == [])
    assert delivery.value in await author.values(patient_id, delivery.loinc_code)

    # The queue must have finished with the opt-out, or it would apply it again.
    await eventually(
        lambda: terminal.consilium(f"records list --node {HOSPITAL} --patient {patient_id}"),
        lambda records: any(location.endswith(record["record"]) for record in records),
    )
    for consent in await terminal.consilium(f"consent list --node {HOSPITAL} --patient {patient_id}"):
        await terminal.consilium(f"consent revoke {consent['consent']} {wallet}")


async def replace_lost_disk(terminal):
    """Delete the founding hospital's data, follow the runbook, and check that its node votes on the same chain."""
    await terminal.consilium("cluster stop network --only 0")
    shutil.rmtree(terminal.folder / HOSPITAL / "data")
    await terminal.consilium(f"node join {HOSPITAL} --genesis {HOSPITAL}/genesis.json --data-lost")
    await terminal.consilium("cluster start network")
    assert (await terminal.consilium(f"node wait-repaired {HOSPITAL}"))["repaired"]
    own_status, _ = await eventually(
        lambda: asyncio.gather(*(terminal.consilium(f"node status {node}") for node in (HOSPITAL, CLINIC))),
        lambda statuses: statuses[0]["tip_hash"] == statuses[1]["tip_hash"],
    )
    assert (own_status["voting"]["memory"], own_status["voting"]["silent"]) == ("lost", "")


async def share_and_erase(terminal, author, reader, patient_id, delivery, *, opts_out):
    def measurements(doctor):
        return lambda: doctor.values(patient_id, delivery.loinc_code)

    await eventually(measurements(author), lambda values: delivery.value in values)
    without_reason = {"Authorization": reader.http.headers["Authorization"]}
    async with aiohttp.request(
        "GET", f"{reader.fhir}/Patient/{patient_id}", headers=without_reason
    ) as response:
        assert "gateway.reason_required" in await response.text(), "only strict mode asks for a reason"
    assert await measurements(reader)() == []
    if opts_out:
        await opt_out(terminal, author, reader, patient_id, delivery)

    wallet = f"--node {HOSPITAL} --wallet {patient_id}.wallet"
    await terminal.consilium(
        f"representation takeover --node {HOSPITAL} --wallet {HOSPITAL}/patients/{patient_id}",
        *("--out", f"{patient_id}.wallet", "--new-passphrase-file", "passphrase"),
    )
    consent = await terminal.as_person(f"consent grant {wallet} --grantee node-1 --until 30d --yes")
    await eventually(measurements(reader), lambda values: delivery.value in values)

    await eventually(
        lambda: terminal.as_person(f"access log {wallet} --patient {patient_id}"),
        lambda log: any(entry["allow"] and entry["reader"] == reader.identity for entry in log),
    )

    await terminal.as_person(f"consent revoke {consent['consent']} {wallet}")
    await eventually(measurements(reader), lambda values: values == [])
    assert delivery.value in await measurements(author)()

    erasure = await terminal.as_person(f"erasure request {wallet} --basis consent-withdrawn --yes")
    await eventually(measurements(author), lambda values: values == [])
    records = await terminal.consilium(f"records list --node {HOSPITAL} --patient {patient_id}")
    assert {record["erased"] for record in records} == {True}

    async def new_certificate():
        (terminal.folder / "certificate").unlink(missing_ok=True)
        return await terminal.consilium(
            f"erasure certificate {erasure['erasure']} --node {HOSPITAL} --out certificate"
        )

    await eventually(new_certificate, lambda certificate: not certificate["missing"])
    await terminal.consilium("erasure verify certificate --genesis network/genesis.json")


async def test_a_patient_shares_revokes_and_erases_the_records_that_a_hospital_received(
    tmp_path, reserved_port, installed_programs
):
    """Generated input always runs, and public input runs too if its folder is present."""
    deliveries = [*public_deliveries(), *generated_deliveries(tmp_path)]
    terminal = Terminal(installed_programs, tmp_path)
    assert (await terminal.run("python", "-c", "import consilium; print(consilium.__file__)")).startswith(
        str(installed_programs.parent)
    )
    (tmp_path / "passphrase").touch(0o600)
    (tmp_path / "passphrase").write_text(PASSPHRASE)
    provider, mllp_port = Provider(), reserved_port()

    async with AsyncExitStack() as stack:
        provider.issuer = await stack.enter_async_context(serving(provider.routes()))
        await create_network(terminal, provider, mllp_port)
        stack.push_async_callback(terminal.consilium, "cluster stop network")
        await terminal.consilium("cluster start network")
        shift = await stack.enter_async_context(AsyncExitStack())
        author = await employ_doctor(terminal, shift, provider, HOSPITAL, "kim")
        reader = await employ_doctor(terminal, stack, provider, CLINIC, "lee")
        for delivery in deliveries:
            patient_id = await receive(terminal, author, mllp_port, delivery)
            if delivery is deliveries[-1]:
                await eventually(partial(author.values, patient_id, delivery.loinc_code))
                await shift.aclose()
                await terminal.consilium(f"node wait-repaired {HOSPITAL}")
                await replace_lost_disk(terminal)
                author = await start_shift(terminal, shift, provider, HOSPITAL, "kim", author.identity)
            await share_and_erase(
                terminal, author, reader, patient_id, delivery, opts_out=delivery is deliveries[0]
            )
