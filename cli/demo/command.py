"""`consilium demo`: four hospitals on this computer, and the story of one patient; or an application shows itself."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Annotated

import typer

from consilium.appkit import plugins
from consilium.appkit.cli import options
from consilium.appkit.cli.output import Report, example, reporting
from consilium.appkit.cli.parameters import argument, option, variant
from consilium.ledger.errors import Refused

EPILOG = example(
    "consilium demo",
    "consilium demo --stop",
    "consilium demo --data bundles --json",
    "consilium demo prescription",
)


def that_show_themselves(typed: str) -> list[str]:
    """Applications by the beginning of their names, for completion."""
    return [name for name in plugins.demos() if name.startswith(typed)]


def demo(
    name: Annotated[
        str | None,
        argument(
            "[NAME]",
            "An application that shows itself, and leaves nothing behind.",
            autocompletion=that_show_themselves,
            show_default="the story of the four hospitals",
        ),
    ] = None,
    stop: Annotated[bool, option("--stop", "Take the network away, with its folder.")] = False,
    folder: Annotated[
        Path | None, option("--folder DIR", "Where the network is.", show_default="~/consilium-demo")
    ] = None,
    once: Annotated[
        bool, option("--once", "Show everything, proofs and a broken node too, and leave nothing behind.")
    ] = False,
    data: Annotated[
        Path | None,
        option(
            "--data DIR",
            "As --once, with the FHIR R4 transaction bundles of a folder.",
            show_default="invented patients",
        ),
    ] = None,
    patients: Annotated[
        int | None,
        option("--patients", "As --once, with so many invented patients.", min=1, show_default="4"),
    ] = None,
    seed: Annotated[int, option("--seed", "With --once: of the invented patients.")] = 1,
    as_json: Annotated[
        bool, variant(options.Json, "As --once, and end with one JSON value on standard output.")
    ] = False,
) -> None:
    """See what this is for: four hospitals on this computer, and the records of an invented patient.

    It takes some seconds. The network goes on running until --stop.
    """
    whole = once or data is not None or patients is not None or as_json
    if stop and whole:
        raise typer.BadParameter("--stop stands alone: --once and what goes with it leave nothing behind")
    if name is not None and (stop or whole or folder is not None):
        raise typer.BadParameter("NAME stands alone: an application's demonstration has no options")
    with reporting(as_json) as report:
        if name is not None:
            _show_application(report, name)
        elif stop:
            _stop(report, folder)
        elif whole:
            _show_all(report, data, patients, seed)
        else:
            _tell(report, folder)


def _tell(report: Report, folder: Path | None) -> None:
    from consilium.appkit.demo_output import Teller
    from consilium.cli.demo.network import found_and_tell
    from consilium.cli.demo.place import usual_folder

    found_and_tell(_absolute(folder or usual_folder()), Teller(report.console), report.progress)


def _show_application(report: Report, name: str) -> None:
    known = plugins.demos()
    if name not in known:
        meant = [one for one in known if one.startswith(name.lower().removesuffix("s") or " ")]
        if len(meant) != 1:
            raise Refused("cli.bad_value", f"{name[:80]!r}: give one of {', '.join(known)}")
        (name,) = meant
    from consilium.appkit.demo_output import Teller
    from consilium.cli.demo.application import show

    show(name, Teller(report.console))


def _stop(report: Report, folder: Path | None) -> None:
    from consilium.cli.demo.place import alone, shown, take_away, usual_folder

    where = _absolute(folder or usual_folder())
    with alone(where):
        there = where.exists()
        ended = take_away(where)
    report.console.print(
        f"{ended} hospitals stopped, and {shown(where)} is gone." if there else "No demo is here.",
        markup=False,
    )


def _show_all(report: Report, data: Path | None, patients: int | None, seed: int) -> None:
    from consilium.cli.demo.proofs import show_all

    console = report.errors if report.as_json else report.console
    counted = show_all(data, patients, seed, lambda line: console.print(line, markup=False))
    if report.as_json:  # one line: the last one of a log
        sys.stdout.write(json.dumps(counted) + "\n")


def _absolute(folder: Path) -> Path:
    return folder.expanduser().absolute()
