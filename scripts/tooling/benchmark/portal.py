"""`scripts/bench portal`: measure waiting times in the browser, on a real cluster of four nodes.

- *first_view*: the time and bytes from an empty browser to the first text.
- *newest*, *chart*: the time from opening *My records* until the newest records, and all records, are shown.
- *summary*, *summary_all*: the time from opening another institution's chart (`--chart`) until the clinician sees the
  medications and all allergies, and until every record is loaded. The FHIR endpoint is new, so it has cached nothing.
- *summary_again*: the same as *summary* in a second browser, while the endpoint still has the chart.
- *home*, *home_lists*, *home_all*: the time from that patient's login until Home shows all tasks, until it shows a
  medicine, and until every record is loaded.
- *log*: the time from opening *Who saw them* until every entry is verified and the newest are shown.

Each round uses a new browser profile. The browser and the nodes share the machine. `chart_target_ms` is the
target for 1,000 records, scaled by the time of one signature verification and by the number of records.
"""

from __future__ import annotations

import argparse
import asyncio
import shutil
import tempfile
from pathlib import Path
from typing import Any, Final

from playwright.async_api import Browser, Page, async_playwright

from consilium import sdk
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records import records as recording
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.contracts.access.disclosures import ConsultAccounting
from consilium.contracts.registry import operation
from consilium.ingest.importer import open_chart
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from scripts.tooling.benchmark import ceiling
from scripts.tooling.benchmark.access import Progress
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import median
from scripts.tooling.distribution import portal_build
from tests.cluster.endpoint import endpoint_of, gateway_command

HEADER: Final = HeaderFields("Observation", "", "application/fhir+json")
CUSTODIANS: Final = 3
IMPORTED_AT_ONCE: Final = 500
LOG_ENTRIES_AT_ONCE: Final = 250
"""The number of access log entries that one transaction creates."""
CHART_RESOURCES: Final = 1_145
RECORD_TARGET_MS: Final = 3.5
"""The target time per record for showing a whole chart in the portal, which is 3.5 s for 1,000 records."""
CLINIC: Final = 1
CLINICIAN: Final = "Dr Lee"
DAY_MS: Final = 86_400_000
SUMMARY: Final = (
    ":is(.chart, .workspace):has([data-section='medications.current'] :is(li, .availability:not(.busy)))"
    " [data-section^='allergies']:not(:has(.busy))"
)
"""A CSS selector that matches once the patient summary shows medications and has loaded all allergies."""
PASSPHRASE: Final = "a sentence of several words"
FIRST_PAINT_SCRIPT: Final = """
() => performance.getEntriesByType("paint").find((one) => one.name === "first-contentful-paint")?.startTime
"""
BYTES_LOADED_SCRIPT: Final = """
() => performance.getEntries().reduce((sum, one) => sum + (one.encodedBodySize ?? 0), 0)
"""
TASKS: Final = "[data-section='attention'][aria-busy='false']"
HOME_MEDICINES: Final = "cs-home .medicines:is(:has(.name-of), :not(:has(.busy)))"
PAGE_TIMING_SCRIPT: Final = """
async ([name, ...selectors]) => {
  const deadline = performance.now() + 120_000;
  const until = async (selector, isPresent = true) => {
    while (Boolean(document.querySelector(selector)) !== isPresent) {
      if (performance.now() > deadline) throw new Error(`timed out waiting for ${selector}`);
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
    return performance.now();
  };
  const began = await until("cs-place");
  if (name) location.hash = `#/${name}`;
  const times = await Promise.all(selectors.map((selector) => until(selector)));
  return [...times, await until(".page .busy", false)].map((time) => time - began);
}
"""
"""A script that waits for the login, opens the named page, and times each selector and the end of loading."""


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    if _browser_program() is None:
        raise Refused("cli.bad_value", "this benchmark needs Chromium: apt-get install chromium")
    portal_build.build_if_outdated()
    with tempfile.TemporaryDirectory() as folder:
        async with LocalCluster(4) as cluster:
            progress(f"{options.records} records, {options.lines} lines")
            wallet = await _patient(cluster, options)
            wallet_file = Path(folder) / "my.wallet"
            wallet_file.write_bytes(wallet.sealed(PASSPHRASE))
            chart_wallet = await _charted_patient(cluster, options.chart)
            chart_wallet_file = Path(folder) / "charted.wallet"
            chart_wallet_file.write_bytes(chart_wallet.sealed(PASSPHRASE))
            rounds = await _rounds(
                cluster, (wallet_file, chart_wallet_file), chart_wallet.identity.hex(), options, progress
            )
    return {"options": option_values(options), "rounds": rounds, "median": median(rounds)}


async def _rounds(
    cluster: LocalCluster,
    wallet_files: tuple[Path, Path],
    patient_id: str,
    options: argparse.Namespace,
    progress: Progress,
) -> list[dict[str, float]]:
    address = _address(cluster, 0)
    rounds = []
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=_browser_program(), args=["--disable-gpu"])
        for round_index in range(options.rounds):
            figures = await _visit(browser, address, wallet_files[0])
            verify_cpu_us = (await asyncio.to_thread(ceiling.measure, ceiling.MEASURED_S / 2)).verify_cpu_us
            figures["verify_cpu_us"] = verify_cpu_us
            figures["chart_target_ms"] = ceiling.scaled(RECORD_TARGET_MS * options.records, verify_cpu_us)
            async with endpoint_of(cluster, CLINIC, None, {"demo": "true"}):
                clinic_url = _address(cluster, CLINIC)
                figures["summary_ms"], figures["summary_all_ms"] = await _open_chart(
                    browser, clinic_url, patient_id
                )
                figures["summary_again_ms"], _ = await _open_chart(browser, clinic_url, patient_id)
            figures["home_ms"], figures["home_lists_ms"], figures["home_all_ms"] = await _open_home(
                browser, address, wallet_files[1]
            )
            ratio = round(figures["chart_ms"] / figures["chart_target_ms"], 2)
            rounds.append(
                {name: round(value) for name, value in figures.items()} | {"chart_ratio_to_target": ratio}
            )
            progress(f"round {round_index + 1}: {rounds[-1]}")
        await browser.close()
    return rounds


