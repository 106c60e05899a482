"""Create and start the demo's four-hospital network, run the narrated scenario, and leave the network running.

Any failure or Ctrl-C before the end removes the new network.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final

from consilium.appkit.cli import naming
from consilium.appkit.demo_output import Teller
from consilium.cli.demo import doctor
from consilium.cli.demo.chart import GIVEN, adas_chart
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
from consilium.cli.demo.portal import portal_of
from consilium.cli.demo.roles import launch
from consilium.cli.demo.story import AWAY, HOSPITALS, WITNESS, Story, patient_of
from consilium.cli.demo.tally import DemoFailed
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.node.portal.pages import is_built
from consilium.testkit.cluster.folder import create_cluster, open_cluster, start_cluster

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
            create_cluster, folder, len(HOSPITALS), network=NETWORK, names=HOSPITALS, progress=step
        )
        async with asyncio.TaskGroup() as tasks:
            chart_task = tasks.create_task(asyncio.to_thread(_chart))
            await start_cluster(folder, progress=step)
    return await Story(folder, teller).tell(chart_task.result())


def _chart() -> tuple[Payload, ...]:
    """Return the patient's validated and classified records. The required modules take a second to import."""
    from consilium.ingest.payloads import prepare
    from consilium.ingest.validation.bundle import parse_bundle

    return prepare(parse_bundle(adas_chart())).payloads


def _print_next_steps(folder: Path, teller: Teller, patient: Wallet, interruption: Interruption) -> None:
    """Print what the user can try next on the running network."""
    treating_node = open_cluster(folder)[AWAY]
    # Wait before printing anything: Ctrl-C during the wait removes the network.
    can_log_in = is_built() and doctor.open_endpoint(treating_node, interruption.check)
    roles_page = launch.open_roles_page(folder, interruption.check) if is_built() else None
    teller.say("")
    teller.say("The four hospitals keep running.")
    if is_built():
        if not can_log_in:
            teller.say(
                f"{doctor.NAME} cannot log in yet: see {quote_path(treating_node.path / doctor.LOG_FILE)}."
            )
        teller.command(portal_of(folder, patient), f"Open {GIVEN}'s patient portal in a browser:")
        teller.command(
            doctor.page_of(treating_node),
            f"Log in as {doctor.NAME}, who treats her at {HOSPITALS[AWAY]} (`I work here`):",
        )
        teller.command(
            "\n".join(quote_path(wallet_path) for wallet_path in doctor.wallet_paths(folder)),
            f"Wallets for emergency access with {doctor.COLLEAGUE} (passphrase `{doctor.PASSPHRASE}`):",
        )
    else:
        teller.say(f"{GIVEN}'s patient portal is not built yet: run `scripts/portal` to build it.")
    teller.say("")
    teller.say("Three things to try here:")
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
    teller.say(f"The network is stored in {display_path(folder)}. To remove it:")
    teller.command(stop_command(folder))
    if roles_page is not None:
        teller.say("")
        teller.say("Try it in a browser as a patient, a doctor, a pharmacist or in any other role:")
        teller.command(roles_page)
    elif is_built():
        teller.say(
            f"The page with the demo's roles did not start: see {quote_path(folder / launch.LOG_FILE)}."
        )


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
