"""Send a hospital's HL7 v2 feed to three members, and print the CPU time that each load costs for one message.

This program also runs with the previous release, so it imports only what both versions have. Every member takes
backups, and two run strict gateways with the audit log. Times are in milliseconds, for all processes, less idle time.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import random
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import partial
from typing import Any, Final

import psutil  # type: ignore[import-untyped]

from consilium.ledger import compiled
from consilium.runtime.net.ports import LOOPBACK, reserve_port
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark.gateways import wait_until_drained
from tests.cluster.application_gateway import Caller
from tests.cluster.ordinary_care_fixtures import HOSPITAL, PRACTICE, claimed_session, strict_gateway

MEMBERS: Final = 3
CONNECTIONS: Final = 8
IDLE_WINDOW_S: Final = 15.0
SETTLE_S: Final = 5.0
"""The time after a load in which its notices, attestations and backups finish."""
ACKNOWLEDGEMENT_TIMEOUT_S: Final = 120.0
INBOX_POLL: Final = Retry(first_s=1.0, max_s=1.0, within_s=120.0)
GATEWAY_SETTINGS: Final = {"recorder_process": "true", "audit_log": "true"}
PANEL: Final = (
    *("2951-2^Sodium", "2823-3^Potassium", "2075-0^Chloride", "2028-9^Carbon dioxide"),
    *("3094-0^Urea nitrogen", "2160-0^Creatinine", "2345-7^Glucose", "17861-6^Calcium"),
)
RECORDS_PER_RESULT: Final = len(PANEL) + 2
"""A result is recorded as its values, their report and the original message."""
FOLLOWED_PATIENT: Final = "PID|1||81221^^^&2.999.7.2&ISO^MR||Quillon^Ada||19610412|F"
"""The patient whom `claimed_session` registers."""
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

    def __init__(self, port: int) -> None:
        self._port, self._numbers, self._random = port, itertools.count(100_001), random.Random(1)

    def new_patient(self) -> str:
        """Return the PID segment of a person who resembles no other."""
        family, given = ("".join(self._random.choices(_SYLLABLES, k=4)).title() for _ in range(2))
        born = date(1940, 1, 1) + timedelta(days=self._random.randrange(20_000))
        return f"PID|1||{next(self._numbers)}^^^&2.999.7.2&ISO^MR||{family}^{given}||{born:%Y%m%d}|F"

    def admission(self, patient: str) -> bytes:
        """Return an inpatient admission."""
        visit = f"PV1|1|I|W3^12^1{'|' * 16}V{next(self._numbers)}{'|' * 25}{_now()}"
        return self._message("ADT^A01^ADT_A01", f"EVN|A01|{_now()}", patient, visit)

    def result(self, patient: str, age_days: int = 0) -> bytes:
        """Return a panel of eight values, of which the first is high."""
        number, collected = next(self._numbers), _now(age_days)
        order = f"OBR|1||L{number}|51990-0^Basic metabolic panel^LN|||{collected}{'|' * 15}{collected}|||F"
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
    """Measures the servers' CPU time. `idle_cores` is their use without any load."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self.idle_cores = 0.0

    async def settle(self) -> None:
        """Wait until the ledger has every accepted message, and the members have finished with them."""
        await wait_until_drained(self._cluster.nodes[HOSPITAL])
        await asyncio.sleep(SETTLE_S)

    async def measure_idle(self) -> None:
        """Set `idle_cores`."""
        await self.settle()
        before_s, started_s = _servers_cpu_s(), time.monotonic()
        await asyncio.sleep(IDLE_WINDOW_S)
        self.idle_cores = (_servers_cpu_s() - before_s) / (time.monotonic() - started_s)

    async def cost_ms(self, load: Awaitable[None], message_count: int) -> float:
        """Return the CPU time that a load adds for each message."""
        before_s, started_s = _servers_cpu_s(), time.monotonic()
        await load
        await self.settle()
        idle_s = self.idle_cores * (time.monotonic() - started_s)
        return (_servers_cpu_s() - before_s - idle_s) * 1e3 / message_count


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


async def measure(sizes: Sizes) -> dict[str, Any]:
    """Return each load's CPU time for one message, and that of one idle second."""
    with reserve_port(LOOPBACK, 0) as port:
        async with LocalCluster(MEMBERS, settings={"log": {"level": "warning"}}) as cluster:
            feed, meter, count = Feed(port), Meter(cluster), sizes.messages
            hospital = partial(strict_gateway, cluster, HOSPITAL, mllp_port=str(port), **GATEWAY_SETTINGS)
            followed_account = (await claimed_session(cluster, port)).identity
            await asyncio.gather(*(_start_backups(cluster, index) for index in range(MEMBERS)))
            patients = [feed.new_patient() for _ in range(1 + count + sizes.patients)]
            async with hospital():
                await feed.send_burst([partial(feed.admission, patient) for patient in patients])
                await meter.settle()
            # The restarted gateway has cached no patient. Its first messages only load code.
            async with hospital(), _family_doctor(cluster, followed_account) as doctor:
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
                }
                ages_days = range(30, 30 + sizes.chart_records // RECORDS_PER_RESULT)
                await feed.send([partial(feed.result, FOLLOWED_PATIENT, age_days) for age_days in ages_days])
                await _followed_cost_ms(feed, meter, doctor, 1, 0)
                await meter.settle()
                costs["result_in_long_chart"] = await _followed_cost_ms(feed, meter, doctor, count, 4)
    return {**costs, "is_compiled": compiled.loops is not None}


if __name__ == "__main__":
    print(json.dumps(asyncio.run(measure(Sizes(*map(int, sys.argv[1:]))))))
