"""The full demo (`consilium demo --once`), on a cluster of four node processes. Any unexpected result aborts it.

For each patient, one institution imports a FHIR bundle, and another requests the records and is denied. The patient
grants consent, the request is allowed, and each resource is compared byte for byte with the original. The patient
then revokes consent, and the next request is denied. Halfway through, the primary is killed.

The last patient demonstrates consent for sensitive records, break-glass access with review, and erasure. Finally,
the demo checks the access log, verifies all receipts and the erasure certificate with only the genesis file, runs the
first day (`first_day`), and searches every node's files for the patients' names.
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

from consilium.cli.demo.decision_text import describe_decision
from consilium.cli.demo.emergencies import break_glass, consent_to_sensitive, enrol_ward
from consilium.cli.demo.first_day import HOLDER, READER, FirstDay
from consilium.cli.demo.interruption import Interruption
from consilium.cli.demo.steps import access_log, erase_and_verify, search_for_plaintext, verify_accounting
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


PrintLine = Callable[[str], None]


class Demo:
    """Runs the full demo on one cluster."""

    def __init__(self, cluster: LocalCluster, print_line: PrintLine, workers: ProcessPoolExecutor) -> None:
        self._cluster = cluster
        self._print_line = print_line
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
            await self._run_patient_steps(index, name, raw)
        if len(bundles) <= middle:
            await self._kill_primary()
        await self._run_emergency_steps(self._patients[-1])
        await self._check_log()
        await self._show_accounting(self._patients[0])
        await self._erase_patient(self._patients[-1])
        await self._run_first_day()
        await self._verify_receipts()
        start_s = monotonic_s()
        folders = [node.path for node in self._cluster.nodes]
        self.tally.words_not_found = await asyncio.to_thread(
            search_for_plaintext, [raw for _, raw in bundles], folders, self._print_line
        )
        self.tally.spent("search", start_s)

    async def _run_patient_steps(self, patient_index: int, patient_name: str, bundle_bytes: bytes) -> None:
        home_index, reader_index = patient_index % NODES, (patient_index + 1) % NODES
        self._print_line(f"Patient {patient_index + 1}: {patient_name}")
        patient = await self._import(patient_index, patient_name, bundle_bytes, home_index)
        reader = self._cluster.session(reader_index, self._cluster.institution(reader_index))
        owner = self._cluster.session(home_index, patient.wallet)
        self._print_line(f"  institution {reader_index + 1} requests the records for {PURPOSE}:")
        await self._request_records(reader, patient, expect_allowed=False)
        start_s = monotonic_s()
        now_ms = wall_ms()
        consent_id, _ = await consenting.grant(
            owner,
            self._cluster.institution(reader_index).identity,
            [PURPOSE],
            not_before_ms=now_ms - 60_000,
            not_after_ms=now_ms + CONSENT_MS,
            compartments=consenting.EVERYTHING,
        )
        self.tally.spent("consent", start_s)
        self._print_line(
            f"  the patient grants consent {consent_id.hex()[:8]}… for {PURPOSE}, for one day; the next request:"
        )
        identical_count = await self._request_records(reader, patient, expect_allowed=True)
        self.tally.resources_identical += identical_count
        self._print_line(
            f"  {identical_count} of {len(patient.records)} resources read, byte for byte identical to the "
            "originals"
        )
        start_s = monotonic_s()
        await consenting.revoke(owner, consent_id)
        self.tally.spent("consent", start_s)
        self._print_line("  the patient revokes the consent; the next request:")
        await self._request_records(reader, patient, expect_allowed=False)
        self._patients.append(patient)

    async def _import(
        self, patient_index: int, patient_name: str, bundle_bytes: bytes, home_index: int
    ) -> Patient:
        start_s = monotonic_s()
        prepared_bundle = await asyncio.get_running_loop().run_in_executor(
            self._workers, check_and_classify, bundle_bytes
        )
        self.tally.spent("validate", start_s)
        start_s = monotonic_s()
        wallet = Wallet.create(patient_name[:64], "patient")
        institution = self._cluster.session(home_index, self._cluster.institution(home_index))
        await recording.enrol(institution, "patient", wallet)
        saved_wallets: list[Wallet] = []
        owner = self._cluster.session(home_index, wallet)
        co_custodian_clients = {
            self._cluster.institution(custodian_index).identity: self._cluster.clients[custodian_index]
            for custodian_index in co_custodians(home_index)
        }
        wallet = await recording.open_compartments(
            owner, wallet, institution.identity, saved_wallets.append, others=co_custodian_clients
        )
        self.tally.spent("enrol", start_s)
        start_s = monotonic_s()
        import_result = await recording.import_records(
            institution,
            wallet.identity,
            prepared_bundle.payloads,
            class_map=await recording.class_map_from(owner, wallet),
            vaults=tuple(co_custodian_clients.values()),
        )
        self.tally.spent("import", start_s)
        self.tally.patients += 1
        self.tally.resources_in += len(prepared_bundle.payloads)
        sensitive_count = sum(payload.classes != (GENERAL,) for payload in prepared_bundle.payloads)
        self.tally.resources_sensitive += sensitive_count
        self._print_line(
            f"  institution {home_index + 1} validated and classified {len(prepared_bundle.payloads)} resources "
            f"({sensitive_count} of them sensitive), then encrypted and anchored them in "
            f"{len(import_result.transactions)} transaction(s), block {import_result.height}"
        )
        originals = tuple(payload.raw for payload in prepared_bundle.payloads)
        record_payloads = zip(import_result.records, prepared_bundle.payloads, strict=True)
        sensitive_records = tuple(
            record_id for record_id, payload in record_payloads if payload.classes != (GENERAL,)
        )
        return Patient(patient_name, wallet, home_index, import_result.records, originals, sensitive_records)

    async def _run_emergency_steps(self, patient: Patient) -> None:
        """Show that sensitive records need their own consent, and that two clinicians can override that in an
        emergency.
        """
        record_ids = patient.sensitive or patient.records[:1]
        reader_index = (patient.home + 1) % NODES
        self._print_line(f"{patient.name} has {len(patient.sensitive)} sensitive resources:")
        start_s = monotonic_s()

        async def request_records(
            reader: Session, purpose: str, records: tuple[bytes, ...], expected: bool
        ) -> int:
            return await self._request_records(
                reader, patient, expect_allowed=expected, purpose=purpose, record_ids=records
            )

        if patient.sensitive:
            owner = self._cluster.session(patient.home, patient.wallet)
            reader = self._cluster.session(reader_index, self._cluster.institution(reader_index))
            self.tally.sensitive_read = await consent_to_sensitive(
                owner, reader, record_ids, request_records, self._print_line
            )
        ward = await enrol_ward(self._cluster, reader_index)
        patient_id = patient.wallet.identity
        read_count, notice_count = await break_glass(
            self._cluster, patient_id, ward, record_ids, request_records, self._print_line
        )
        self.tally.glass_read, self.tally.glass_notices = read_count, notice_count
        if read_count != len(record_ids) or notice_count < 2:
            raise DemoFailed(
                f"emergency access read {read_count} of {len(record_ids)} resources and sent {notice_count} notices"
            )
        self.tally.spent("emergency", start_s)

    async def _request_records(
        self,
        reader: Session,
        patient: Patient,
        *,
        expect_allowed: bool,
        purpose: str = PURPOSE,
        record_ids: Sequence[bytes] = (),
    ) -> int:
        """Request records (all by default) in batches, and fetch them if access is allowed.

        Returns the number of fetched records that are identical to the originals.
        """
        requested_ids = record_ids or patient.records
        originals_by_id = dict(zip(patient.records, patient.originals, strict=True))
        custodians = [
            self._cluster.clients[custodian_index]
            for custodian_index in (patient.home, *co_custodians(patient.home))
        ]
        identical_count = 0
        bases: set[str] = set()
        limit = access.RECORDS_PER_REQUEST_MAX
        for start in range(0, len(requested_ids), limit):
            start_s = monotonic_s()
            batch = requested_ids[start : start + limit]
            access_request = await reading.request(reader, purpose, record_ids=batch)
            self.tally.spent("decide", start_s)
            allowed = access_request.allowed
            self._decisions.append((patient.home, access_request.transaction, allowed))
            self._verdicts.setdefault(patient.wallet.identity, []).append(allowed)
            bases.update(verdict.basis for verdict in access_request.decision.verdicts)
            if allowed:
                self.tally.decisions_allow += 1
            else:
                self.tally.decisions_deny += 1
            if allowed != expect_allowed:
                raise DemoFailed(
                    f"the ledger decided {'allow' if allowed else 'deny'}, but the opposite was expected"
                )
            if allowed:
                start_s = monotonic_s()
                fetched_records = await reading.fetch(reader, access_request, *custodians)
                self.tally.spent("read", start_s)
                if sorted(fetched_record.record for fetched_record in fetched_records) != sorted(batch):
                    raise DemoFailed("the custodian released records that differ from those in the decision")
                identical_count += sum(
                    fetched_record.payload == originals_by_id[fetched_record.record]
                    for fetched_record in fetched_records
                )
        self._print_line(f"    {describe_decision(expect_allowed, bases, patient.name)}")
        return identical_count

    async def _kill_primary(self) -> None:
        primary = (await self._cluster.clients[0].status())["primary"]
        node_ids = [(await client.status())["node_id"] for client in self._cluster.clients]
        primary_index = node_ids.index(primary)
        survivor_index = (primary_index + 1) % NODES
        height_before = int((await self._cluster.clients[survivor_index].status())["height"])
        self._print_line(f"Institution {primary_index + 1} is primary. Its node is killed (SIGKILL).")
        start_s = monotonic_s()
        await self._cluster.kill(primary_index)
        probe_wallet = Wallet.create("failover probe", "practitioner")
        survivor_session = self._cluster.session(survivor_index, self._cluster.institution(survivor_index))
        await asyncio.wait_for(
            recording.enrol(survivor_session, "practitioner", probe_wallet), FAILOVER_TIMEOUT_S
        )
        self.tally.failover_ms = round((monotonic_s() - start_s) * 1000)
        height_after = int((await self._cluster.clients[survivor_index].status())["height"])
        if height_after <= height_before:
            raise DemoFailed("no block was committed after the primary was killed")
        self._print_line(
            f"  the other three go on: block {height_after} is committed after {self.tally.failover_ms} ms."
        )
        start_s = monotonic_s()
        await self._cluster.restart(primary_index)
        await self._cluster.wait_height(height_after, nodes=[primary_index], timeout_s=CATCH_UP_TIMEOUT_S)
        self.tally.spent("restart", start_s)
        self._print_line(f"  institution {primary_index + 1} has restarted and caught up.")

    async def _check_log(self) -> None:
        """Check that every node's access log contains all decisions, allowed and denied, in order."""
        start_s = monotonic_s()
        for node_index in range(NODES):
            height = max([int((await client.status())["height"]) for client in self._cluster.clients])
            await self._cluster.wait_height(height, nodes=[node_index], timeout_s=CATCH_UP_TIMEOUT_S)
            for patient, verdicts in self._verdicts.items():
                logged_verdicts = await access_log(self._cluster.clients[node_index], patient)
                if logged_verdicts != verdicts:
                    raise DemoFailed(
                        f"node {node_index + 1} logged {len(logged_verdicts)} access decisions, "
                        f"but {len(verdicts)} were "
                        "made"
                    )
        decision_count = sum(len(verdicts) for verdicts in self._verdicts.values())
        self.tally.spent("log", start_s)
        self._print_line(
            f"The access log of every node shows all {decision_count} decisions, allowed and denied."
        )

    async def _show_accounting(self, patient: Patient) -> None:
        start_s = monotonic_s()
        self._print_line(f"{patient.name} requests an accounting of disclosures:")
        owner = self._cluster.session(patient.home, patient.wallet)
        self.tally.accounting_lines = await verify_accounting(owner, self._print_line)
        self.tally.spent("accounting", start_s)

    async def _erase_patient(self, patient: Patient) -> None:
        start_s = monotonic_s()
        self._print_line(f"The last patient, {patient.name}, has everything erased:")
        verified_erasure = await erase_and_verify(
            self._cluster.session(patient.home, patient.wallet), self._print_line
        )
        self.tally.erasure_attested = len(verified_erasure.attested)
        self.tally.spent("erasure", start_s)
        reader_index = (patient.home + 1) % NODES
        self._print_line(f"  institution {reader_index + 1} requests the records again:")
        await self._request_records(
            self._cluster.session(reader_index, self._cluster.institution(reader_index)),
            patient,
            expect_allowed=False,
        )

    async def _run_first_day(self) -> None:
        start_s = monotonic_s()
        self._print_line("The members vote for opt-in, and two of them connect their feeds:")
        async with AsyncExitStack() as stack:
            day = FirstDay(self._cluster.folder, stack)
            await day.connect_feeds(lambda: None, keeps_gateways=False)
            self.tally.outside_allergy_ms = await day.share(
                f"Institution {HOLDER + 1}",
                f"Institution {READER + 1}",
                lambda text: self._print_line(f"  {text}"),
            )
        self.tally.spent("first day", start_s)

    async def _verify_receipts(self) -> None:
        start_s = monotonic_s()
        genesis = genesis_from_json(genesis_to_json(self._cluster.genesis))
        for node_index, transaction_id, allowed in self._decisions:
            receipt = await self._cluster.clients[node_index].verdict_receipt(transaction_id)
            verified_receipt = await asyncio.to_thread(verify_receipt, receipt, genesis)
            if verified_receipt.transaction_id != transaction_id or verified_receipt.leaf is None:
                raise DemoFailed("a receipt does not prove the expected transaction")
            decision = access.DECISIONS.decode(verified_receipt.leaf.results[0])
            if all(verdict.allow for verdict in decision.verdicts) != allowed:
                raise DemoFailed("a receipt proves a different decision from the one that was made")
            self.tally.receipts_verified += 1
        self.tally.blocks = max([int((await client.status())["height"]) for client in self._cluster.clients])
        self.tally.spent("receipts", start_s)
        self._print_line(
            f"{self.tally.receipts_verified} receipts verified offline, with the genesis file and nothing else."
        )