async def _patient(cluster: LocalCluster, options: argparse.Namespace) -> Wallet:
    hospital = cluster.session(0)
    patient_session = cluster.session(0, Wallet.create("Ada", "patient"))
    wallet = await open_chart(hospital, patient_session, lambda _: None, cluster.clients[:CUSTODIANS])
    payloads = [Payload(_weight_observation(number), HEADER) for number in range(options.records)]
    for offset in range(0, len(payloads), IMPORTED_AT_ONCE):
        await recording.import_records(
            hospital, wallet.identity, payloads[offset : offset + IMPORTED_AT_ONCE]
        )
    consult_operation = operation("disclosure.consult", ConsultAccounting(wallet.identity, None))
    for _ in range(0, options.lines, LOG_ENTRIES_AT_ONCE):
        await cluster.session(1).submit([consult_operation] * LOG_ENTRIES_AT_ONCE)
    return wallet


async def _charted_patient(cluster: LocalCluster, path: str | None) -> Wallet:
    """Import a chart, and let a clinician of another institution read it."""
    bundle = await asyncio.to_thread(Path(path).read_bytes) if path else generate_bundle(3, CHART_RESOURCES)
    new_patient_session = cluster.session(0, Wallet.create("Ben", "patient"))
    wallet = await open_chart(
        cluster.session(0), new_patient_session, lambda _: None, cluster.clients[:CUSTODIANS]
    )
    patient = cluster.session(0, wallet)
    await sdk.fhir.import_bundle(cluster.session(0), patient.wallet, bundle, cluster.clients)
    clinic_id = cluster.institution(CLINIC).identity
    await sdk.consent.grant(patient, clinic_id, ["TREAT"], not_after_ms=await patient.tip_ms() + DAY_MS)
    clinician = Wallet.create(CLINICIAN, "practitioner")
    await sdk.records.enrol(cluster.session(CLINIC), "practitioner", clinician)
    node_folder = str(cluster.nodes[CLINIC].path)
    await gateway_command(
        "staff",
        "add",
        CLINICIAN,
        clinician.identity.hex(),
        "--node",
        node_folder,
        "--name",
        CLINICIAN,
        "--yes",
    )
    return patient.wallet


def _browser_program() -> str | None:
    return shutil.which("chromium") or shutil.which("chromium-headless-shell")


def _address(cluster: LocalCluster, index: int) -> str:
    return cluster.clients[index].urls[0].removesuffix("/rpc").replace("127.0.0.1", "localhost")


def _weight_observation(record_number: int) -> bytes:
    day = f"{2000 + record_number // 336}-{record_number // 28 % 12 + 1:02}-{record_number % 28 + 1:02}"
    return (
        f'{{"resourceType":"Observation","id":"{record_number}","status":"final","code":{{"coding":'
        f'[{{"system":"http://loinc.org","code":"29463-7"}}]}},"effectiveDateTime":"{day}",'
        f'"valueQuantity":{{"value":{60 + record_number % 30},"unit":"kg"}}}}'
    ).encode()


async def _visit(browser: Browser, address: str, wallet_file: Path) -> dict[str, float]:
    context = await browser.new_context(locale="en-GB", viewport={"width": 1200, "height": 900})
    page = await context.new_page()
    await page.goto(f"{address}/#/wallet")
    await page.locator("h1").wait_for()
    figures = {
        "first_view_ms": await page.evaluate(FIRST_PAINT_SCRIPT),
        "first_view_kb": await page.evaluate(BYTES_LOADED_SCRIPT) / 1e3,
    }
    await _unlock(page, wallet_file)
    await page.locator(".page").wait_for()
    figures["newest_ms"], figures["chart_ms"] = await page.evaluate(
        PAGE_TIMING_SCRIPT, ["records", "cs-entry summary"]
    )
    _, figures["log_ms"] = await page.evaluate(PAGE_TIMING_SCRIPT, ["access", ".verified"])
    await context.close()
    return figures


async def _unlock(page: Page, file: Path) -> None:
    await page.get_by_role("button", name="I have a wallet file").click()
    await page.get_by_label("Wallet file").set_input_files(file)
    await page.get_by_label("Its passphrase").fill(PASSPHRASE)
    await page.get_by_role("button", name="Open").click()


async def _open_home(browser: Browser, address: str, file: Path) -> list[float]:
    async with await browser.new_context(locale="en-GB", viewport={"width": 1440, "height": 900}) as context:
        page = await context.new_page()
        await page.goto(address)
        timing = page.evaluate(PAGE_TIMING_SCRIPT, ["", TASKS, HOME_MEDICINES])
        return list((await asyncio.gather(timing, _unlock(page, file)))[0])


async def _open_chart(browser: Browser, address: str, patient_id: str) -> list[float]:
    async with await browser.new_context(locale="en-GB", viewport={"width": 1440, "height": 900}) as context:
        page = await context.new_page()
        await page.goto(address)
        await page.get_by_role("button", name="I work here").click()
        await page.get_by_label("Log in as").select_option(label=CLINICIAN)
        await page.get_by_role("button", name="Log in").click()
        await page.locator("cs-place").wait_for()
        await page.locator(".page:not(:has(.busy))").first.wait_for()
        return list(await page.evaluate(PAGE_TIMING_SCRIPT, [f"chart/{patient_id}", SUMMARY]))
