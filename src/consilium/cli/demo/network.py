"""Create and start the demo's four-hospital network, run the narrated scenario, and leave the network running.

Any failure or Ctrl-C before the end removes the new network.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Callable
from contextlib import AbstractContextManager, AsyncExitStack
from datetime import date
from pathlib import Path
from typing import Final

from consilium.appkit.cli import naming
from consilium.appkit.demo_output import Teller
from consilium.cli.demo import chart, doctor
from consilium.cli.demo.chart import GIVEN
from consilium.cli.demo.demo_folder import (
    NETWORK,
    default_demo_folder,
    display_path,
    is_demo,
    lock_demo_folder,
    remove_network,
    require_free,
)
from consilium.cli.demo.interruption import Interruption
from consilium.cli.demo.roles import launch
from consilium.cli.demo.story import AWAY, HOME, HOSPITALS, SECOND_AUTHOR, WITNESS, Story, patient_of
from consilium.cli.demo.tally import DemoFailed
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.ledger.errors import DETAIL_CHARS_MAX, Refused
from consilium.node.portal.pages import is_built
from consilium.runtime.clock import wall_ms
from consilium.testkit.cluster import processes
from consilium.testkit.cluster.folder import create_cluster, open_cluster, start_cluster

SETTINGS: Final = {"intake": {"screen_letters": True}}
STEPS: Final = 3 * len(HOSPITALS) + 1
"""The number of steps in the progress bar: three per hospital (keys, stores, start), plus one for launching the
processes.
"""


Progress = Callable[[str], AbstractContextManager[Callable[[int, int], None]]]
"""A progress bar factory, such as `Report.progress`."""


def run_demo_network(folder: Path, teller: Teller, progress: Progress) -> None:
    """Create the demo network, run the narrated scenario, and leave the network running. An existing network is only
    restarted.

    Raises:
        Refused: `demo.*` or `cluster.*`. A new network is removed, as it is after KeyboardInterrupt.
    """
    with Interruption() as interruption, lock_demo_folder(folder):
        if is_demo(folder):
            patient = patient_of(folder)
            if patient is not None:
                interruption.run(start_cluster(folder))
                teller.say("The demo network already exists.")
                _print_next_steps(folder, teller, patient, interruption)
                teller.say("After that, `consilium demo` runs the story again.")
                return
            remove_network(folder)  # an earlier run was killed before it enrolled the patient
        require_free(folder)
        is_finished = False
        try:
            teller.say(
                f"Four hospitals start a network on this computer: {', '.join(HOSPITALS[:-1])} and {HOSPITALS[-1]}. "
                "None of them is in charge."
            )
            patient = interruption.run(_create_and_run_story(folder, teller, progress, interruption))
            _print_next_steps(folder, teller, patient, interruption)
            is_finished = not interruption.has_signal
        except DemoFailed as failure:
            raise Refused("demo.failed", str(failure)) from None
        finally:
            if not is_finished:
                remove_network(folder)


async def _create_and_run_story(
    folder: Path, teller: Teller, progress: Progress, interruption: Interruption
) -> Wallet:
    step_numbers = iter(range(1, STEPS + 1))
    with progress("starting") as update_bar:

        def step(_description: str) -> None:
            interruption.check()
            update_bar(next(step_numbers, STEPS), STEPS)

        await asyncio.to_thread(
            create_cluster,
            folder,
            len(HOSPITALS),
            network=NETWORK,
            names=HOSPITALS,
            settings=SETTINGS,
            progress=step,
        )
        payloads, _ = await asyncio.gather(asyncio.to_thread(_chart), _start_nodes(folder, step))
    from consilium.cli.demo import first_day  # `_chart` has imported most of what this needs.

    async with AsyncExitStack() as stack:
        day = first_day.FirstDay(folder, stack)
        # The gateways take seconds to start, so they start during Ada's story.
        patient, _ = await asyncio.gather(
            Story(folder, teller).tell(payloads), day.connect_feeds(interruption.check, keeps_gateways=True)
        )
        teller.heading(f"{first_day.GIVEN}'s records follow her after one signature")
        await day.share(HOSPITALS[first_day.HOLDER], HOSPITALS[first_day.READER], teller.tell)
    return patient


async def _start_nodes(folder: Path, progress: Callable[[str], None]) -> None:
    """Start a new network. Its logs are removed after a failure, so the error names the hospital and quotes its log."""
    try:
        await start_cluster(folder, progress=progress)
    except Refused as refusal:
        if refusal.code not in ("cluster.node_died", "cluster.not_ready"):
            raise
        summary, _, log_text = refusal.detail.partition("\n")
        hospital = next(
            HOSPITALS[node.index] for node in open_cluster(folder) if summary.startswith(node.name)
        )
        reason = f"Its log ends with:\n{log_text}" if log_text.strip() else "Its log is empty."
        raise Refused("demo.node_failed", f"{hospital} ({summary}) did not start. {reason}") from None


def _chart() -> dict[int, tuple[Payload, ...]]:
    """Return each hospital's validated and classified records. The required modules take a second to import."""
    from consilium.ingest.classification.table import network_table
    from consilium.ingest.payloads import prepare
    from consilium.ingest.validation.bundle import parse_bundle

    today = date.fromtimestamp(wall_ms() / 1000)
    bundles = {HOME: chart.at_st_anna(today), SECOND_AUTHOR: chart.at_northgate(today)}
    table = network_table().with_screening(True)
    return {author: prepare(parse_bundle(bundle), table).payloads for author, bundle in bundles.items()}


