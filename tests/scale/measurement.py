"""Measure every operation before and after unrelated patients are added. As a program, print the report as JSON.

The simulator replaces the clock and the threads of its whole process, so the test runs this module in a child.
"""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

import sqlalchemy as sa
from aiohttp import web

from consilium.appkit import plugins
from consilium.appkit.demo_network import DemoSite
from consilium.appkit.policy.operations import OperationClass
from consilium.applications.questions.formats import engine
from consilium.applications.questions.tests.simulation import count_in_process
from consilium.client.events import events_of
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database.managed_wallets import WALLETS
from consilium.gateway.protocols.rest.route_classes import route_class
from consilium.gateway.workflows.oversight.routes import with_built_in
from consilium.ingest.matching import catching_up
from consilium.node.rpc.methods import METHODS
from consilium.runtime.garbage_collection import tune_garbage_collector
from consilium.testkit.simulation.logs import Logs
from consilium.testkit.simulation.loop import SimulatedLoop
from consilium.testkit.simulation.replacements import replaced
from consilium.testkit.simulation.world import REFUSALS
from tests.scale import exceptions
from tests.scale.meter import Meter, is_background, route_name
from tests.scale.region import Region, open_region
from tests.scale.samples import Sample, Samples

BATCHES: Final = 2
READING_CLASSES: Final = {
    OperationClass.APPLICATION_READ,
    OperationClass.AUDIT,
    OperationClass.DECISION_SUPPORT,
    OperationClass.LOOKUP,
    OperationClass.READ,
    OperationClass.STAFF_ACTION,
    OperationClass.WORKSPACE,
}
"""The classes whose POST routes may be reads. Every GET route counts as a read."""
LOWERED_LIMITS: Final = {
    "applications.claims.routes.desk.drafts.PAGE_DRAFTS_MAX": 1,
    "applications.claims.routes.desk.members.MEMBERS_MAX": 2,
    "applications.claims.routes.desk.payments.ROWS_MAX": 0,
    "applications.claims.routes.desk.worklists.SCANNED_CLAIMS_MAX": 13,
    "applications.devices.database.alerts.PATIENTS_PER_PAGE": 1,
    "applications.devices.routes.patients.ROWS_MAX": 2,
    "applications.devices.routes.tasks.INBOX_ALERTS_MAX": 1,
    "applications.messages.routes.inbox.THREADS_LISTED_MAX": 2,
    "applications.prescription.routes.cancellations.FOLLOWED_SLIPS_MAX": 2,
    "applications.prescription.routes.death_holds.PAGE_SLIPS": 2,
    "applications.prescription.routes.staff.HELD_MAX": 1,
    "applications.trials.database.store.INVITEES_MAX": 2,
    "applications.trials.routes.worklist.ANSWERS_MAX": 1,
    "applications.trials.routes.worklist.PARTICIPANTS_MAX": 2,
    "applications.trials.routes.worklist.RANKED_PER_ROUND_MAX": 6,
    "applications.vaccination.routes.worklist.ROWS_PER_STATE_MAX": 2,
    "applications.visit.workflows.appointments.PAGE_APPOINTMENTS": 2,
    "client.events.IDLE_BLOCKS_MAX": 4,
    "gateway.workflows.inbox.routes.COUNTED_ITEMS_MAX": 1,
    "gateway.workflows.oversight.audit.ROWS_MAX": 5,
}
"""Page sizes that the small region already fills. A worklist that really stops at its limit then does not grow."""

Reads = dict[str, Counter[str]]


def reading_routes(gateway: web.Application) -> list[str]:
    """Return the routes that may read. A POST route is left out if a GET route has the same path and handler."""
    routes = list(gateway.router.routes())
    gets = {(route.resource.canonical, route.handler) for route in routes if route.method == "GET"}
    return sorted(
        {
            route_name(route)
            for route in routes
            if route.method == "GET"
            or (
                route.method == "POST"
                and route_class(gateway, route) in READING_CLASSES
                and (route.resource.canonical, route.handler) not in gets
            )
        }
    )


def served_as_post(gateway: web.Application, served: set[str]) -> set[str]:
    """Return the GET routes whose handler has answered a POST request to the same path."""
    routes = list(gateway.router.routes())
    handlers = {(route.resource.canonical, route.handler) for route in routes if route_name(route) in served}
    return {route_name(route) for route in routes if (route.resource.canonical, route.handler) in handlers}


def unbounded_samples(region: Region) -> dict[str, Sample]:
    """Return one deliberate fault for each unit. The first two return almost nothing."""
    hospital, database = region.demo.session(DemoSite.HOSPITAL), region.demo.database(DemoSite.HOSPITAL)
    vault = region.network.members[DemoSite.HOSPITAL].disk.stores["vault"]

    async def query(statement: str) -> None:
        with database.read() as transaction:
            transaction.connection.execute(sa.text(statement)).all()

    async def scan_store() -> None:
        any(not key for key, _ in vault.iterate(b""))

    async def list_enrolments() -> None:
        _ = [event async for event in events_of(hospital.rpc, ["identity.enrolled"], None)]

    return {
        "unbounded table scan": partial(query, f"SELECT 1 FROM {WALLETS.name} WHERE random() = 0"),
        "unbounded table count": partial(query, f"SELECT count(*) FROM {WALLETS.name}"),
        "unbounded store scan": scan_store,
        "unbounded event list": list_enrolments,
    }


