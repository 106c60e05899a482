"""The demonstration's network: four hospitals founded and started here, the story told on them, and left running.

Whatever goes wrong before the last line, be it Ctrl-C, takes everything away again.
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
from consilium.cli.demo.interruption import Interruption
from consilium.cli.demo.place import NETWORK, alone, is_demo, require_free, shown, take_away, usual_folder
from consilium.cli.demo.portal import portal_of
from consilium.cli.demo.story import AWAY, HOSPITALS, WITNESS, Story, patient_of
from consilium.cli.demo.tally import DemoFailed
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.node.portal.pages import is_built
from consilium.testkit.cluster.folder import create_cluster, open_cluster, start_cluster

STEPS: Final = 3 * len(HOSPITALS) + 1
"""Keys and stores of each hospital, then its start; and the start of all processes."""


Progress = Callable[[str], AbstractContextManager[Callable[[int, int], None]]]
"""A bar while something takes long, as `Report.progress` has it."""


def found_and_tell(folder: Path, teller: Teller, progress: Progress) -> None:
    """Make the network, tell the story, and leave the network running. One that is there already is started where it
    does not run, and its story is not told again.

    Raises Refused `demo.*`, `cluster.*`, KeyboardInterrupt; then nothing is left of a new network.
    """
    with Interruption() as interruption, alone(folder):
        if is_demo(folder):
            patient = patient_of(folder)
            if patient is not None:
                interruption.run(start_cluster(folder))
                teller.say("The four hospitals are here already.")
                _end(folder, teller, patient, interruption)
                teller.say("Then `consilium demo` tells the story again.")
                return
            take_away(folder)  # it was killed before it had a patient
        require_free(folder)
        told = False
        try:
            teller.say(
                f"Four hospitals start a network on this computer: {', '.join(HOSPITALS[:-1])} and {HOSPITALS[-1]}. "
                "None of them is in charge."
            )
            patient = interruption.run(_tell(folder, teller, progress, interruption))
            _end(folder, teller, patient, interruption)
            told = not interruption.came
        except DemoFailed as failure:
            raise Refused("demo.failed", str(failure)) from None
        finally:
            if not told:
                take_away(folder)


async def _tell(folder: Path, teller: Teller, progress: Progress, interruption: Interruption) -> Wallet:
    steps = iter(range(1, STEPS + 1))
    with progress("starting") as bar:

        def step(_what: str) -> None:
            interruption.check()
            bar(next(steps, STEPS), STEPS)

        await asyncio.to_thread(
            create_cluster, folder, len(HOSPITALS), network=NETWORK, names=HOSPITALS, progress=step
        )
        async with asyncio.TaskGroup() as tasks:
            chart = tasks.create_task(asyncio.to_thread(_chart))
            await start_cluster(folder, progress=step)
    return await Story(folder, teller).tell(chart.result())


def _chart() -> tuple[Payload, ...]:
    """The patient's records, checked and classified. The modules for that take a second to import."""
    from consilium.ingest.payloads import prepare
    from consilium.ingest.validation.bundle import parse_bundle

    return prepare(parse_bundle(adas_chart())).payloads


def _end(folder: Path, teller: Teller, patient: Wallet, interruption: Interruption) -> None:
    """What to do with a network that runs."""
    away = open_cluster(folder)[AWAY]
    # Waited for first: Ctrl-C meanwhile takes away a network of which nothing was promised yet.
    can_log_in = is_built() and doctor.open_endpoint(away, interruption.check)
    teller.say("")
    teller.say("The four hospitals go on running.")
    if is_built():
        if not can_log_in:
            teller.say(f"{doctor.NAME} cannot log in yet: {typed(away.path / doctor.LOG_FILE)} says why.")
        teller.command(portal_of(folder, patient), f"See and decide what {GIVEN} does, in a browser:")
        teller.command(
            doctor.page_of(away), f"Be {doctor.NAME}, who treats her at {HOSPITALS[AWAY]} (`I work here`):"
        )
        teller.command(
            "\n".join(typed(one) for one in doctor.keys(folder)),
            f"Open it in an emergency with {doctor.COLLEAGUE}: their keys, under `{doctor.PASSPHRASE}`:",
        )
    else:
        teller.say(f"The page on which {GIVEN} sees all this is not built here: `scripts/portal` does that.")
    teller.say("")
    teller.say("Three things to try here:")
    checkout, environment = (os.environ.get(name) for name in ("CONSILIUM_ROOT", "CONSILIUM_VENV"))
    if (
        checkout and environment
    ):  # as `scripts/demo` sets them: the user's own shell does not find the program yet
        teller.command(
            f". {typed(Path(environment, 'bin', 'activate'))}", "First let this shell find the program:"
        )
    naming.current().has_shown(patient.identity)
    for command, what in commands(folder, patient.identity):
        teller.command(command, what)
    teller.say("")
    teller.say(f"The network lives in {shown(folder)}. To take it away:")
    teller.command(stopping(folder))


def commands(folder: Path, patient: bytes) -> list[tuple[str, str]]:
    """Commands that work on the network as they stand, and what each is for."""
    where = typed(folder)
    witness = HOSPITALS[WITNESS]
    return [
        (
            f"consilium cluster status {where}",
            f"See how the four are, from node-0, {HOSPITALS[0]}, to node-{WITNESS}, {witness}:",
        ),
        (
            f"consilium access log --node {where}/node-{WITNESS} \\\n    --patient {patient.hex()}",
            f"Ask {witness} who wanted to read {GIVEN}'s records:",
        ),
        (
            f"consilium cluster stop {where} --only {WITNESS}",
            f"Switch {witness} off; the others go on. `consilium demo` starts it again:",
        ),
    ]


def stopping(folder: Path) -> str:
    """The command that takes the network away."""
    return "consilium demo --stop" + ("" if folder == usual_folder() else f" --folder {typed(folder)}")


def typed(folder: Path) -> str:
    """A folder for a shell: quoted where it must be, `~` left to the shell."""
    text = shown(folder)
    return f"~/{shlex.quote(text[2:])}" if text.startswith("~/") else shlex.quote(text)