def _print_address(folder: Path, teller: Teller, interruption: Interruption) -> None:
    """Start the servers that the browser needs, and print the address of the roles page."""
    if not is_built():
        teller.say("")
        teller.say("To try the demo in a browser, build the portal with `scripts/portal`.")
        return
    treating_node = open_cluster(folder)[AWAY]
    # Wait before printing anything: Ctrl-C during the wait removes the network.
    has_gateway = doctor.open_endpoint(treating_node, interruption.check)
    roles_page = launch.open_roles_page(folder, interruption.check)
    teller.say("")
    if not has_gateway:
        _print_failure(teller, f"{HOSPITALS[AWAY]}'s gateway", treating_node.path / doctor.LOG_FILE)
    if roles_page is None:
        _print_failure(teller, "The page with the demo's roles", folder / launch.LOG_FILE)
        return
    teller.say(f"Now play the story yourself, as {GIVEN}, as {doctor.NAME} and as the pharmacist:")
    teller.say("")
    teller.command(roles_page)


def _print_failure(teller: Teller, server_name: str, log_path: Path) -> None:
    teller.say(f"{server_name} did not start. Its log, {quote_path(log_path)}, ends with:")
    for line in processes.exit_reason(log_path.parent, DETAIL_CHARS_MAX, log_path.name).splitlines():
        teller.row(line)


def _print_next_steps(folder: Path, teller: Teller, patient: Wallet, interruption: Interruption) -> None:
    """Print what the user can try next on the running network."""
    _print_address(folder, teller, interruption)
    teller.say("")
    teller.say("You can also try these commands:")
    checkout, venv_folder = (os.environ.get(name) for name in ("CONSILIUM_ROOT", "CONSILIUM_VENV"))
    if (
        checkout and venv_folder
    ):  # set by `scripts/demo`, in which case the program is not yet on the user's PATH
        teller.command(
            f". {quote_path(Path(venv_folder, 'bin', 'activate'))}",
            "First, put the program on this shell's PATH:",
        )
    naming.current().has_shown(patient.identity)
    for command, description in commands(folder, patient.identity):
        teller.command(command, description)
    teller.say("")
    teller.say(f"The four hospitals keep running in {display_path(folder)}. To remove them:")
    teller.command(stop_command(folder))


def commands(folder: Path, patient: bytes) -> list[tuple[str, str]]:
    """Return commands that the user can run on the demo network, each with a description."""
    folder_argument = quote_path(folder)
    witness_name = HOSPITALS[WITNESS]
    return [
        (
            f"consilium cluster status {folder_argument}",
            f"Check all four, from node-0 ({HOSPITALS[0]}) to node-{WITNESS} ({witness_name}):",
        ),
        (
            f"consilium access log --node {folder_argument}/node-{WITNESS} \\\n    --patient {patient.hex()}",
            f"Ask {witness_name} who requested {GIVEN}'s records:",
        ),
        (
            f"consilium cluster stop {folder_argument} --only {WITNESS}",
            f"Stop {witness_name}; the others keep running. `consilium demo` restarts it:",
        ),
    ]


def stop_command(folder: Path) -> str:
    """Return the command that removes the demo network."""
    return "consilium demo --stop" + (
        "" if folder == default_demo_folder() else f" --folder {quote_path(folder)}"
    )


def quote_path(folder: Path) -> str:
    """Quote a path for the shell, leaving a leading `~` unquoted."""
    path_text = display_path(folder)
    return f"~/{shlex.quote(path_text[2:])}" if path_text.startswith("~/") else shlex.quote(path_text)
