"""Run a network in which an insurer asks North everything. Every node requires the token of its main RPC.

Ada has blocked the insurer, Ben has never heard of it, and Cleo lets it read her general records. With the argument
`visit`, all three are treated at the addiction clinic South. With `care`, it checks that care still works.

Usage: `python -m tests.simulation.two_networks stay-home|visit|care`. It prints its results as JSON.
"""

import asyncio
import base64
import itertools
import json
import re
import sys
import traceback
from unittest.mock import patch

from consilium import sdk
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import access, disclosures, openings, patient_data
from consilium.client.operations.consent import emergency, treatment
from consilium.client.operations.network import credentials, governance
from consilium.client.operations.records import records
from consilium.client.rpc.encrypted_calls import open_answer, seal_call
from consilium.client.rpc.portal_client import PortalClient, token_digest
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access import accounting
from consilium.contracts.access.consent import EVERYBODY
from consilium.contracts.kernel.classes import SUBSTANCE_USE
from consilium.contracts.kernel.keys import RECORD, TREATING
from consilium.contracts.records.records import PATIENTS
from consilium.ledger.errors import Refused
from consilium.ledger.receipt import verify_receipt
from consilium.ledger.trie_proof import key_hash
from consilium.node.rpc.server import RpcServer
from consilium.runtime.clock import wall_ms
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import people
from consilium.testkit.simulation.transport import HOST
from tests.simulation import first_day, insurer_probes as probes

LISTENER_PORT = 7_400
NAMES = ("Ada", "Ben", "Cleo")
DAY_MS = 86_400_000
BATCH_SIZE = 50
UNAUTHORISED = "portal.unauthorised"
SERVERS = {}


class PrivateNetwork(runner.Network):
    """A network whose people prove their keys, as the portal does. North also has a portal listener."""

    def __init__(self, *arguments):
        super().__init__(*arguments, sharing="opt-out")
        for member in self.members:
            member.configure({"rpc.require_token": "true"})
        self.institutions["North"].configure(
            {"rpc.portal_port": str(LISTENER_PORT), "rpc.portal_host": f'"{HOST}"'}
        )

    def session(self, institution, wallet, sender=None, port=0):
        url = f"http://{HOST}:{port or institution.rpc_port}"
        client = PortalClient([url], self.genesis.chain_id, wallet.signing, wall_ms)
        client._session = institution.public_rpc._session
        return Session(client, self.genesis, wallet, clock_ms=wall_ms, sender=sender)


class Town:
    def __init__(self, world):
        self.world, self.network = world, world.network
        self.north, self.clinic = world.institution("North"), world.institution("South")
        self.insurer, self.clerk = (
            Wallet.create("Insurer", "institution"),
            Wallet.create("Clerk", "practitioner"),
        )
        self.counsellor = Wallet.create("Counsellor", "practitioner")

    def at_listener(self, wallet):
        return self.network.session(self.north, wallet, port=LISTENER_PORT)

    async def set_up(self):
        world, until_ms = self.world, wall_ms() + 30 * DAY_MS
        admission = governance.admission(self.network.genesis.chain_id, self.insurer, [])
        proposal, _ = await governance.propose(self.north.session, admission)
        for name in ("South", "East"):
            await governance.vote(world.institution(name).session, proposal)
        for name in NAMES:
            await people.enrol_patient(world, name, "North")
        await world.settle()
        await records.enrol(self.at_listener(self.insurer), "practitioner", self.clerk)
        await records.enrol(self.clinic.session, "practitioner", self.counsellor)
        await world.settle()
        for subject in (self.clinic.identity, self.counsellor.identity):
            await credentials.issue(world.institution("West").session, subject, "part2", until_ms)
        insurer_id = self.insurer.identity
        await sdk.consent.grant(world.session("Ada"), insurer_id, None, not_after_ms=until_ms, effect="deny")
        await sdk.consent.grant(world.session("Cleo"), insurer_id, ["HPAYMT"], not_after_ms=until_ms)
        await world.settle()

    async def visit(self, name):
        patient, clinic, until_ms = self.world.session(name), self.clinic.session, wall_ms() + DAY_MS
        class_map = await records.class_map_from(patient, patient.wallet)
        compartments = (await patient.state(PATIENTS, patient.identity)).compartments
        await sdk.consent.grant(
            patient, clinic.identity, ["TREAT"], not_after_ms=until_ms, compartments=compartments
        )
        await treatment.attest(clinic, patient.identity, until_ms, witness=patient.wallet)
        await self.world.settle()
        header = HeaderFields("Condition", "1", "text/plain")
        diagnosis = records.Payload(b"Opioid dependence", header, classes=(SUBSTANCE_USE,))
        await records.import_records(clinic, patient.identity, [diagnosis], class_map=class_map)
        await self.world.settle()
        counsellor = self.network.session(self.clinic, self.counsellor)
        async with sdk.custodians(counsellor) as custodians:
            chart = await sdk.charts.read_chart(counsellor, custodians, "TREAT", patient.identity)
        assert b"Opioid dependence" in [record.payload for record in chart]


