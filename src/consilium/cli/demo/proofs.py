"""The full demo (`consilium demo --once`), on a cluster of four node processes. Any unexpected result aborts it.

For each patient, one institution imports a FHIR bundle, and another requests the records and is denied. The patient
grants consent, the request is allowed, and each resource is compared byte for byte with the original. The patient
then revokes consent, and the next request is denied. Halfway through, the primary is killed.

The last patient demonstrates consent for sensitive records, break-glass access with review, and erasure. Finally,
the demo checks the access log, verifies all receipts and the erasure certificate with only the genesis file, and
searches every node's files for the patients' names.
"""

from __future__ import annotations

import asyncio
import re
import signal
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from consilium.cli.demo.decision_text import answer
from consilium.cli.demo.emergencies import break_glass, consent_to_sensitive, staff
from consilium.cli.demo.interruption import Interruption
from consilium.cli.demo.steps import access_log, account, forget, search
from consilium.cli.demo.tally import DemoFailed, Patient, Tally
from consilium.client.operations.charts import access as reading
from consilium.client.operations.consent import consent as consenting
from consilium.client.operations.records import records as recording
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access import access
from consilium.contracts.kernel.classes import GENERAL
from consilium.ingest.payloads import Prepared, prepare
from consilium.ingest.validation.bundle import parse_bundle, read_bundle_file
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import genesis_from_json, genesis_to_json
from consilium.ledger.receipt import verify_receipt
from consilium.runtime.clock import monotonic_s, wall_ms
from consilium.testkit.local_cluster import LocalCluster

NODES = 4
PURPOSE = "TREAT"
CONSENT_MS = 24 * 3600 * 1000
GENERATED_PATIENTS = 4
FAILOVER_TIMEOUT_S = 60.0
UUID_TAIL = re.compile(r"_[0-9a-f]{8}-[0-9a-f-]{27}$")
CATCH_UP_TIMEOUT_S = 60.0


Say = Callable[[str], None]


