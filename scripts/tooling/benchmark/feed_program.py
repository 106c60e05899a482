"""Send a hospital's HL7 v2 feed to three members, and print the CPU time that each load costs for one message.

This program also runs with the previous release, so it imports only what both versions have. Every member takes
backups, and two run strict gateways with the audit log. Times are in milliseconds, for all processes, less idle time.
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
import json
import random
import sys
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import partial
from typing import Any, Final

import aiohttp
import psutil  # type: ignore[import-untyped]

from consilium.ledger import compiled
from consilium.runtime.net.ports import LOOPBACK, reserve_port
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import fhir_load
from scripts.tooling.benchmark.gateways import wait_until_drained
from tests.cluster.application_gateway import Caller
from tests.cluster.ordinary_care_fixtures import (
    HOSPITAL,
    PRACTICE,
    StrictGateway,
    claimed_session,
    strict_gateway,
)

MEMBERS: Final = 3
CONNECTIONS: Final = 8
IDLE_WINDOW_S: Final = 15.0
SETTLE_S: Final = 10.0
"""The time after a load in which its notices, attestations and backups finish."""
ACKNOWLEDGEMENT_TIMEOUT_S: Final = 120.0
INBOX_POLL: Final = Retry(first_s=1.0, max_s=1.0, within_s=120.0)
CLUSTER_SETTINGS: Final = {"log": {"level": "warning"}}
GATEWAY_SETTINGS: Final = {"recorder_process": "true", "audit_log": "true"}
PANEL_CODE: Final = "51990-0^Basic metabolic panel"
PANEL: Final = (
    *("2951-2^Sodium", "2823-3^Potassium", "2075-0^Chloride", "2028-9^Carbon dioxide"),
    *("3094-0^Urea nitrogen", "2160-0^Creatinine", "2345-7^Glucose", "17861-6^Calcium"),
)
RECORDS_PER_RESULT: Final = len(PANEL) + 2
"""A result is recorded as its values, their report and the original message."""
ISSUER, OTHER_ISSUER, NATIONAL_ISSUER = "2.999.7.2", "2.999.7.3", "2.16.840.1.113883.4.1"
ALLERGY: Final = "AL1|1|DA|7980^Penicillin G^RXNORM|SV|Anaphylaxis"
FOLLOWED_PATIENT: Final = "PID|1||81221^^^&2.999.7.2&ISO^MR||Quillon^Ada||19610412|F"
"""The patient whom `claimed_session` registers."""
INTERPRETATIONS: Final = "http://terminology.hl7.org/CodeSystem/v3-ObservationInterpretation"
_TRANSACTION_NUMBERS: Final = itertools.count(100_001)
_START, _END = b"\x0b", b"\x1c\r"
_SYLLABLES: Final = [first + second for first in "bdklmnprstv" for second in "aeiou"]


@dataclass(frozen=True)
class Sizes:
    """The number of messages in a paced load, of patients in the burst, and of earlier records in the long chart."""

    messages: int
    patients: int
    chart_records: int


class Feed:
    """The hospital's sending systems."""

    def __init__(self, port: int, issuer: str = ISSUER) -> None:
        self._port, self._issuer = port, issuer
        self._numbers, self._random = itertools.count(100_001), random.Random(1)

    def new_patient(self) -> str:
        """Return the PID segment of a person who resembles no other. Every feed returns the same people in turn."""
        family, given = ("".join(self._random.choices(_SYLLABLES, k=4)).title() for _ in range(2))
        born = date(1940, 1, 1) + timedelta(days=self._random.randrange(20_000))
        national_number = "-".join(
            str(self._random.randint(*limits)) for limits in ((100, 665), (10, 99), (1_000, 9_999))
        )
        numbers = (
            f"{next(self._numbers)}^^^&{self._issuer}&ISO^MR~{national_number}^^^&{NATIONAL_ISSUER}&ISO^SS"
        )
        return f"PID|1||{numbers}||{family}^{given}||{born:%Y%m%d}|F"

    def admission(self, patient: str) -> bytes:
        """Return an inpatient admission."""
        visit = f"PV1|1|I|W3^12^1{'|' * 16}V{next(self._numbers)}{'|' * 25}{_now()}"
        return self._message("ADT^A01^ADT_A01", f"EVN|A01|{_now()}", patient, visit)

    def registration(self, patient: str) -> bytes:
        """Return a registration with an allergy, and without a visit."""
        return self._message("ADT^A28^ADT_A05", f"EVN|A28|{_now()}", patient, "PV1|1|N", ALLERGY)

    def result(self, patient: str, age_days: int = 0) -> bytes:
        """Return a panel of eight values, of which the first is high."""
        number, collected = next(self._numbers), _now(age_days)
        order = f"OBR|1||L{number}|{PANEL_CODE}^LN|||{collected}{'|' * 15}{collected}|||F"
        values = (
            f"OBX|{row}|NM|{code}^LN||{row}.{number}|mmol/L^^UCUM||{'H' if row == 1 else 'N'}|||F"
            for row, code in enumerate(PANEL, 1)
        )
        return self._message("ORU^R01^ORU_R01", patient, order, *values)

    def _message(self, message_type: str, *segments: str) -> bytes:
        header = (
            f"MSH|^~\\&|HIS|North|CONSILIUM|North|{_now()}||{message_type}|M{next(self._numbers)}|P|2.5.1"
        )
        return "".join(f"{segment}\r" for segment in (header, *segments)).encode()

    async def send(self, messages: Sequence[Callable[[], bytes]], interval_s: float = 0.0) -> None:
        """Send messages on one connection, each after the previous one's acknowledgement and at its own time."""
        reader, writer = await asyncio.open_connection(LOOPBACK, self._port)
        started_s = time.monotonic()
        with closing(writer):
            for index, message in enumerate(messages):
                await asyncio.sleep(started_s + index * interval_s - time.monotonic())
                writer.write(_START + message() + _END)
                reply = await asyncio.wait_for(reader.readuntil(_END), ACKNOWLEDGEMENT_TIMEOUT_S)
                if b"\rMSA|AA|" not in reply:
                    raise RuntimeError(f"the listener answered {reply!r}")

    async def send_burst(self, messages: Sequence[Callable[[], bytes]]) -> None:
        """Send messages on several connections, as fast as the listener acknowledges them."""
        await asyncio.gather(*(self.send(messages[index::CONNECTIONS]) for index in range(CONNECTIONS)))