class Insurer:
    """Asks one port of North, and collects the answers by question."""

    def __init__(self, town, port, answers):
        self.town, self.port, self.answers = town, port, answers
        self.url, self.http = f"http://{HOST}:{port}", town.network.http
        self.patients = [town.world.identity(name) for name in NAMES]
        others = (town.clinic, town.counsellor, town.north, town.insurer, town.clerk)
        self.parties = [*self.patients, *(party.identity for party in others), EVERYBODY]
        self.called = set()

    def token(self, wallet):
        key, time_ms = wallet.signing, wall_ms()
        signature = key.sign(token_digest(self.town.network.genesis.chain_id, key.public, time_ms))
        return f"{key.public.hex()}.{time_ms}.{signature.hex()}"

    def note(self, question, response):
        error = response.get("error")
        answer = (
            error.get("data", error).get("code") if error else probes.without_positions(response["result"])
        )
        self.answers[f"{self.port} {question}"] = answer

    async def ask(self, method, queries, wallet=None):
        self.called.add(method)
        token = {"token": self.token(wallet)} if wallet else {}
        for start in range(0, len(queries), BATCH_SIZE):
            batch = queries[start : start + BATCH_SIZE]
            calls = [
                {"jsonrpc": "2.0", "id": index, "method": method, "params": query | token}
                for index, query in enumerate(batch)
            ]
            async with self.http.post(f"{self.url}/rpc", json=calls) as reply:
                responses = await reply.json()
            for query, response in zip(batch, responses, strict=True):
                question = re.sub(r" \d{13}\b", " TIME", json.dumps(query))
                self.note(f"{wallet and wallet.label} {method} {question}", response)

    async def ask_queries(self, wallets):
        session = self.town.north.session
        charts = await session.states(PATIENTS, self.patients)
        keys = probes.state_keys(
            self.parties, charts[-1].compartments
        )  # Cleo's consent shows her compartments.
        subjects = [{}, *({"subject": party.hex()} for party in self.parties)]
        for wallet in wallets:
            await self.ask("state.get", [{"key": key.hex()} for key in keys], wallet)
            if wallet is None:  # A token changes nothing about a public entry.
                prefix = f"{self.port} None state.get"
                keys = [
                    key for key in keys if self.answers[f'{prefix} {{"key": "{key.hex()}"}}'] == UNAUTHORISED
                ]
            proved_keys = [key for key in keys if self.patients[0] in key or self.patients[2] in key]
            await self.ask(
                "receipt.get", [{"kind": "state", "key": key.hex()} for key in proved_keys[::7]], wallet
            )
            queries = [subject | {"kinds": kinds} for subject in subjects for kinds in probes.event_filters()]
            await self.ask("events.list", queries, wallet)
            for subject in subjects:
                await self.subscribe(subject, wallet)
                await self.forward(subject, wallet)

    async def subscribe(self, query, wallet):
        self.called.add("events.subscribe")
        params = query | ({"token": self.token(wallet)} if wallet else {})
        async with self.http.ws_connect(f"{self.url}/rpc") as socket:
            await socket.send_json(
                {"jsonrpc": "2.0", "id": 1, "method": "events.subscribe", "params": params}
            )
            response, events = await socket.receive_json(), []
            try:
                while "result" in response:
                    events.append((await asyncio.wait_for(socket.receive_json(), 2))["params"])
            except TimeoutError:
                response = {"result": [notice.get("event") for notice in events]}
        self.note(f"{wallet and wallet.label} events.subscribe {query}", response)

    async def forward(self, query, wallet):
        """Ask the clinic's own node through North."""
        self.called.add("institutions.ask")
        clinic, params = self.town.clinic, query | ({"token": self.token(wallet)} if wallet else {})
        call = {"jsonrpc": "2.0", "id": 1, "method": "events.list", "params": params}
        sealed, reply_key = seal_call(clinic.wallet.encryption_public, json.dumps(call).encode())
        rpc = self.town.network.session(self.town.north, self.town.insurer, port=self.port).rpc
        envelope = {"institution": clinic.identity.hex(), "sealed": base64.b64encode(sealed).decode()}
        answer = base64.b64decode((await rpc.call("institutions.ask", **envelope))["sealed"])
        response = json.loads(open_answer(reply_key, clinic.wallet.encryption_public, answer))
        self.note(f"{wallet and wallet.label} institutions.ask {query}", response)

    async def ask_by_schema(self, methods):
        for method in methods:
            if method["name"] in probes.QUERIES or method["name"] == "transaction.wait":
                continue
            schema = method["params"]
            queries = [
                probes.example_of(schema, schema.get("$defs", {}), known_id, wall_ms())
                for known_id in self.parties[:4]
            ]
            takes_token = "token" in json.dumps(schema)
            await self.ask(method["name"], queries, self.town.insurer if takes_token else None)

    async def ask_as_remote_member(self):
        town, patients = self.town, [patient.hex() for patient in self.patients]
        keys = [bytes([prefix]) + party for prefix in range(128) for party in self.parties[:4]]
        await self.ask(
            "members.entries", [{"keys": [base64.b64encode(key).decode()]} for key in keys], town.insurer
        )
        wallets = [*map(town.world.wallets.get, NAMES), town.counsellor]
        signers = [
            {"signer": wallet.identity.hex(), "key": wallet.signing.public.hex()} for wallet in wallets
        ]
        await self.ask("members.check_key", signers, town.insurer)
        readers = [
            {"reader": party.hex(), "purpose": "HPAYMT", "patients": patients} for party in self.parties
        ]
        await self.ask("members.blocks", readers, town.insurer)

    async def ask_routes(self):
        for route in SERVERS[self.port]._runner.app.router.routes():
            path = probes.ROUTES.get(route.resource.canonical)
            assert path, f"add the route {route.resource.canonical} to insurer_probes.ROUTES"
            async with self.http.request(route.method, self.url + path) as reply:
                self.answers[f"{self.port} {route.method} {path}"] = [
                    reply.status,
                    (await reply.read()).hex(),
                ]

    async def ask_with_transactions(self):
        """Request what no patient has permitted, and follow each refusal as far as it leads."""
        session = self.town.network.session(self.town.north, self.town.insurer, port=self.port)
        charts = await self.town.north.session.states(PATIENTS, self.patients)
        for name, patient, chart in zip(NAMES, self.patients, charts, strict=True):
            asked = await access.request(session, "HRESCH", compartments=chart.compartments)
            transaction, label = asked.transaction, f"{self.port} signed {name}"
            outcome = await session.rpc.wait(transaction, certified=True)
            self.answers[f"{label} decision"] = probes.unpacked(outcome.leaf.results[0])
            receipt = await session.rpc.verdict_receipt(transaction)
            signature = session.wallet.signing.sign(access.release_digest(session.chain_id, transaction, 0))
            attempts = {
                "release": session.rpc.release(transaction, 0, signature),
                "extension": session.rpc.extend_receipt(receipt),
                "accounting": disclosures.consult(session, patient),
                "log": patient_data.staff_reads_of(session, patient),
            }
            for purpose, attempt in attempts.items():
                try:
                    result = await attempt
                    self.answers[f"{label} {purpose}"] = "receipt" if purpose == "extension" else repr(result)
                except Refused as refusal:
                    self.answers[f"{label} {purpose}"] = refusal.code
        await self.town.network.pause(5)
        await self.ask("events.list", [{"subject": session.identity.hex(), "limit": 999}], self.town.insurer)
        self.called.update(probes.OWN_TRANSACTIONS)


