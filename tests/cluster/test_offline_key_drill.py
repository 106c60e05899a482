"""The drill: a running hospital adopts an offline key, revokes online keys and replaces the lost offline key."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from consilium import sdk
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.identity import keys
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet, load
from consilium.config.institution_wallet import InstitutionWallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.key_uses import USES
from consilium.contracts.network import ballot
from consilium.contracts.people.protection import PROTECTIONS
from consilium.ingest.importer import open_chart
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.memory.network import code_of
from tests.cluster.desk import PASSPHRASE, Desk
from tests.cluster.endpoint import endpoint_of, gateway_command
from tests.cluster.fhir_writing_fixtures import anchored, send
from tests.cluster.founded_network import wait_status
from tests.cluster.quorum_recovery_fixtures import attempt, gauge
from tests.cluster.smart_login import log_in
from tests.unit.gateway.protocols.smart.hospital import BACK, Provider, serving
from tests.unit.ingest.queue.pipeline_fixtures import patient, pulse

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

GUIDE = Path(__file__).parents[2] / "docs/guides/operators/offline-key.md"
HEADER = HeaderFields("Condition", "", "application/fhir+json", "", None, None, (), (), (), False)
POLL = Retry(first_s=0.1, within_s=90.0)
PAUSE_S = 1.0
ADOPTION = """consilium keys offline create --key-file offline.key
consilium keys online request --node node --add recording --add custody --add enrolment --add managed --out request.json
consilium keys offline sign request.json --key-file offline.key --out signed.json
consilium keys offline adopt signed.json --node node --offline-key OFFLINE"""
"""The single commands for what `consilium apply` does in `test_member_setup.py`."""


@pytest.fixture(autouse=True)
def _quiet_logs():
    """Keep the writers' log lines out of the standard output, which a command in this process uses for its JSON."""
    with capture_logs():
        yield