def _now(age_days: int = 0) -> str:
    return f"{datetime.now(UTC) - timedelta(days=age_days):%Y%m%d%H%M%S%z}"


def _servers_cpu_s() -> float:
    return sum(sum(process.cpu_times()[:4]) for process in psutil.Process().children(recursive=True))


class Meter:
    """Measures servers' CPU time. `idle_cores` is their use without any load."""

    def __init__(
        self, drain: Callable[[], Awaitable[None]], cpu_s: Callable[[], float] = _servers_cpu_s
    ) -> None:
        self._drain, self._cpu_s = drain, cpu_s
        self.idle_cores = 0.0

    async def settle(self) -> None:
        """Wait until the servers have stored every accepted message, and have finished with them."""
        await self._drain()
        await asyncio.sleep(SETTLE_S)

    async def measure_idle(self) -> None:
        """Set `idle_cores`."""
        await self.settle()
        before_s, started_s = self._cpu_s(), time.monotonic()
        await asyncio.sleep(IDLE_WINDOW_S)
        self.idle_cores = (self._cpu_s() - before_s) / (time.monotonic() - started_s)

    async def cost_ms(self, load: Awaitable[None], message_count: int) -> float:
        """Return the CPU time that a load adds for each message."""
        before_s, started_s = self._cpu_s(), time.monotonic()
        await load
        await self.settle()
        idle_s = self.idle_cores * (time.monotonic() - started_s)
        return (self._cpu_s() - before_s - idle_s) * 1e3 / message_count


def _result_transaction(patient_id: str, number: int) -> bytes:
    """Return the results of `Feed.result` as a FHIR transaction."""

    def resource(resource_type: str, loinc_code: str, **elements: Any) -> dict[str, Any]:
        code, display = loinc_code.split("^")
        return {
            "resourceType": resource_type,
            "identifier": [{"system": f"urn:oid:{ISSUER}.1", "value": f"F{number}-{code}"}],
            "status": "final",
            "code": {"coding": [{"system": "http://loinc.org", "code": code, "display": display}]},
            "subject": {"reference": f"Patient/{patient_id}"},
            "effectiveDateTime": datetime.now(UTC).isoformat(timespec="seconds"),
            **elements,
        }

    def observation(row: int, loinc_code: str) -> dict[str, Any]:
        quantity = {"unit": "mmol/L", "system": "http://unitsofmeasure.org", "code": "mmol/L"}
        flag = {"system": INTERPRETATIONS, "code": "H" if row == 1 else "N"}
        return resource(
            "Observation",
            loinc_code,
            valueQuantity={"value": float(f"{row}.{number}"), **quantity},
            interpretation=[{"coding": [flag]}],
        )

    resources = {uuid.uuid4().urn: observation(row, code) for row, code in enumerate(PANEL, 1)}
    references = [{"reference": url} for url in resources]
    resources[uuid.uuid4().urn] = resource("DiagnosticReport", PANEL_CODE, result=references)
    entries = [
        {"fullUrl": url, "resource": content, "request": {"method": "POST", "url": content["resourceType"]}}
        for url, content in resources.items()
    ]
    return json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}).encode()