async def is_in_aimed_proof(town, hidden_key):
    """Request the proof of a public key whose hash begins like that of a hidden key, and look among its neighbours."""
    target = key_hash(hidden_key)
    public_keys = (RECORD + number.to_bytes(16, "big") for number in itertools.count())
    nearby_key = next(key for key in public_keys if key_hash(key)[:2] == target[:2])
    receipt = await town.at_listener(town.insurer).rpc.state_receipt(nearby_key)
    assert verify_receipt(receipt, town.network.genesis).key == nearby_key
    operators_receipt = await town.north.rpc.state_receipt(nearby_key)
    assert (target in operators_receipt) == ((await town.north.rpc.state(hidden_key))[0] is not None)
    return target in receipt + await town.north.rpc.outsiders_state_receipt(nearby_key)


async def compare(world, has_visits):
    town, answers = Town(world), {}
    await town.set_up()
    for name in NAMES if has_visits else ():
        await town.visit(name)
    await world.network.pause(90)
    ports = {LISTENER_PORT: (None, town.insurer, town.clerk), town.north.rpc_port: (town.insurer,)}
    insurers = [Insurer(town, port, answers) for port in ports]
    for insurer in insurers:
        await insurer.ask_queries(ports[insurer.port])
        await insurer.ask_routes()
    await insurers[0].ask_as_remote_member()
    for insurer in insurers:
        rpc = town.network.session(town.north, town.insurer, port=insurer.port).rpc
        methods = (await rpc.call("rpc.discover"))["methods"]
        uncovered = {
            method["name"] for method in methods if not method["privileged"]
        } - probes.COVERED_METHODS
        assert not uncovered, f"add these methods to insurer_probes: {sorted(uncovered)}"
        await insurer.ask_by_schema(methods)
        await insurer.ask_with_transactions()
        assert insurer.called == {method["name"] for method in methods}
    answers["aimed proof"] = await is_in_aimed_proof(
        town, TREATING + world.identity("Ada") + town.clinic.identity
    )
    answers["control"] = len(await town.north.rpc.events(subject=world.identity("Ada")))
    return answers


