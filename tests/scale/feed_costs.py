"""Count the RPC calls, SQL statements and commits that a laboratory result and an opened chart cause.

Usage: `python -m tests.scale.feed_costs [--callers]`. It prints each load's counts as JSON, for one message or chart
and without those of the idle network. `--callers` prints the functions that made the calls instead, as a profile.
"""

import asyncio
import json
import sqlite3
import sys
from collections import Counter
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from unittest.mock import patch

from consilium.client.rpc import transport
from consilium.testkit.simulation import backups, runner
from consilium.testkit.simulation.actions import inputs, people
from consilium.testkit.simulation.loop import current_process
from tests.simulation.first_day import AUTHORITIES, NORTH, Patient, Region
from tests.support.suites import PROJECT

RPC_CALLS, STATUS_REPORTS = "RPC calls", "status reports"
SQL_STATEMENTS, COMMITS = "SQL statements", "commits"
FAMILY_NAMES = (
    "Brook",
    "Castell",
    "Dunmore",
    "Fenn",
    "Garrow",
    "Holt",
    "Kimber",
    "Lorimer",
    "Marsh",
    "Nyland",
)
WINDOW_S = 20
CALLERS_SHOWN = 3
PANEL = (
    *("2951-2^Sodium", "2823-3^Potassium", "2075-0^Chloride", "2028-9^Carbon dioxide"),
    *("3094-0^Urea nitrogen", "2160-0^Creatinine", "2345-7^Glucose", "17861-6^Calcium"),
)
"""The LOINC codes of a basic metabolic panel."""
_PLUMBING = (
    "/client/rpc/",
    "/runtime/",
    "/testkit/",
    "/direct.py",
    "/transaction.py",
    "/connection.py",
    "/backends",
)


class Costs:
    """The servers' calls so far, by unit and by caller."""

    def __init__(self):
        self.counts = Counter()

    def add(self, unit, detail=""):
        if (process := current_process.get()) is not None:
            self.counts[unit, f"{process.name}: {detail} {_callers()}"] += 1

    @contextmanager
    def installed(self):
        connect, encode_request = sqlite3.connect, transport.request

        def counted_connect(address, **options):
            connection, changed_rows, last_statement = connect(address, **options), 0, ""

            def count(statement):
                nonlocal changed_rows, last_statement
                if statement == "COMMIT" and connection.total_changes != changed_rows:
                    changed_rows = connection.total_changes
                    self.add(COMMITS)
                is_control = statement.startswith(("BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT", "RELEASE"))
                # SQLite reports a statement again for each trigger that it fires.
                if not is_control and statement != last_statement:
                    self.add(SQL_STATEMENTS)
                last_statement = statement

            connection.set_trace_callback(count)
            return connection

        def counted_request(method, params):
            self.add(RPC_CALLS, method)
            if method == "node.status":
                self.add(STATUS_REPORTS)
            return encode_request(method, params)

        with ExitStack() as stack:
            stack.enter_context(patch.object(sqlite3, "connect", counted_connect))
            for module in list(sys.modules.values()):
                if getattr(module, "__dict__", {}).get("request") is encode_request:
                    stack.enter_context(patch.object(module, "request", counted_request))
            yield

    async def during_window(self, steps=()):
        """Start one step each second, and return the calls of a whole window."""
        before, loop = self.counts.copy(), asyncio.get_running_loop()
        began_s = loop.time()
        for number, step in enumerate(steps):
            await asyncio.sleep(began_s + number - loop.time())
            await step()
        await asyncio.sleep(began_s + WINDOW_S - loop.time())
        return self.counts - before


def _callers():
    """Name the nearest functions on the stack that are the product's own, and do more than pass the call on."""
    frame, names = sys._getframe(), []
    while (frame := frame.f_back) is not None and len(names) < CALLERS_SHOWN:
        path = frame.f_code.co_filename
        if (
            "/site-packages/" not in path
            and path.startswith(str(PROJECT))
            and "/tests/" not in path
            and not any(part in path for part in _PLUMBING)
        ):
            names.append(f"{Path(path).stem}.{frame.f_code.co_name}")
    return " < ".join(names)


async def send_result(region, patient):
    now, number = f"{inputs.senders_time(region.world):{inputs.HL7_TIME}}", next(region.message_ids)
    segments = [
        f"MSH|^~\\&|LAB|{NORTH}|CONS|{NORTH}|{now}||ORU^R01^ORU_R01|M{number}|P|2.5.1",
        f"PID|1||{patient.record_number}^^^{NORTH}&{AUTHORITIES[NORTH]}&ISO^MR"
        f"||{patient.family}^{patient.given}||{patient.born}|F",
        f"OBR|1||L{number}|51990-0^Basic metabolic panel^LN|||{now}{'|' * 15}{now}|||F",
        *(f"OBX|{row}|NM|{code}^LN||{row}.5|mmol/L^^UCUM||N|||F" for row, code in enumerate(PANEL, 1)),
    ]
    await inputs.send_message(region.member(NORTH), "".join(f"{line}\r" for line in segments).encode())


async def open_chart(region, account):
    reply = await region.world.http("North-doctor").get(f"/fhir/Patient/{account.hex()}/$everything")
    assert reply.accepted().text.count('"resourceType":"Observation"') == 2 * len(PANEL)


async def measure(world, costs):
    """Return each load's calls for one step, by unit and caller."""
    region, north = Region(world), world.institution(NORTH)
    await people.hire(world, "North-doctor", NORTH, "clinician")
    await backups.back_up(world, north)
    patients = [
        Patient("Ada", family, f"{1950 + 3 * number}0412") for number, family in enumerate(FAMILY_NAMES)
    ]
    for patient in patients:
        await region.send(NORTH, patient)
    await region.wait()
    await north.restart_gateway()
    await region.wait()
    results = [partial(send_result, region, patient) for patient in patients]
    charts = [partial(open_chart, region, region.account(NORTH, patient)) for patient in patients]
    idle_counts, loads = await costs.during_window(), {}
    for name, steps in (("first result", results), ("later result", results), ("opened chart", charts)):
        if name == "later result":
            await world.network.jump(3_600)
            await region.wait()
        counts = await costs.during_window(steps)
        counts.subtract(idle_counts)
        loads[name] = {key: count / len(steps) for key, count in counts.items()}
    return loads | {"idle second": {key: count / WINDOW_S for key, count in idle_counts.items()}}


def main(*options):
    costs, loads = Costs(), {}

    async def play(_run, world, _story):
        loads.update(await measure(world, costs))

    with costs.installed(), patch.object(runner._Run, "_live", play):
        outcome = runner.run_story(1, [])
    if outcome.detail:
        raise SystemExit(outcome.detail)
    totals = {name: Counter() for name in loads}
    for name, counts in loads.items():
        for (unit, callers), count in sorted(counts.items(), key=lambda item: (item[0][0], -item[1])):
            totals[name][unit] = round(totals[name][unit] + count, 2)
            if "--callers" in options and count >= 0.3:
                print(f"{name}, {unit}: {count:.1f} {callers}")
    print(json.dumps(totals))


if __name__ == "__main__":
    main(*sys.argv[1:])