async def post_results(client: fhir_load.Client, patient_ids: Sequence[str], interval_s: float = 0.0) -> None:
    """Post a result for each patient as a FHIR transaction, each after the previous response and at its own time."""
    started_s = time.monotonic()
    for index, patient_id in enumerate(patient_ids):
        await asyncio.sleep(started_s + index * interval_s - time.monotonic())
        await client.call("POST", "", _result_transaction(patient_id, next(_TRANSACTION_NUMBERS)))


async def fhir_result_cost_ms(client: fhir_load.Client, meter: Meter, count: int) -> float:
    """Return the CPU time of a result that arrives as a FHIR transaction, one a second for different patients."""
    await client.log_in()
    warm_up_id, *patient_ids = [await client.create(fhir_load.new_patient()) for _ in range(1 + count)]
    await post_results(client, [warm_up_id])
    await meter.settle()
    return await meter.cost_ms(post_results(client, patient_ids, 1), count)


async def _gateway_fhir_cost_ms(gateway: StrictGateway, meter: Meter, count: int) -> float:
    laboratory = await gateway.service(scope="system/*.cruds")
    async with aiohttp.ClientSession() as http:
        server = fhir_load.Server(gateway.endpoint.url, dict, laboratory.new_token)  # type: ignore[arg-type]
        return await fhir_result_cost_ms(fhir_load.Client(http, server), meter, count)


@asynccontextmanager
async def members(**options: Any) -> AsyncIterator[tuple[LocalCluster, Meter]]:
    """Run the nodes with backups, and yield them with a meter that waits for the hospital's queue."""
    async with LocalCluster(MEMBERS, settings=CLUSTER_SETTINGS, **options) as cluster:
        await asyncio.gather(*(_start_backups(cluster, index) for index in range(MEMBERS)))
        yield cluster, Meter(partial(wait_until_drained, cluster.nodes[HOSPITAL]))


async def _start_backups(cluster: LocalCluster, index: int) -> None:
    folder, target = str(cluster.nodes[index].path), cluster.folder / f"backups-{index}"
    for arguments in (
        ("init", folder, "--to", str(target), "--recovery-key", f"{target}.key"),
        ("create", folder),
    ):
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-P", "-m", "consilium", "backup", *arguments, stdout=asyncio.subprocess.DEVNULL
        )
        if await process.wait():
            raise RuntimeError(f"`consilium backup {arguments[0]}` failed")


@asynccontextmanager
async def _family_doctor(cluster: LocalCluster, patient: bytes) -> AsyncIterator[Caller]:
    """Run the practice's gateway, and yield a doctor who follows the patient."""
    async with strict_gateway(cluster, PRACTICE, **GATEWAY_SETTINGS) as practice:
        doctor = await practice.person("Dr Moss", "clinician", licensed=True)
        reply = await doctor.put(
            f"/staff/following/{patient.hex()}", {}, headers={"Access-Reason": "New patient"}
        )
        if reply.status != 200:
            raise RuntimeError(f"the doctor could not register: {reply.text}")
        yield doctor


async def _require_in_inbox(doctor: Caller, message: bytes) -> None:
    """Wait until the doctor's inbox shows a result's high value, because a lost item would look like a saving."""
    value = message.decode().partition("\rOBX|")[2].split("|")[4]

    async def is_shown() -> bool:
        return value in (await doctor.get("/staff/inbox")).text

    if not await INBOX_POLL.poll(is_shown):
        raise RuntimeError("the last result did not reach the other hospital's inbox")


async def _followed_cost_ms(feed: Feed, meter: Meter, doctor: Caller, count: int, interval_s: float) -> float:
    sent_messages: list[bytes] = []

    def next_result() -> bytes:
        sent_messages.append(feed.result(FOLLOWED_PATIENT))
        return sent_messages[-1]

    cost_ms = await meter.cost_ms(feed.send([next_result] * count, interval_s), count)
    await _require_in_inbox(doctor, sent_messages[-1])
    return cost_ms