async def an_emergency_works_at_the_listener(town):
    world, doctor = town.world, "East-doctor"
    licence = await people.license_practitioner(world, doctor)
    session, patient = town.at_listener(world.wallets[doctor]), world.identity("Ben")
    second = {
        "second": world.wallets["North-doctor"],
        "second_credential": await people.license_practitioner(world, "North-doctor"),
    }
    await emergency.declare(session, patient, "danger-to-life", licence, wall_ms() + 3_600_000, **second)
    async with sdk.custodians(session) as custodians:
        chart = await sdk.charts.read_chart(session, custodians, "BTG", patient)
    assert b"Opioid dependence" in [record.payload for record in chart]


async def her_log_shows_reads_and_lookups(town):
    clerk, cleo = town.at_listener(town.clerk), town.at_listener(town.world.wallets["Cleo"])
    assert await clerk.rpc.events(subject=cleo.identity)
    await town.network.pause(30)
    log = await openings.openings_of(cleo)
    assert not log.errors.keys() - {town.insurer.identity}
    assert {(town.counsellor.identity, True), (town.clerk.identity, False)} <= {
        (opening.reader, opening.released > 0) for opening in log.openings
    }


async def her_receipts_verify_offline(town):
    ada, genesis = town.at_listener(town.world.wallets["Ada"]), town.network.genesis
    head = verify_receipt(await ada.rpc.state_receipt(accounting.HEADS.key(ada.identity)), genesis)
    assert accounting.HEADS.decode(head.value).lines > 0
    for event_at in await ada.rpc.events(kinds=["records.anchored", "consent.granted"], subject=ada.identity):
        assert (
            verify_receipt(await ada.rpc.verdict_receipt(event_at.event.transaction), genesis).leaf.code
            == "ok"
        )


async def commands_work_with_the_nodes_folder(town):
    assert await town.north.command("records", "list", "--patient", town.world.identity("Ada").hex())


CARE_CHECKS = (
    an_emergency_works_at_the_listener,
    her_log_shows_reads_and_lookups,
    her_receipts_verify_offline,
    commands_work_with_the_nodes_folder,
)
DISCOVERY_CHECKS = (
    first_day.an_admission_finds_the_outside_allergy_within_ten_seconds,
    first_day.a_refusal_reaches_an_account_that_is_created_later,
)


async def check_care(world):
    town, failures = Town(world), {}
    for hospital in first_day.HOSPITALS:
        await people.hire(world, f"{hospital}-doctor", hospital, "clinician")

    async def run(check, place):
        try:
            await check(place)
            failures[check.__name__] = None
        except AssertionError, Refused:
            failures[check.__name__] = traceback.format_exc()

    for check in DISCOVERY_CHECKS:  # They need South as an ordinary hospital.
        await run(check, first_day.Region(world))
    await town.set_up()
    for name in NAMES:
        await town.visit(name)
    for check in CARE_CHECKS:
        await run(check, town)
    return failures


def main(mode):
    results, construct = {}, RpcServer.__init__

    def remember(server, api, section, *arguments, **options):
        construct(server, api, section, *arguments, **options)
        SERVERS[section.port] = server

    async def play(_run, world, _story):
        results.update(await (check_care(world) if mode == "care" else compare(world, mode == "visit")))

    with (
        patch.object(runner._Run, "_live", play),
        patch.object(runner, "Network", PrivateNetwork),
        patch.object(RpcServer, "__init__", remember),
    ):
        outcome = runner.run_story(1, [])
    print(json.dumps(results | {"errors": outcome.detail or None}))


if __name__ == "__main__":
    main(*sys.argv[1:])
