"""Load a chart into four nodes, open it at a hospital that is not its custodian, and print the costs for each record.

This program also runs with the previous release, so it imports only what both versions have. The gateway has a real
access token and the audit log. CPU times are in microseconds, and include all processes until they are idle again.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Awaitable, Mapping
from pathlib import Path
from typing import Any, Final

import psutil  # type: ignore[import-untyped]

from consilium import sdk
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.wallet import Wallet
from consilium.ingest.importer import open_chart
from consilium.ledger import compiled
from consilium.storage import engine
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.cluster.application_gateway import Gateway, gateway_of

NODES: Final = 4
READER: Final = 3
OPENINGS: Final = 9
MESSAGE_RECORDS: Final = 5
MESSAGES_AT_ONCE: Final = 50
WARM_UP_RECORDS: Final = 80
IDLE_WINDOW_S: Final = 0.5
IDLE_CORES: Final = 0.2
DAY_MS: Final = 86_400_000


def _cpu_s(pids: Mapping[str, int | None]) -> dict[str, float]:
    """Return each process's CPU time. A server's includes that of its children, and None names this program."""
    processes = {name: [psutil.Process(pid)] for name, pid in pids.items()}
    for name in filter(pids.get, pids):
        processes[name] += processes[name][0].children(recursive=True)
    return {name: sum(sum(process.cpu_times()[:2]) for process in tree) for name, tree in processes.items()}


async def _cpu_s_when_idle(pids: Mapping[str, int | None]) -> dict[str, float]:
    while True:
        before_s = _cpu_s(pids)
        await asyncio.sleep(IDLE_WINDOW_S)
        if sum(_cpu_s(pids).values()) - sum(before_s.values()) < IDLE_CORES * IDLE_WINDOW_S:
            return before_s


async def _cost(
    work: Awaitable[object], pids: Mapping[str, int | None], record_count: int
) -> dict[str, float]:
    before_s = await _cpu_s_when_idle(pids)
    await work
    after_s = await _cpu_s_when_idle(pids)
    costs = {name: (after_s[name] - before_s[name]) * 1e6 / record_count for name in pids}
    return {"total": sum(costs.values()), **costs}


def _node_pids(cluster: LocalCluster) -> dict[str, int | None]:
    return {f"node_{index}": cluster.pid(index) for index in range(NODES)}


async def _new_patient(cluster: LocalCluster) -> Wallet:
    new_patient = cluster.session(0, Wallet.create("Ada", "patient"))
    wallet = await open_chart(cluster.session(0), new_patient, lambda _: None, cluster.clients[:READER])
    patient, reader_id = cluster.session(0, wallet), cluster.institution(READER).identity
    until_ms = await patient.tip_ms() + DAY_MS
    await sdk.consent.grant(
        patient, reader_id, ["TREAT"], not_after_ms=until_ms, compartments=sdk.consent.EVERYTHING
    )
    return wallet


async def _chain_bytes(cluster: LocalCluster) -> int:
    """Sum the keys and values in one node's chain store."""
    await cluster.wait_level()
    await cluster.stop_node(READER)
    with engine.DB(str(cluster.nodes[READER].path / "data" / "chain")) as store:
        size = sum(len(key) + len(value) for key, value in store)
    await cluster.restart(READER)
    await cluster.wait_level()
    return size


async def _send_messages(cluster: LocalCluster, patient: Wallet, entries: list[dict[str, Any]]) -> None:
    """Record the entries in bundles of five. A real queue joins waiting messages, so this is a feed's worst case."""
    payloads = [
        sdk.records.Payload(
            json.dumps(resource := entry["resource"], separators=(",", ":")).encode(),
            HeaderFields(resource["resourceType"], resource["id"], "application/fhir+json", entry["fullUrl"]),
        )
        for entry in entries
    ]
    author, slots = cluster.session(0), asyncio.Semaphore(MESSAGES_AT_ONCE)

    async def send(start: int) -> None:
        async with slots:
            await sdk.records.import_records(
                author, patient.identity, payloads[start : start + MESSAGE_RECORDS]
            )

    await asyncio.gather(*map(send, range(0, len(payloads), MESSAGE_RECORDS)))


async def _opening(gateway: Gateway, patient: Wallet, record_count: int) -> dict[str, float]:
    """Open the whole chart as a new reader, for whom the gateway has nothing cached."""
    reader = await gateway.service(scope="system/*.rs")

    async def read() -> None:
        reply = await reader.get(f"/fhir/Patient/{patient.identity.hex()}/$everything?_count=20")
        if reply.status != 200 or reply.json["total"] != record_count:
            raise RuntimeError(
                f"the chart of {record_count} records did not open whole: {str(reply.json)[:500]}"
            )

    return await _cost(
        read(), {"gateway": gateway.endpoint.process.pid, **_node_pids(gateway.cluster)}, record_count
    )


async def measure(bundle: bytes) -> dict[str, Any]:
    """Return the costs of each row, by process."""
    entries, figures = json.loads(bundle)["entry"], {}
    async with LocalCluster(NODES) as cluster:
        author, officer = cluster.session(0), Wallet.create("Kim", "practitioner")
        warm_up, imported, fed = [await _new_patient(cluster) for _ in range(3)]
        await sdk.records.enrol(cluster.session(READER), "practitioner", officer)
        await sdk.fhir.import_bundle(author, warm_up, generate_bundle(1, WARM_UP_RECORDS))
        size_before = await _chain_bytes(cluster)
        loading = sdk.fhir.import_bundle(author, imported, bundle)
        figures["loading"] = await _cost(loading, {"importer": None, **_node_pids(cluster)}, len(entries))
        figures["chain_bytes"] = {"total": (await _chain_bytes(cluster) - size_before) / len(entries)}
        await _send_messages(cluster, fed, entries)
        async with gateway_of(cluster, READER, None, privacy_officers=officer.identity.hex()) as gateway:
            await _opening(gateway, warm_up, WARM_UP_RECORDS)
            for row, patient in (("opening", imported), ("opening_messages", fed)):
                costs = [await _opening(gateway, patient, len(entries)) for _ in range(OPENINGS)]
                figures[row] = sorted(costs, key=lambda cost: cost["total"])[OPENINGS // 2]
    return {**figures, "is_compiled": compiled.loops is not None}


if __name__ == "__main__":
    print(json.dumps(asyncio.run(measure(Path(sys.argv[1]).read_bytes()))))