def check_and_classify(raw: bytes) -> Prepared:
    """Validate and classify a bundle for import. It is CPU-intensive, so run it in a worker process."""
    return prepare(parse_bundle(raw))


def co_custodians(home_index: int) -> tuple[int, int]:
    """Return the two other custodians of a patient's sensitive compartments. Any two of the three can decrypt them."""
    return (home_index + 1) % NODES, (home_index + 2) % NODES


def load_bundles(folder: Path | None, patient_count: int, seed: int) -> list[tuple[str, bytes]]:
    """Return (name, bundle) pairs for every .json file in the folder, or for synthetic patients if it is None."""
    if folder is None:
        from consilium.testkit.synthetic.labelled import generate_labelled
        from consilium.testkit.synthetic.patients import generate_population

        # the last patient has records in every sensitivity category
        synthetic_bundles = [*generate_population(seed, patient_count - 1), generate_labelled(seed).raw]
        return [(f"generated {number + 1}", raw) for number, raw in enumerate(synthetic_bundles)]
    files = sorted(folder.glob("*.json"))
    if not files:
        raise DemoFailed(f"{folder} contains no .json file")
    return [(UUID_TAIL.sub("", path.stem).replace("_", " "), read_bundle_file(path)) for path in files]


async def demonstrate(bundles: Sequence[tuple[str, bytes]], print_line: PrintLine) -> Tally:
    """Start a cluster, run the full demo, and always stop the cluster afterwards."""
    start_s = monotonic_s()
    async with AsyncExitStack() as stack:
        workers = stack.enter_context(
            ProcessPoolExecutor(
                max_workers=1, initializer=signal.signal, initargs=(signal.SIGINT, signal.SIG_IGN)
            )
        )
        print_line(
            f"Four institutions create a network and start one node each ({len(bundles)} patients to import)."
        )
        cluster_start_s = monotonic_s()
        cluster = await stack.enter_async_context(LocalCluster(nodes=NODES))
        demo = Demo(cluster, print_line, workers)
        demo.tally.spent("start", cluster_start_s)
        await demo.run(bundles)
        tally = demo.tally
    tally.seconds = round(monotonic_s() - start_s, 1)
    if tally.resources_identical != tally.resources_in:
        raise DemoFailed(
            f"only {tally.resources_identical} of {tally.resources_in} resources matched the originals"
        )
    return tally


def run_full_demo(
    folder: Path | None, patient_count: int | None, seed: int, print_line: PrintLine
) -> dict[str, Any]:
    """Run the full demo on a temporary cluster, with a folder's bundles or synthetic patients, and return its
    statistics.

    Raises:
        Refused: `demo.failed`, or an error from reading a bundle.
    """
    with Interruption() as interruption:
        try:
            bundles = load_bundles(folder, patient_count or GENERATED_PATIENTS, seed)
            tally = interruption.run(demonstrate(bundles, print_line))
        except (DemoFailed, TimeoutError) as failure:
            raise Refused("demo.failed", str(failure) or type(failure).__name__) from None
    seconds_by_step = {name: round(seconds, 1) for name, seconds in tally.seconds_by_step.items()}
    print_line(
        f"Done: {tally.patients} patients, {tally.resources_identical} of {tally.resources_in} resources identical, "
        f"{tally.decisions_allow} allowed and {tally.decisions_deny} denied decisions, "
        f"{tally.receipts_verified} receipts, {tally.blocks} blocks, failover {tally.failover_ms} ms, "
        f"{tally.seconds} s ({', '.join(f'{name} {seconds} s' for name, seconds in seconds_by_step.items())})."
    )
    return tally.summary(seconds_by_step)