class Operator:
    """Runs the commands of the guide, with each procedure's files in a new folder."""

    def __init__(self, cluster, folder):
        self.desk, self.folder, self.runs = Desk(cluster, folder), folder, 0
        self.values = {"node": self.desk.node(0)}

    async def follow(self, heading, **values):
        """Run the first code block under a heading, and return the last command's output."""
        block = re.search(rf"## {heading}\n.*?```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
        return await self.run(block, **values)

    async def run(self, block, **values):
        self.runs += 1
        self.values |= values
        for line in block.splitlines():
            words = [self._argument(word) for word in shlex.split(line, comments=True)[1:]]
            output = await self.desk.run(*words, *(["--yes"] if "sign" in words else []))
            if "create" in words:
                self.values["OFFLINE"] = output["offline_key"]
        return output

    def _argument(self, word):
        if word not in self.values and word.endswith((".json", ".key", ".wallet")):
            return str(self.folder / (f"{self.runs}-{word}" if word.endswith(".json") else word))
        return self.values.get(word, word)

    async def key_for(self, use):
        listing = await self.desk.run("keys", "online", "list", "--node", self.values["node"])
        (key,) = [key["key"] for key in listing["keys"] if key["uses"] == [use]]
        return key


class Writers:
    """Writes through the gateway and through the SDK until it is stopped. Any refusal fails the drill."""

    def __init__(self, endpoint, hospital, gateway_patient, sdk_patient):
        self.endpoint, self.hospital = endpoint, hospital
        self.gateway_patient, self.sdk_patient = gateway_patient, sdk_patient
        self.references, self.payloads, self.is_stopped = [], {}, False
        self.task = asyncio.create_task(self._run())

    async def _run(self):
        while not self.is_stopped:
            number = len(self.references)
            body = pulse(40 + number, whose=self.gateway_patient)
            self.references.append((await send(self.endpoint, "POST", "Observation", body, 201))["id"])
            payload = Payload(f"record {number}".encode(), HEADER)
            await asyncio.to_thread(self.hospital.wallet.reload_if_changed)
            imported = await sdk.records.import_records(self.hospital, self.sdk_patient, [payload])
            self.payloads[imported.records[0]] = payload.raw
            await asyncio.sleep(PAUSE_S)

    async def wait_for_a_write(self):
        target = len(self.payloads) + 2

        async def has_written():
            if self.task.done():
                self.task.result()
            return len(self.payloads) >= target

        assert await POLL.poll(has_written)


async def vote_with_two_operators(cluster, desk, voting_wallet):
    """Let the members give the hospital two operators, who then approve its proposal of a new node key."""
    node, institution = desk.node(0), cluster.institution(0).identity.hex()
    additions = []
    for name in ("anna", "ben"):
        await desk.run("keys", "create", "--out", desk.file(f"{name}.wallet"), "--role", "practitioner")
        await desk.run(
            "operators", "accept", *desk.by(name), "--institution", institution, "--out", desk.file(name)
        )
        additions += ["--add", desk.file(name)]
    proposal = await desk.run(
        "operators", "propose", "--node", desk.node(1), "--institution", institution, *additions
    )
    await desk.run("governance", "vote", proposal["proposal"], "--node", node, "--wallet", voting_wallet)

    await desk.run(
        "node", "new-key", node, "--lost", "--via", desk.node(1), "--out", desk.file("node-key.json")
    )
    fields = json.loads((desk.folder / "node-key.json").read_text())
    change = ballot.ReplaceValidator(**{name: bytes.fromhex(value) for name, value in fields.items()})
    voting_session = cluster.session(0, load(Path(voting_wallet), PASSPHRASE))
    assert await code_of(keys.propose(voting_session, change)) == "operators.approval_needed"
    (request,) = (await desk.run("operators", "list", "--node", node, "--institution", institution))[
        "requests"
    ]
    for name in ("anna", "ben"):
        assert not (await desk.run("operators", "approve", request["request"], *desk.by(name)))["performed"]
    await desk.run("operators", "perform", request["request"], "--node", node, "--wallet", voting_wallet)
    await cluster.wait_level()
    assert change in [line.value.change for line in await sdk.governance.proposals(cluster.clients[0])]


async def test_an_institution_adopts_revokes_and_replaces_keys_while_writes_continue(tmp_path):
    provider = Provider(subject="lee")
    async with LocalCluster(nodes=3) as cluster, serving(provider.routes()) as provider.issuer:
        operator, node_pid = Operator(cluster, tmp_path), cluster.pid(0)
        desk, node, old_key = operator.desk, operator.values["node"], cluster.institution(0).signing.public
        hospital = cluster.session(0, InstitutionWallet.of(cluster.nodes[0].config()))
        kim, ada = Wallet.create("Kim", "practitioner"), Wallet.create("Ada", "patient")
        await sdk.records.enrol(hospital, "practitioner", kim)
        ada = await open_chart(hospital, cluster.session(0, ada), lambda _: None, cluster.clients)

        async with endpoint_of(cluster, 0, kim.identity, recorder_process="true") as endpoint:
            ben = (await send(endpoint, "POST", "Patient", patient(), 201))["id"]
            writers = Writers(endpoint, hospital, f"Patient/{ben}", ada.identity)
            try:
                await writers.wait_for_a_write()
                await operator.run(ADOPTION)
                await operator.follow("Keep a key off the node")
                voting_wallet = desk.file("voting.wallet")
                await anchored(endpoint, f"Patient/{ben}")
                assert (await desk.run("keys", "protect-patients", "--node", node))["protected"] == 1

                stolen_key = await operator.key_for("recording")
                await operator.follow("Revoke or renew an online key", KEY=stolen_key)
                assert await operator.key_for("recording") != stolen_key
                await writers.wait_for_a_write()

                (tmp_path / "offline.key").unlink()
                proposal = await operator.follow("Replace a lost offline key", member=desk.node(1))
                vote = ("governance", "vote", proposal["proposal"], "--node")
                await desk.refused("keys.no_online_key", *vote, node)
                await desk.run(*vote, node, "--wallet", voting_wallet)
                if (await sdk.offline_keys.key_set(hospital)).offline_key.hex() != proposal["offline_key"]:
                    await desk.run(*vote, desk.node(2))
                await operator.follow(
                    "Revoke or renew an online key",
                    KEY=await operator.key_for("managed"),
                    **{"offline.key": desk.file("new.key")},
                )
                await writers.wait_for_a_write()
            finally:
                writers.is_stopped = True
                await writers.task

            for record_id in writers.references:
                await anchored(endpoint, f"Observation/{record_id}")
            new_patient = patient("2", name=[{"family": "Okafor"}], birthDate="1971-02-03")
            new_patient_id = (await send(endpoint, "POST", "Patient", new_patient, 201))["id"]
            await anchored(endpoint, f"Patient/{new_patient_id}")
            assert await hospital.state(PROTECTIONS, bytes.fromhex(new_patient_id)) is not None

        await cluster.wait_level()
        assert len(await records_of(cluster.clients[2], bytes.fromhex(ben))) == 1 + len(writers.references)
        assert {line.record for line in await records_of(cluster.clients[2], ada.identity)} == {
            *writers.payloads
        }
        reader = cluster.session(2, ada)
        decision = await sdk.access.request(reader, "PATRQT", record_ids=list(writers.payloads))
        await cluster.wait_level()
        # The read needs both of these custodians, and one of them is the hospital.
        opened = await sdk.access.fetch(reader, decision, cluster.clients[0], cluster.clients[2])
        assert {record.record: record.payload for record in opened} == writers.payloads

        await sdk.erasure.hold(
            hospital, ada.identity, "legal-claims", not_after_ms=hospital.clock_ms + DAY_MS
        )

        lee = await desk.person("lee", "practitioner", 0)
        await gateway_command(
            "clients", "add", "growth", "--node", node, "--name", "Growth", "--redirect", BACK
        )
        await gateway_command("staff", "add", "lee", lee, "--node", node, "--name", "Dr Lee", "--yes")
        login = {"issuer": provider.issuer, "client_id": "consilium"}
        async with endpoint_of(cluster, 0, None, login) as endpoint:
            endpoint.http.cookie_jar._unsafe = True
            endpoint.token = (await log_in(endpoint.http, endpoint.url, "openid fhirUser user/*.rs"))[
                "access_token"
            ]
            assert (await endpoint.get(f"Practitioner/{lee}"))["name"] == [{"text": "Dr Lee"}]

        status = await cluster.clients[0].status()
        assert (status["failing"], cluster.pid(0)) == ([], node_pid)
        assert status["wallet"]["key"] == await operator.key_for("recording") != old_key.hex()

        await vote_with_two_operators(cluster, desk, voting_wallet)

        # A node looks for expiring keys when it starts, and then only once a minute.
        await cluster.pass_time(days=340)
        await cluster.stop_node(0)
        await cluster.restart(0)
        await wait_status(node, lambda now: "online key" in now["ending"]["note"])
        assert (await attempt("doctor", node)).count("ending.online_key") == len(USES)
        assert await gauge(node, "consilium_ending_soon") == len(USES)
        assert 0 < await gauge(node, 'consilium_ends_in_seconds{what="online_key"}') < 30 * DAY_MS / 1000
