"""`scripts/bench access`: measure the read path on a real cluster of four nodes.

- *waits*: the time that users wait for a chart, an import and `records read`.
- *decisions*: concurrent access requests for one compartment, until they are certified.
- *ward round*: one institution reads many patients' charts in turn, and some patients deny it.
- *chart*: one clinician repeatedly reads one patient's records.
- *path*: one record from request to plaintext, with a full-node custodian and with one that verifies a receipt
  offline.
- *line*: the time from plaintext until another node shows the release in the patient's access log.
- *partials*: a custodian's CPU time for one record.
- *grant*: the size of a consent for a patient with many records.

The reader and the nodes share the machine, so every phase reports the CPU time of both.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

import aiohttp

from consilium.client.crypto import group, records as sealing, release, sharing
from consilium.client.crypto.boxes import new_box_key
from consilium.client.crypto.envelope import Context, HeaderFields, parse
from consilium.client.operations.charts import access as reading
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records as recording
from consilium.client.operations.records.records import Payload
from consilium.client.session import Session, new_id, slices
from consilium.client.wallet import Wallet
from consilium.contracts.access import (
    access,
    accounting,
)
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.receipt import verify_receipt
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import ceiling, waits
from scripts.tooling.benchmark.probe import sample_cluster
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import percentile
from scripts.tooling.benchmark.workload import bundle_of

PURPOSE: Final = "TREAT"
HOME: Final = 0
READER: Final = 1
WITNESS: Final = 2
IMPORTS_AT_ONCE: Final = 4
RECORD_BYTES: Final = 1_200
"""About the median of a FHIR resource."""
PARTIALS: Final = 300
HOUR_MS: Final = 3_600_000
HEADER: Final = HeaderFields("Observation", "bench", "application/fhir+json")

Progress = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Chart:
    """A patient's session, records and general compartment, and whether the reader may read them."""

    owner: Session
    records: tuple[bytes, ...]
    compartment: bytes
    allowed: bool


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    async with LocalCluster(4) as cluster, aiohttp.ClientSession() as http:
        meter = _Meter(cluster, http)
        figures: dict[str, Any] = {"verifies_per_s": ceiling.measure().verifies_per_s}
        figures["waits"] = await waits.measure(cluster, http, options.repeats, progress)
        if options.waits:
            return {"options": option_values(options), "median": figures}
        progress(f"{options.patients} patients, {options.records} records each")
        figures["setup"] = await meter.measure(lambda: _admit_all(cluster, options))
        charts = meter.result
        figures["decisions"] = await meter.measure(lambda: _decisions(cluster, charts, options))
        progress("ward round")
        figures["ward"] = await meter.measure(lambda: _ward(cluster, charts))
        allowed_chart = next(chart for chart in charts if chart.allowed)
        progress("one chart")
        figures["chart"] = await meter.measure(lambda: _chart(cluster, allowed_chart, options))
        progress("one record")
        figures["path"] = await meter.measure(lambda: _path(cluster, allowed_chart, options))
        figures["line"] = await meter.measure(lambda: _log_entry_delay(cluster, allowed_chart, options))
        progress("a grant over a long chart")
        figures["grant"] = await meter.measure(lambda: _grant(cluster, options))
    figures["partials"] = _partials()
    return {
        "options": option_values(options),
        "median": figures,
    }


class _Meter:
    """Runs phases, and adds the wall time and the CPU time of the nodes and this process to their results."""

    def __init__(self, cluster: LocalCluster, http: aiohttp.ClientSession) -> None:
        self._cluster = cluster
        self._http = http
        self.result: Any = None

    async def measure(self, phase: Callable[[], Awaitable[tuple[dict[str, Any], Any]]]) -> dict[str, Any]:
        nodes = list(range(self._cluster.size))
        snapshot_before = await sample_cluster(self._cluster, self._http, nodes)
        figures, self.result = await phase()
        snapshot_after = await sample_cluster(self._cluster, self._http, nodes)
        return {
            **figures,
            "seconds": snapshot_after.at_s - snapshot_before.at_s,
            "nodes_cpu_s": sum(snapshot_after.cpu_s.values()) - sum(snapshot_before.cpu_s.values()),
            "custodian_cpu_s": snapshot_after.cpu_s[HOME] - snapshot_before.cpu_s[HOME],
            "reader_cpu_s": snapshot_after.own_cpu_s - snapshot_before.own_cpu_s,
        }


