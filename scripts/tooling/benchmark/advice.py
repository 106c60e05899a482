"""`scripts/bench advice`: measure the CDS Hooks services on another hospital's chart that is already open."""

from __future__ import annotations

import argparse
import asyncio
import json
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import percentile
from tests.cluster.application_gateway import Caller, gateway_of
from tests.unit.formats.decision_support import examples

NORTH: Final = 0
SOUTH: Final = 1
QUIET: Final = {"log": {"level": "warning"}}
OPEN_ATTEMPTS: Final = 20
ORDERS: Final = ("Amoxicillin 500 mg", "Clopidogrel 75 mg", "Ibuprofen 400 mg")


def options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add("--records", type=int, default=1_000, help="records in the chart (default 1,000)")
    add("--lines", type=int, default=20_000, help="rows of the interaction table (default 20,000)")
    add("--calls", type=int, default=100, help="timed calls of each hook (default 100)")


async def run(arguments: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Call each hook in turn. Raises SystemExit if the allergy and the genetic result are not reported."""
    async with LocalCluster(4, settings=QUIET) as cluster:
        patient_id = await _patient(cluster, arguments.records)
        await asyncio.to_thread(_load_tables, cluster.nodes[SOUTH].path, arguments.lines)
        progress(f"North has recorded a chart of {arguments.records} records")
        async with gateway_of(cluster, SOUTH) as gateway:
            ehr, started_s = await gateway.service(scope="system/*.rs"), time.perf_counter()
            for _ in range(OPEN_ATTEMPTS):
                if "allergy" in (await _call(ehr, "patient-view", patient_id))[1]:
                    break
            figures: dict[str, Any] = {"open_ms": 1000 * (time.perf_counter() - started_s)}
            for hook in ("order-sign", "order-select", "patient-view"):
                calls = [await _call(ehr, hook, patient_id) for _ in range(arguments.calls)]
                expected_kinds = {"allergy"} if hook == "patient-view" else {"allergy", "gene"}
                if not all(expected_kinds <= kinds for _, kinds in calls):
                    raise SystemExit(f"error: {hook} did not report {sorted(expected_kinds)}")
                durations_ms = sorted(1000 * seconds for seconds, _ in calls)
                figures[f"{hook}_ms"] = {
                    "p50": percentile(durations_ms, 0.5),
                    "p99": percentile(durations_ms, 0.99),
                    "max": durations_ms[-1],
                }
    return {"options": option_values(arguments), "median": figures}


async def _patient(cluster: LocalCluster, record_count: int) -> str:
    """Record a chart with a penicillin allergy and a CYP2C19 result at North, and share it with South."""
    bundle, wallets = json.loads(generate_bundle(1, record_count)), [Wallet.create("Ada", "patient")]
    subject = {"reference": bundle["entry"][0]["fullUrl"]}
    for resource in (
        examples.allergy(patient=subject),
        examples.phenotype("CYP2C19", "Poor Metabolizer", subject=subject),
    ):
        request = {"method": "POST", "url": resource["resourceType"]}
        bundle["entry"].append({"fullUrl": uuid.uuid4().urn, "resource": resource, "request": request})
    raw = json.dumps(bundle).encode()
    await sdk.fhir.import_bundle(
        cluster.session(NORTH), wallets[0], raw, cluster.clients[:3], save=wallets.append
    )
    ada, south = cluster.session(NORTH, wallets[-1]), cluster.session(SOUTH).identity
    await sdk.consent.grant(
        ada, south, ["TREAT"], not_after_ms=ada.clock_ms + DAY_MS, compartments=sdk.consent.EVERYTHING
    )
    await cluster.wait_level()
    return ada.identity.hex()


def _load_tables(node_folder: Path, row_count: int) -> None:
    generated_rows = (
        f"rxnorm|{index % 2_000},rxnorm|{index // 7},moderate,Generated.\n" for index in range(row_count)
    )
    tables = (examples.INTERACTIONS + "".join(generated_rows), examples.DRUG_GENES, examples.SCHEDULE)
    with TemporaryDirectory(prefix="consilium-advice-") as folder:
        for number, text in enumerate(tables):
            (path := Path(folder) / f"table-{number}.csv").write_text(text, "utf-8")
            invocation = CliRunner().invoke(
                app, ["terminology", "load", str(path), "--node", str(node_folder)]
            )
            if invocation.exit_code:
                raise SystemExit(invocation.output)


async def _call(ehr: Caller, hook: str, patient_id: str) -> tuple[float, set[str]]:
    """Call a CDS hook, and return the seconds that the call takes and the topic codes of the returned cards."""
    entries = [{"resource": examples.order(name, id=str(number))} for number, name in enumerate(ORDERS)]
    context = {
        "userId": "Practitioner/1",
        "patientId": patient_id,
        "draftOrders": {"resourceType": "Bundle", "entry": entries},
        "selections": ["MedicationRequest/0", "MedicationRequest/1"],
    }
    started_s = time.perf_counter()
    reply = await ehr.post(
        f"/cds-services/{hook}", {"hook": hook, "hookInstance": str(uuid.uuid4()), "context": context}
    )
    if reply.status != 200:
        raise SystemExit(f"error: {hook}: {reply.text[:2000]}")
    return time.perf_counter() - started_s, {card["source"]["topic"]["code"] for card in reply.json["cards"]}