async def run_day(
    region: Region, meter: Meter, samples: Samples, calls: Mapping[str, Sample], errors: list[str]
) -> Reads:
    """Run every job and then every sample, and return what each has read."""
    meter.take()
    await region.next_day()
    job_reads = meter.take()
    return job_reads | await run_samples(region, meter, samples, calls, errors)


async def run_first_day(
    region: Region, meter: Meter, samples: Samples, calls: Mapping[str, Sample], errors: list[str]
) -> None:
    """Finish the work that new patients cause, and let whatever follows the ledger catch up.

    The jobs file chart entries for the new patients, and the gateway records those in a later batch. That batch must
    precede the samples. Otherwise its pending writes would expire on a measured day, and its records would lie between
    the events of the samples' patient, so that a search for her records would have to skip once more.
    """
    await region.next_day()
    for _ in range(2):  # A job may leave a part of its work for its next round.
        await region.finish_work()
    await run_samples(region, meter, samples, calls, errors)


async def run_samples(
    region: Region, meter: Meter, samples: Samples, calls: Mapping[str, Sample], errors: list[str]
) -> Reads:
    """Run every sample, and return what each has read."""
    await samples.log_in()
    for name, call in calls.items():
        with meter.sample(name):
            try:
                await call()
            except REFUSALS as refusal:
                errors.append(f"{name} failed: {refusal}")
    await region.network.settle()
    sample_reads = {name: counts for name, counts in meter.take().items() if not is_background(name)}
    # The jobs work off what the samples have logged, which is not tomorrow's work.
    await region.finish_work()
    return sample_reads


def growth_of(earlier: Reads, small: Reads, large: Reads) -> dict[str, dict[str, list[int]]]:
    """Return each operation's counts that have risen: at the small size, expected at the large size, and measured.

    The samples add to their own patient's access log every day. The difference between two days at the small size
    shows what that costs, and the large size is measured two days later.
    """
    growth: dict[str, dict[str, list[int]]] = {}
    for name, counts in large.items():
        for unit, count in counts.items():
            earlier_count, small_count = (reads.get(name, Counter())[unit] for reads in (earlier, small))
            expected_count = max(earlier_count, small_count + 2 * (small_count - earlier_count))
            if count > expected_count:
                growth.setdefault(name, {})[unit] = [small_count, expected_count, count]
    return growth


async def measure(region: Region, meter: Meter, errors: list[str]) -> dict[str, Any]:
    routes, samples = reading_routes(region.gateways[0]), Samples(region)
    await samples.prepare()
    plain_paths = [
        route.removeprefix("GET ")
        for route in routes
        if route.startswith("GET ") and "{" not in route and route not in exceptions.UNMEASURED
    ]
    calls = samples.all(plain_paths) | unbounded_samples(region)
    day = partial(run_day, region, meter, samples, calls, errors)
    first_day = partial(run_first_day, region, meter, samples, calls, errors)
    await first_day()
    earlier, small = await day(), await day()
    for _ in range(BATCHES):
        await region.add_patients()
    await first_day()
    large = await day()
    jobs = [
        f"job {name}.{job.name}"
        for name, routes in with_built_in(plugins.routes()).items()
        for job in routes.jobs
    ]
    return {
        "errors": sorted(set(errors)),
        "registered": [*routes, *(f"RPC {name}" for name in METHODS), *jobs],
        "measured": sorted(
            meter.served | served_as_post(region.gateways[0], meter.served) | (small.keys() & large.keys())
        ),
        "started_jobs": sorted(meter.started_jobs),
        "growth": growth_of(earlier, small, large),
    }


@contextmanager
def lowered_limits() -> Iterator[None]:
    with ExitStack() as stack:
        for name, limit in LOWERED_LIMITS.items():
            stack.enter_context(patch(f"consilium.{name}", limit))
        yield


def main() -> None:
    tune_garbage_collector()
    loop, meter, errors = SimulatedLoop(), Meter(), []

    async def run(folder: Path) -> dict[str, Any]:
        async with open_region(folder, errors.append) as region:
            return await measure(region, meter, errors)

    with (
        tempfile.TemporaryDirectory() as folder,
        replaced(loop, "scale"),
        Logs(errors.append).capturing(),
        meter.installed(),
        lowered_limits(),
        # Each jump of the clock would otherwise make the node seem behind, and postpone work to a measured day.
        patch.object(catching_up, "TIP_AGE_MS_MAX", 2 * DAY_MS),
        patch.object(engine, "_run", count_in_process),  # The simulated loop cannot wait for a real process.
        asyncio.Runner(loop_factory=lambda: loop) as runner,
    ):
        json.dump(runner.run(run(Path(folder))), sys.stdout, indent=1)


if __name__ == "__main__":
    main()