async def _require_outside_allergy(doctor: Caller, patient: str) -> None:
    """Wait until a chart has the other hospital's allergy, which needs the search, the link and the treatment."""
    number = patient.split("|")[3].partition("^")[0]
    reply = await doctor.get(f"/fhir/Patient/$ihe-pix?sourceIdentifier=urn:oid:{ISSUER}|{number}")
    (target,) = (part for part in reply.json["parameter"] if part["name"] == "targetId")
    account = target["valueReference"]["reference"].rpartition("/")[2]

    async def is_shown() -> bool:
        return "Penicillin" in (await doctor.get(f"/fhir/AllergyIntolerance?patient={account}")).text

    if not await INBOX_POLL.poll(is_shown):
        raise RuntimeError("an admitted patient's chart lacks the other hospital's allergy")


async def _discovery_cost_ms(count: int) -> float:
    """Return the CPU time of a new patient's admission, if the members share records and another one knows her."""
    with reserve_port(LOOPBACK, 0) as port, reserve_port(LOOPBACK, 0) as other_port:
        async with (
            members(sharing="opt-out") as (cluster, meter),
            strict_gateway(cluster, HOSPITAL, mllp_port=str(port), **GATEWAY_SETTINGS) as hospital,
            strict_gateway(cluster, PRACTICE, mllp_port=str(other_port), **GATEWAY_SETTINGS),
        ):
            feed, other_feed = Feed(port), Feed(other_port, OTHER_ISSUER)
            doctor = await hospital.person("Dr Moss", "clinician")
            first_patient, *patients = (feed.new_patient() for _ in range(1 + count))
            await other_feed.send(
                [partial(other_feed.registration, other_feed.new_patient()) for _ in range(1 + count)]
            )
            await wait_until_drained(cluster.nodes[PRACTICE])
            await feed.send([partial(feed.admission, first_patient)])
            await meter.settle()
            await _require_outside_allergy(doctor, first_patient)
            await meter.measure_idle()
            cost_ms = await meter.cost_ms(
                feed.send([partial(feed.admission, patient) for patient in patients], 2), count
            )
            for patient in patients:
                await _require_outside_allergy(doctor, patient)
            return cost_ms


async def measure(sizes: Sizes) -> dict[str, Any]:
    """Return each load's CPU time for one message, and that of one idle second.

    A version without discovery reports its plain admission for that load too.
    """
    costs_ms = await _costs_without_discovery(sizes)
    has_discovery = "sharing" in inspect.signature(LocalCluster).parameters
    return {
        **costs_ms,
        "admission_with_discovery": await _discovery_cost_ms(sizes.messages)
        if has_discovery
        else costs_ms["admission"],
        "is_compiled": compiled.loops is not None,
    }


async def _costs_without_discovery(sizes: Sizes) -> dict[str, float]:
    with reserve_port(LOOPBACK, 0) as port:
        async with members() as (cluster, meter):
            feed, count = Feed(port), sizes.messages
            hospital = partial(strict_gateway, cluster, HOSPITAL, mllp_port=str(port), **GATEWAY_SETTINGS)
            followed_account = (await claimed_session(cluster, port)).identity
            patients = [feed.new_patient() for _ in range(1 + count + sizes.patients)]
            async with hospital():
                await feed.send_burst([partial(feed.admission, patient) for patient in patients])
                await meter.settle()
            # The restarted gateway has cached no patient. Its first messages only load code.
            async with hospital() as gateway, _family_doctor(cluster, followed_account) as doctor:
                warm_up, *results = (partial(feed.result, patient) for patient in patients)
                admissions = [partial(feed.admission, feed.new_patient()) for _ in range(1 + count)]
                await feed.send([warm_up, admissions.pop()])
                await _followed_cost_ms(feed, meter, doctor, 1, 0)
                await meter.measure_idle()
                costs = {
                    "idle_second": meter.idle_cores * 1e3,
                    "result": await meter.cost_ms(feed.send(results[:count], 1), count),
                    "result_with_inbox": await _followed_cost_ms(feed, meter, doctor, count, 2),
                    "burst": await meter.cost_ms(feed.send_burst(results[count:]), sizes.patients),
                    "admission": await meter.cost_ms(feed.send(admissions, 2), count),
                    "fhir_result": await _gateway_fhir_cost_ms(gateway, meter, count),
                }
                ages_days = range(30, 30 + sizes.chart_records // RECORDS_PER_RESULT)
                await feed.send([partial(feed.result, FOLLOWED_PATIENT, age_days) for age_days in ages_days])
                await _followed_cost_ms(feed, meter, doctor, 1, 0)
                await meter.settle()
                costs["result_in_long_chart"] = await _followed_cost_ms(feed, meter, doctor, count, 4)
    return costs


if __name__ == "__main__":
    print(json.dumps(asyncio.run(measure(Sizes(*map(int, sys.argv[1:]))))))
