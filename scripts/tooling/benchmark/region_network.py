"""Create and run the network of `scripts/bench region`: the demo's four hospitals, after a region's history.

The demo's main hospital is measured. Its database also gets one copy of a real patient's rows for each patient.
"""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Final

import msgspec

from consilium.appkit import plugins
from consilium.appkit.demo_network import DemoSite
from consilium.appkit.policy.roles import CLINICIAN, PRIVACY_OFFICER, REVIEWER
from consilium.cli.demo import doctor, network as demo_network
from consilium.cli.demo.roles import seeding
from consilium.cli.demo.roles.institutions import Institution, open_institutions
from consilium.cli.demo.roles.state import DemoState
from consilium.client import consent
from consilium.config.simulated_clock import CLOCK_FILE
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import open_database
from consilium.gateway.protocols.applications.roles import declared_roles
from consilium.gateway.workflows.oversight.routes import with_built_in
from consilium.node.backup.create import set_up
from consilium.runtime.clock import wall_ms
from consilium.runtime.retry import Retry
from consilium.testkit.cluster import folder as cluster, processes
from consilium.testkit.synthetic.patients import RESOURCES_MIN
from scripts.tooling.benchmark import gateways, patients, region_ledger
from scripts.tooling.benchmark.fhir_load import new_patient, observation
from scripts.tooling.benchmark.rounds import Progress

NODE_WITHOUT_SCANS: Final = (
    sys.executable,
    "-P",
    str(Path(__file__).with_name("region_node.py")),
    "node",
    "start",
)
START_TIMEOUT_S: Final = 600.0
WARMING: Final = Retry(first_s=0.5, max_s=1.0, within_s=1_800.0)
PEOPLE_FILE: Final = "people.json"
VISITOR_NUMBERS: Final = range(100, 104)
VISITOR_RECORDS: Final = 200
OWN_RECORDS: Final = 4
"""The records of each patient in the hospital's database. As one of ten members, it has written a tenth."""


class People(msgspec.Struct, frozen=True):
    """The people whom the measured requests name.

    Attributes:
        staff: The hospital and the name of the person who has each of the demo's roles.
        patient: The id of one of the measured hospital's patients, whose record number is `identifier`.
        visitors: The ids of another hospital's patients, who have given their consent.
    """

    staff: dict[str, tuple[int, str]]
    patient: str
    identifier: str
    visitors: list[str]


async def prepare(folder: Path, patient_count: int, progress: Progress) -> People:
    """Create a region, or reuse the one that an earlier run has left in the folder."""
    if not (folder / PEOPLE_FILE).exists():
        create(folder, patient_count, progress)
        progress("adding the demo's data, and filling the database")
        (folder / PEOPLE_FILE).write_bytes(msgspec.json.encode(await seed(folder, patient_count)))
    return msgspec.json.decode((folder / PEOPLE_FILE).read_bytes(), type=People)


def create(folder: Path, patient_count: int, progress: Progress) -> None:
    """Create the nodes' folders with the region's history."""
    if folder.exists():
        raise RuntimeError(f"an earlier run did not finish the region in {folder}; delete that folder")
    begins_ms = wall_ms() - region_ledger.HISTORY_MS
    nodes = cluster.create_cluster(folder, len(DemoSite), settings=demo_network.SETTINGS, begins_ms=begins_ms)
    (folder / CLOCK_FILE).unlink()  # The history ends now, so the nodes use the real time.
    nodes.insert(0, nodes.pop(DemoSite.HOSPITAL))
    region_ledger.fill(nodes, patient_count, progress)


async def seed(folder: Path, patient_count: int) -> People:
    """Add the demo's data, give its staff every role, fill the hospital's database, and set up its backups."""
    async with running(folder) as hospitals:
        await wait_until_warm(hospitals)  # On a busy machine, the demo's requests would time out meanwhile.
        hospital, people = hospitals[DemoSite.HOSPITAL], seeding.People(chart_size=RESOURCES_MIN)
        demo = await seeding.seed(folder, DemoState(), seeding.demo_modules(), hospitals, people)
        if errors := {name: step.error for name, step in demo.state.steps.items() if step.status != "ready"}:
            raise RuntimeError(f"the demo's data is incomplete: {errors}")
        for role in demo.staff_by_role:
            await demo.grant(
                role, CLINICIAN, PRIVACY_OFFICER, REVIEWER, *declared_roles(with_built_in(plugins.routes()))
            )
        visitors = await hospitals[DemoSite.UNIVERSITY].admit(VISITOR_NUMBERS, VISITOR_RECORDS)
        for visitor in visitors:
            await consent.grant(
                visitor.session, hospital.session.identity, ["TREAT"], not_after_ms=wall_ms() + 30 * DAY_MS
            )
        client = hospital.client(doctor.NAME)
        patient_id = (await client.request("POST", "/fhir/Patient", new_patient()))["id"]
        for number in range(1, OWN_RECORDS):
            await client.request("POST", "/fhir/Observation", observation(patient_id, number), reason="Visit")
        await gateways.wait_until_drained(hospital.node)
    config = hospital.node.config()
    with open_database(config, hospital.session.wallet) as database:
        patients.populate(database, database, bytes.fromhex(patient_id), patient_count)
        set_up(config, database, str(folder / "backups"), folder / "recovery.key")
    return People(
        {role: (person.site, person.name) for role, person in demo.staff_by_role.items()},
        demo.patients[0].account.hex(),
        "{system}|{value}".format_map(demo.patients[0].identifier),
        [visitor.account.hex() for visitor in visitors],
    )


@asynccontextmanager
async def running(folder: Path) -> AsyncIterator[list[Institution]]:
    """Run the nodes without their background scans. At the end, stop them and any gateway."""
    nodes = cluster.open_cluster(folder)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(cluster.stop_cluster, folder)
        stack.push_async_callback(stop_gateways, nodes)
        await asyncio.gather(*(start_node(node, NODE_WITHOUT_SCANS) for node in nodes))
        yield await open_institutions(folder, stack)


async def start_node(node: cluster.NodeFolder, program: Sequence[str] = processes.PROGRAM) -> int:
    """Start a node, wait until it is healthy, and return its process id."""
    cluster.forget_ports(node.config())
    process = processes.start_node(node.path, owned=False, program=program).mark
    async with asyncio.timeout(START_TIMEOUT_S):
        await cluster.wait_healthy(node, process)
    return process.pid


async def wait_until_warm(hospitals: Sequence[Institution]) -> None:
    """Wait until the nodes have filled their caches after a start."""
    for hospital in hospitals:
        await WARMING.poll(hospital.session.rpc.status, lambda status: status["storage"].get("warm"))


async def stop_gateways(nodes: Sequence[cluster.NodeFolder]) -> None:
    """Stop the gateways of these nodes, if they are running."""
    for process in filter(None, [doctor.endpoint(node.path) for node in nodes]):
        process.send(signal.SIGTERM)
        if not await asyncio.to_thread(process.wait, cluster.STOP_TIMEOUT_S):
            process.send(signal.SIGKILL)