class Demo:
    """Runs the full demo on one cluster."""

    def __init__(self, cluster: LocalCluster, say: Say, workers: ProcessPoolExecutor) -> None:
        self._cluster = cluster
        self._say = say
        self._workers = workers
        self.tally = Tally()
        self._decisions: list[tuple[int, bytes, bool]] = []
        self._verdicts: dict[bytes, list[bool]] = {}
        self._patients: list[Patient] = []

    async def run(self, bundles: Sequence[tuple[str, bytes]]) -> None:
        """Run every step of the demo for the given bundles."""
        middle = max(1, len(bundles) // 2)
        for index, (name, raw) in enumerate(bundles):
            if index == middle:
                await self._kill_primary()
            await self._patient(index, name, raw)
        if len(bundles) <= middle:
            await self._kill_primary()
        await self._emergency(self._patients[-1])
        await self._check_log()
        await self._account(self._patients[0])
        await self._forget(self._patients[-1])
        await self._verify_receipts()
        start_s = monotonic_s()
        folders = [node.path for node in self._cluster.nodes]
        self.tally.words_not_found = await asyncio.to_thread(
            search, [raw for _, raw in bundles], folders, self._say
        )
        self.tally.spent("search", start_s)

    async def _patient(self, index: int, name: str, raw: bytes) -> None:
        home, away = index % NODES, (index + 1) % NODES
        self._say(f"Patient {index + 1}: {name}")
        patient = await self._import(index, name, raw, home)
        reader = self._cluster.session(away, self._cluster.institution(away))
        owner = self._cluster.session(home, patient.wallet)
        self._say(f"  institution {away + 1} requests the records for {PURPOSE}:")
        await self._ask(reader, patient, expected=False)
        start_s = monotonic_s()
        now_ms = wall_ms()
        consent, _ = await consenting.grant(
            owner,
            self._cluster.institution(away).identity,
            [PURPOSE],
            not_before_ms=now_ms - 60_000,
            not_after_ms=now_ms + CONSENT_MS,
            compartments=consenting.EVERYTHING,
        )
        self.tally.spent("consent", start_s)
        self._say(
            f"  the patient grants consent {consent.hex()[:8]}… for {PURPOSE}, for one day; the next request:"
        )
        identical = await self._ask(reader, patient, expected=True)
        self.tally.resources_identical += identical
        self._say(
            f"  {identical} of {len(patient.records)} resources read, byte for byte identical to the "
            "originals"
        )
        start_s = monotonic_s()
        await consenting.revoke(owner, consent)
        self.tally.spent("consent", start_s)
        self._say("  the patient revokes the consent; the next request:")
        await self._ask(reader, patient, expected=False)
        self._patients.append(patient)

    async def _import(self, index: int, name: str, raw: bytes, home: int) -> Patient:
        start_s = monotonic_s()
        prepared = await asyncio.get_running_loop().run_in_executor(self._workers, check_and_classify, raw)
        self.tally.spent("validate", start_s)
        start_s = monotonic_s()
        wallet = Wallet.create(name[:64], "patient")
        institution = self._cluster.session(home, self._cluster.institution(home))
        await recording.enrol(institution, "patient", wallet)
        kept: list[Wallet] = []
        owner = self._cluster.session(home, wallet)
        others = {
            self._cluster.institution(one).identity: self._cluster.clients[one] for one in co_custodians(home)
        }
        wallet = await recording.open_compartments(
            owner, wallet, institution.identity, kept.append, others=others
        )
        self.tally.spent("enrol", start_s)
        start_s = monotonic_s()
        imported = await recording.import_records(
            institution,
            wallet.identity,
            prepared.payloads,
            class_map=await recording.class_map_from(owner, wallet),
            vaults=tuple(others.values()),
        )
        self.tally.spent("import", start_s)
        self.tally.patients += 1
        self.tally.resources_in += len(prepared.payloads)
        sensitive = sum(payload.classes != (GENERAL,) for payload in prepared.payloads)
        self.tally.resources_sensitive += sensitive
        self._say(
            f"  institution {home + 1} validated and classified {len(prepared.payloads)} resources "
            f"({sensitive} of them sensitive), then encrypted and anchored them in "
            f"{len(imported.transactions)} transaction(s), block {imported.height}"
        )
        originals = tuple(payload.raw for payload in prepared.payloads)
        hidden = zip(imported.records, prepared.payloads, strict=True)
        marked = tuple(record for record, payload in hidden if payload.classes != (GENERAL,))
        return Patient(name, wallet, home, imported.records, originals, marked)

    async def _emergency(self, patient: Patient) -> None:
        """Show that sensitive records need their own consent, and that two clinicians can override that in an
        emergency.
        """
        wanted = patient.sensitive or patient.records[:1]
        away = (patient.home + 1) % NODES
        self._say(f"{patient.name} has {len(patient.sensitive)} sensitive resources:")
        start_s = monotonic_s()

        async def ask(reader: Session, purpose: str, records: tuple[bytes, ...], expected: bool) -> int:
            return await self._ask(reader, patient, expected=expected, purpose=purpose, wanted=records)

        if patient.sensitive:
            owner = self._cluster.session(patient.home, patient.wallet)
            reader = self._cluster.session(away, self._cluster.institution(away))
            self.tally.sensitive_read = await consent_to_sensitive(owner, reader, wanted, ask, self._say)
        ward = await staff(self._cluster, away)
        whose = patient.wallet.identity
        read, told = await break_glass(self._cluster, whose, ward, wanted, ask, self._say)
        self.tally.glass_read, self.tally.glass_notices = read, told
        if read != len(wanted) or told < 2:
            raise DemoFailed(
                f"emergency access read {read} of {len(wanted)} resources and sent {told} notices"
            )
        self.tally.spent("emergency", start_s)

    async def _ask(
        self,
        reader: Session,
        patient: Patient,
        *,
        expected: bool,
        purpose: str = PURPOSE,
        wanted: Sequence[bytes] = (),
    ) -> int:
        """Request records (all by default) in batches, fetch them if allowed, and count those that are intact."""
        chosen = wanted or patient.records
        original = dict(zip(patient.records, patient.originals, strict=True))
        custodians = [self._cluster.clients[one] for one in (patient.home, *co_custodians(patient.home))]
        identical = 0
        bases: set[str] = set()
        limit = access.RECORDS_PER_REQUEST_MAX
        for start in range(0, len(chosen), limit):
            start_s = monotonic_s()
            part = chosen[start : start + limit]
            asked = await reading.request(reader, purpose, record_ids=part)
            self.tally.spent("decide", start_s)
            allowed = asked.allowed
            self._decisions.append((patient.home, asked.transaction, allowed))
            self._verdicts.setdefault(patient.wallet.identity, []).append(allowed)
            bases.update(verdict.basis for verdict in asked.decision.verdicts)
            if allowed:
                self.tally.decisions_allow += 1
            else:
                self.tally.decisions_deny += 1
            if allowed != expected:
                raise DemoFailed(
                    f"the ledger decided {'allow' if allowed else 'deny'}, but the opposite was expected"
                )
            if allowed:
                start_s = monotonic_s()
                opened = await reading.fetch(reader, asked, *custodians)
                self.tally.spent("read", start_s)
                if sorted(one.record for one in opened) != sorted(part):
                    raise DemoFailed("the custodian released records that differ from those in the decision")
                identical += sum(one.payload == original[one.record] for one in opened)
        self._say(f"    {answer(expected, bases, patient.name)}")
        return identical

    async def _kill_primary(self) -> None:
        primary = (await self._cluster.clients[0].status())["primary"]
        ids = [(await client.status())["node_id"] for client in self._cluster.clients]
        victim = ids.index(primary)
        witness = (victim + 1) % NODES
        before = int((await self._cluster.clients[witness].status())["height"])
        self._say(f"Institution {victim + 1} is primary. Its node is killed (SIGKILL).")
        start_s = monotonic_s()
        await self._cluster.kill(victim)
        newcomer = Wallet.create("failover probe", "practitioner")
        witness_session = self._cluster.session(witness, self._cluster.institution(witness))
        await asyncio.wait_for(recording.enrol(witness_session, "practitioner", newcomer), FAILOVER_TIMEOUT_S)
        self.tally.failover_ms = round((monotonic_s() - start_s) * 1000)
        after = int((await self._cluster.clients[witness].status())["height"])
        if after <= before:
            raise DemoFailed("no block was committed after the primary was killed")
        self._say(f"  the other three go on: block {after} is committed after {self.tally.failover_ms} ms.")
        start_s = monotonic_s()
        await self._cluster.restart(victim)
        await self._cluster.wait_height(after, nodes=[victim], timeout_s=CATCH_UP_TIMEOUT_S)
        self.tally.spent("restart", start_s)
        self._say(f"  institution {victim + 1} has restarted and caught up.")

    async def _check_log(self) -> None:
        """Check that every node's access log contains all decisions, allowed and denied, in order."""
        start_s = monotonic_s()
        for node in range(NODES):
            height = max([int((await client.status())["height"]) for client in self._cluster.clients])
            await self._cluster.wait_height(height, nodes=[node], timeout_s=CATCH_UP_TIMEOUT_S)
            for patient, verdicts in self._verdicts.items():
                logged = await access_log(self._cluster.clients[node], patient)
                if logged != verdicts:
                    raise DemoFailed(
                        f"node {node + 1} logged {len(logged)} access decisions, but {len(verdicts)} were "
                        "made"
                    )
        lines = sum(len(verdicts) for verdicts in self._verdicts.values())
        self.tally.spent("log", start_s)
        self._say(f"The access log of every node shows all {lines} decisions, allowed and denied.")

    async def _account(self, patient: Patient) -> None:
        start_s = monotonic_s()
        self._say(f"{patient.name} requests an accounting of disclosures:")
        owner = self._cluster.session(patient.home, patient.wallet)
        self.tally.accounting_lines = await account(owner, self._say)
        self.tally.spent("accounting", start_s)

    async def _forget(self, patient: Patient) -> None:
        start_s = monotonic_s()
        self._say(f"The last patient, {patient.name}, has everything erased:")
        proved = await forget(self._cluster.session(patient.home, patient.wallet), self._say)
        self.tally.erasure_attested = len(proved.attested)
        self.tally.spent("erasure", start_s)
        away = (patient.home + 1) % NODES
        self._say(f"  institution {away + 1} requests the records again:")
        await self._ask(self._cluster.session(away, self._cluster.institution(away)), patient, expected=False)

    async def _verify_receipts(self) -> None:
        start_s = monotonic_s()
        genesis = genesis_from_json(genesis_to_json(self._cluster.genesis))
        for node, transaction, allowed in self._decisions:
            receipt = await self._cluster.clients[node].verdict_receipt(transaction)
            proved = await asyncio.to_thread(verify_receipt, receipt, genesis)
            if proved.transaction_id != transaction or proved.leaf is None:
                raise DemoFailed("a receipt does not prove the expected transaction")
            decision = access.DECISIONS.decode(proved.leaf.results[0])
            if all(verdict.allow for verdict in decision.verdicts) != allowed:
                raise DemoFailed("a receipt proves a different decision from the one that was made")
            self.tally.receipts_verified += 1
        self.tally.blocks = max([int((await client.status())["height"]) for client in self._cluster.clients])
        self.tally.spent("receipts", start_s)
        self._say(
            f"{self.tally.receipts_verified} receipts verified offline, with the genesis file and nothing else."
        )


def check_and_classify(raw: bytes) -> Prepared:
    """Validate and classify a bundle for import. It is CPU-intensive, so run it in a worker process."""
    return prepare(parse_bundle(raw))


def co_custodians(home: int) -> tuple[int, int]:
    """Return the two other custodians of a patient's sensitive compartments. Any two of the three can decrypt them."""
    return (home + 1) % NODES, (home + 2) % NODES


def load(folder: Path | None, patients: int, seed: int) -> list[tuple[str, bytes]]:
    """Return named bundles: every .json file in the folder, or synthetic patients if there is no folder."""
    if folder is None:
        from consilium.testkit.synthetic.labelled import generate_labelled
        from consilium.testkit.synthetic.patients import generate_population

        # the last patient has records in every sensitivity category
        generated = [*generate_population(seed, patients - 1), generate_labelled(seed).raw]
        return [(f"generated {number + 1}", raw) for number, raw in enumerate(generated)]
    files = sorted(folder.glob("*.json"))
    if not files:
        raise DemoFailed(f"{folder} contains no .json file")
    return [(UUID_TAIL.sub("", path.stem).replace("_", " "), read_bundle_file(path)) for path in files]


async def demonstrate(bundles: Sequence[tuple[str, bytes]], say: Say) -> Tally:
    """Start a cluster, run the full demo, and always stop the cluster afterwards."""
    start_s = monotonic_s()
    async with AsyncExitStack() as stack:
        workers = stack.enter_context(
            ProcessPoolExecutor(
                max_workers=1, initializer=signal.signal, initargs=(signal.SIGINT, signal.SIG_IGN)
            )
        )
        say(
            f"Four institutions create a network and start one node each ({len(bundles)} patients to import)."
        )
        founding_s = monotonic_s()
        cluster = await stack.enter_async_context(LocalCluster(nodes=NODES))
        demo = Demo(cluster, say, workers)
        demo.tally.spent("start", founding_s)
        await demo.run(bundles)
        tally = demo.tally
    tally.seconds = round(monotonic_s() - start_s, 1)
    if tally.resources_identical != tally.resources_in:
        raise DemoFailed(
            f"only {tally.resources_identical} of {tally.resources_in} resources matched the originals"
        )
    return tally


def show_all(folder: Path | None, patients: int | None, seed: int, say: Say) -> dict[str, Any]:
    """Run the full demo on a temporary cluster, with a folder's bundles or synthetic patients, and return its
    statistics.

    Raises:
        Refused: `demo.failed`, or an error from reading a bundle.
    """
    with Interruption() as interruption:
        try:
            bundles = load(folder, patients or GENERATED_PATIENTS, seed)
            tally = interruption.run(demonstrate(bundles, say))
        except (DemoFailed, TimeoutError) as failure:
            raise Refused("demo.failed", str(failure) or type(failure).__name__) from None
    steps = {name: round(seconds, 1) for name, seconds in tally.seconds_by_step.items()}
    say(
        f"Done: {tally.patients} patients, {tally.resources_identical} of {tally.resources_in} resources identical, "
        f"{tally.decisions_allow} allowed and {tally.decisions_deny} denied decisions, "
        f"{tally.receipts_verified} receipts, {tally.blocks} blocks, failover {tally.failover_ms} ms, "
        f"{tally.seconds} s ({', '.join(f'{name} {seconds} s' for name, seconds in steps.items())})."
    )
    return tally.summary(steps)