def _latency(durations_s: Sequence[float]) -> dict[str, float | None]:
    sorted_s = sorted(durations_s)
    return {
        "count": len(sorted_s),
        **{
            f"p{name}_ms": _ms(percentile(sorted_s, fraction))
            for name, fraction in (("50", 0.5), ("95", 0.95))
        },
    }


def _ms(seconds: float | None) -> float | None:
    return None if seconds is None else seconds * 1e3


# --- people and records ---------------------------------------------------------------------------------------------


async def _admit_all(
    cluster: LocalCluster, options: argparse.Namespace
) -> tuple[dict[str, Any], list[Chart]]:
    semaphore = asyncio.Semaphore(IMPORTS_AT_ONCE)
    denied_count = round(options.patients * options.denied)

    async def admit_patient(number: int) -> Chart:
        async with semaphore:
            return await _admit(cluster, options.records, allowed=number >= denied_count)

    charts = await asyncio.gather(*(admit_patient(number) for number in range(options.patients)))
    last_commit = await cluster.commit(HOME)
    await cluster.wait_height(last_commit.height + 1)
    return {"patients": len(charts), "records": sum(len(chart.records) for chart in charts)}, list(charts)


async def _admit(cluster: LocalCluster, record_count: int, *, allowed: bool) -> Chart:
    owner = await _patient(cluster)
    payloads = [Payload(os.urandom(RECORD_BYTES // 2).hex().encode(), HEADER) for _ in range(record_count)]
    imported = await recording.import_records(cluster.session(HOME), owner.identity, payloads)
    if allowed:
        await _permit(owner, cluster.session(READER).identity)
    return Chart(owner, imported.records, imported.compartment, allowed)


async def _patient(cluster: LocalCluster) -> Session:
    home, patient = cluster.session(HOME), Wallet.create("patient")
    await recording.enrol(home, "patient", patient)
    owner = cluster.session(HOME, patient)
    await recording.open_compartments(owner, patient, home.identity, lambda wallet: None)
    return owner


async def _permit(owner: Session, reader_id: bytes) -> int:
    """Grant the reader consent for treatment, and return the size of the signed transaction in bytes."""
    now_ms = int(time.time() * 1000)
    _, committed = await consent.grant(
        owner, reader_id, [PURPOSE], not_before_ms=now_ms - HOUR_MS, not_after_ms=now_ms + 24 * HOUR_MS
    )
    certified_commit = await owner.rpc.wait(committed.id, certified=True)
    receipt = await owner.rpc.transaction_receipt(certified_commit.id)
    transaction = verify_receipt(receipt, owner.genesis).transaction
    if transaction is None:
        raise RuntimeError("a transaction's receipt holds no transaction")
    return len(codec.encode(transaction))


# --- phases ---------------------------------------------------------------------------------------------------------


async def _decisions(
    cluster: LocalCluster, charts: Sequence[Chart], options: argparse.Namespace
) -> tuple[dict[str, Any], None]:
    """Measure access requests per second in a closed loop, then access decisions per second in full requests.

    A full request names as many compartments as the protocol allows.
    """
    durations_s: list[float] = []
    deadline_s = time.perf_counter() + options.seconds

    async def send_requests(client_index: int) -> None:
        session = cluster.session(client_index % cluster.size)
        while time.perf_counter() < deadline_s:
            started_s = time.perf_counter()
            chart = charts[len(durations_s) % len(charts)]
            await reading.request(session, PURPOSE, compartments=[chart.compartment])
            durations_s.append(time.perf_counter() - started_s)

    started_s = time.perf_counter()
    await asyncio.gather(*(send_requests(client_index) for client_index in range(options.clients)))
    single_phase_s = time.perf_counter() - started_s
    compartment_ids = [chart.compartment for chart in charts][: access.COMPARTMENTS_PER_REQUEST_MAX]
    started_s, rounds = time.perf_counter(), 0
    while time.perf_counter() - started_s < options.seconds / 2 or not rounds:
        sessions = (cluster.session(index) for index in range(cluster.size))
        await asyncio.gather(
            *(reading.request(session, PURPOSE, compartments=compartment_ids) for session in sessions)
        )
        rounds += 1
    batch_phase_s = time.perf_counter() - started_s
    return {
        "requests_per_s": len(durations_s) / single_phase_s,
        "request_to_certified": _latency(durations_s),
        "verdicts_per_s_many_to_a_request": rounds * cluster.size * len(compartment_ids) / batch_phase_s,
    }, None


async def _read(
    session: Session, custodian: Any, record_ids: Sequence[bytes], *, certified: bool = True
) -> tuple[reading.Asked, int]:
    """Request a slice of records and decrypt the allowed ones. Return the request and how many were decrypted."""
    access_request = await reading.request(session, PURPOSE, record_ids=record_ids, certified=certified)
    if not any(verdict.allow for verdict in access_request.decision.verdicts):
        return access_request, 0
    return access_request, len(await reading.fetch(session, access_request, custodian))


async def _ward(cluster: LocalCluster, charts: Sequence[Chart]) -> tuple[dict[str, Any], None]:
    """Read the charts in turn, in slices of the most records that a request may name."""
    session, custodian = cluster.session(READER), cluster.clients[HOME]
    slices_s: list[float] = []
    charts_s: list[float] = []
    opened_count = denied_count = 0
    for chart in charts:
        chart_started_s = time.perf_counter()
        for start in range(0, len(chart.records), access.RECORDS_PER_REQUEST_MAX):
            started_s = time.perf_counter()
            record_ids = chart.records[start : start + access.RECORDS_PER_REQUEST_MAX]
            _, decrypted_count = await _read(session, custodian, record_ids)
            opened_count, denied_count = (
                opened_count + decrypted_count,
                denied_count + len(record_ids) - decrypted_count,
            )
            if decrypted_count:
                slices_s.append(time.perf_counter() - started_s)
        if chart.allowed:
            charts_s.append(time.perf_counter() - chart_started_s)
    return {
        "records_opened": opened_count,
        "records_denied": denied_count,
        "records_per_s": opened_count / sum(slices_s) if slices_s else None,
        "slice_to_plaintext": _latency(slices_s),
        "chart_to_plaintext": _latency(charts_s),
    }, None


async def _chart(
    cluster: LocalCluster, chart: Chart, options: argparse.Namespace
) -> tuple[dict[str, Any], None]:
    session, custodian = cluster.session(READER), cluster.clients[HOME]
    durations_s: list[float] = []
    for _ in range(options.repeats):
        started_s = time.perf_counter()
        record_slices = [
            chart.records[start : start + access.RECORDS_PER_REQUEST_MAX]
            for start in range(0, len(chart.records), access.RECORDS_PER_REQUEST_MAX)
        ]
        await asyncio.gather(*(_read(session, custodian, record_ids) for record_ids in record_slices))
        durations_s.append(time.perf_counter() - started_s)
    return {"records": len(chart.records), "request_to_plaintext": _latency(durations_s)}, None


async def _path(
    cluster: LocalCluster, chart: Chart, options: argparse.Namespace
) -> tuple[dict[str, Any], None]:
    """Time single-record reads, with and without the receipt check that a custodian without a node would need."""
    session, custodian = cluster.session(READER), cluster.clients[HOME]
    full_node_s: list[float] = []
    with_receipt_s: list[float] = []
    decision_s: list[float] = []
    for _ in range(options.repeats * 2):
        started_s = time.perf_counter()
        access_request = await reading.request(
            session, PURPOSE, record_ids=chart.records[:1], certified=False
        )
        decision_s.append(time.perf_counter() - started_s)
        await reading.fetch(session, access_request, custodian)
        full_node_s.append(time.perf_counter() - started_s)
        started_s = time.perf_counter()
        access_request = await reading.request(session, PURPOSE, record_ids=chart.records[:1])
        proof = await session.rpc.verdict_receipt(access_request.transaction)
        verify_receipt(proof, cluster.genesis)
        await reading.fetch(session, access_request, custodian)
        with_receipt_s.append(time.perf_counter() - started_s)
    return {
        "request_to_decided": _latency(decision_s),
        "full_node_to_plaintext": _latency(full_node_s),
        "receipt_then_plaintext": _latency(with_receipt_s),
    }, None


async def _log_entry_delay(
    cluster: LocalCluster, chart: Chart, options: argparse.Namespace
) -> tuple[dict[str, Any], None]:
    """Time the interval from the reader's plaintext until a third node reports the release."""
    session, custodian = cluster.session(READER), cluster.clients[HOME]
    releases: asyncio.Queue[tuple[bytes, float]] = asyncio.Queue(maxsize=4_096)
    listener = asyncio.create_task(_listen(cluster, chart.owner.identity, releases))
    durations_s: list[float] = []
    try:
        for _ in range(options.repeats):
            access_request, _ = await _read(session, custodian, chart.records[:1])
            read_s = time.perf_counter()
            while True:
                request_id, at_s = await asyncio.wait_for(releases.get(), 60)
                if request_id == access_request.transaction:
                    break
            durations_s.append(max(0.0, at_s - read_s))
    finally:
        listener.cancel()
    return {"plaintext_to_line": _latency(durations_s)}, None


async def _listen(
    cluster: LocalCluster, patient: bytes, releases: asyncio.Queue[tuple[bytes, float]]
) -> None:
    stream = cluster.clients[WITNESS].subscribe(None, [accounting.RELEASED.name], patient)
    async for ledger_event in stream:
        for log_entry in accounting.lines_of(ledger_event.event):
            if isinstance(log_entry.content, accounting.Released):
                await releases.put((log_entry.content.request, time.perf_counter()))


async def _grant(cluster: LocalCluster, options: argparse.Namespace) -> tuple[dict[str, Any], None]:
    """Record a chart with many records that all share one encrypted payload, and measure a consent grant for that
    chart.
    """
    owner, home = await _patient(cluster), cluster.session(HOME)
    imported = await recording.import_records(home, owner.identity, [Payload(b"{}", HEADER)])
    await home.rpc.wait(imported.transactions[-1], certified=True)
    record = await home.state(records.RECORDS, imported.records[0])
    if record is None:
        raise RuntimeError("a record that was just anchored is missing from the state")
    remaining_count = options.long_chart - 1
    while remaining_count > 0:
        count = min(remaining_count, records.BUNDLE_RECORDS_MAX)
        ids = [new_id() for _ in range(count)]
        anchors = bundle_of(ids, imported.compartment, anchor=record.anchor, envelope=record.envelope)
        for operations in slices(anchors):
            await home.submit(operations)
        remaining_count -= count
    started_s = time.perf_counter()
    transaction_bytes = await _permit(owner, cluster.session(READER).identity)
    granted_s = time.perf_counter() - started_s
    started_s = time.perf_counter()
    access_request = await reading.request(
        cluster.session(READER), PURPOSE, compartments=[imported.compartment]
    )
    if not access_request.allowed:
        raise RuntimeError("the granted consent does not permit access")
    return {
        "records": options.long_chart,
        "transactions": 1,
        "transaction_bytes": transaction_bytes,
        "grant_to_certified_ms": granted_s * 1e3,
        "request_to_certified_ms": (time.perf_counter() - started_s) * 1e3,
    }, None


def _partials() -> dict[str, float]:
    """Measure the CPU time to compute and to verify a custodian's partial decryption of one record."""
    secret = sharing.make_compartment(1, 1)
    key = sharing.CompartmentKey(os.urandom(32), new_id(), 0, secret.commitments)
    context = Context(key.chain_id, new_id(), key.compartment, 0, new_id())
    author = sealing.AuthorKeys(SigningKey(os.urandom(32)), group.multiply_base(group.random_scalar()))
    encrypted_record = sealing.seal(
        bytes(RECORD_BYTES), context, key.point, author, (new_box_key().public,), HEADER
    )
    head = parse(encrypted_record.envelope).head
    key_share = sharing.ShareParcel(1, key, secret.shares[0])
    started_s = time.thread_time()
    partials = [release.make_partial(key_share, head, context) for _ in range(PARTIALS)]
    compute_s = time.thread_time() - started_s
    started_s = time.thread_time()
    for partial in partials:
        release.partial_is_valid(partial, head, context, key)
    verify_s = time.thread_time() - started_s
    return {
        "made_per_s_and_core": PARTIALS / compute_s,
        "made_us": compute_s / PARTIALS * 1e6,
        "checked_us": verify_s / PARTIALS * 1e6,
    }
