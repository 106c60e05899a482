"""Take the deployment's steps in order. `scripts/deployment` runs this module inside its namespaces."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from consilium.cli.demo.story import HOSPITALS
from scripts.tooling.deployment import care, checks, member_files, operations, people
from scripts.tooling.deployment.hosts import create_hosts, require


@contextmanager
def step(description: str) -> Iterator[None]:
    """Announce a step, and print its duration if it succeeds."""
    print(f"\n== {description}", file=sys.stderr, flush=True)
    started_s = time.monotonic()
    yield
    print(f"{time.monotonic() - started_s:4.0f} s  {description}", flush=True)


def deploy(folder: Path) -> None:
    """Run the whole deployment. `folder` holds the certificate authority, and receives the hosts' files."""
    with step("Install the old release, and found the network"):
        network = operations.Network(*create_hosts(HOSPITALS, folder))
        operations.install(network)
        operations.found(network)
        operations.equip_riverside(network)
        operations.start(network)
        checks.require_delay(network)
    with step("Enrol the staff, and store records"):
        people.enrol_staff(network)
        people.import_charts(network)
        old_records = people.read_old_records(network, network.oak_hill)
    with step("Upgrade host by host"):
        operations.upgrade(network)
    with step("Vote for any new rules"):
        operations.vote(network)
    with step("Describe each member in one file, and apply it"):
        member_files.describe(network)
        member_files.apply(network)
        checks.require_protected_interfaces(network)
    with step("Take the journey of care while Northgate is cut off"):
        network.northgate.cut_off()
        people.open_for_care(network)
        care.run_journey(network)
        records = people.read_old_records(network, network.st_anna)
        require(records == old_records, "The old records differ while Northgate is cut off.")
        checks.require_northgate_behind(network)
    with step("Let Northgate catch up, and read the old records there"):
        network.northgate.reconnect()
        operations.wait_until_healthy(network)
        checks.require_durable_chart(network, care.journey_patient_id(network))
        records = people.read_old_records(network, network.northgate)
        require(records == old_records, "The old records differ after Northgate's return.")
        checks.require_records_in_bucket(network)
        operations.require_no_findings(network)


if __name__ == "__main__":
    deploy(Path(sys.argv[1]))
