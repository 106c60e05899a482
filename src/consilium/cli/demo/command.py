"""`consilium demo`: run the four-hospital demo or an application's demo."""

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


def complete_demo_names(typed: str) -> list[str]:
    """Complete the name of an application that has a demo."""
    return [name for name in plugins.demos() if name.startswith(typed)]


def demo(
    name: Annotated[
        str | None,
        argument(
            "[NAME]",
            "An application whose demo to run on a temporary network.",
            autocompletion=complete_demo_names,
            show_default="the four-hospital demo",
        ),
    ] = None,
    stop: Annotated[bool, option("--stop", "Stop the demo network and delete its folder.")] = False,
    folder: Annotated[
        Path | None, option("--folder DIR", "The demo network's folder.", show_default="~/consilium-demo")
    ] = None,
    once: Annotated[
        bool, option("--once", "Run the full demo, including proofs and a node failure, and then clean up.")
    ] = False,
    data: Annotated[
        Path | None,
        option(
            "--data DIR",
            "Like --once, with the FHIR R4 transaction bundles in this folder.",
            show_default="synthetic patients",
        ),
    ] = None,
    patients: Annotated[
        int | None,
        option("--patients", "Like --once, with this many synthetic patients.", min=1, show_default="4"),
    ] = None,
    seed: Annotated[int, option("--seed", "With --once, the random seed for the synthetic patients.")] = 1,
    as_json: Annotated[
        bool, variant(options.Json, "Like --once, and print one JSON value on standard output at the end.")
    ] = False,
) -> None:
    """Run a demo with four hospitals and a fictional patient on this computer.

    It takes a few seconds, and ends with the address of a page on which you can log in as each profession. The
    network keeps running until you use --stop.
    """
    whole = once or data is not None or patients is not None or as_json
    if stop and whole:
        raise typer.BadParameter(
            "--stop cannot be combined with --once or its options, which clean up automatically"
        )
    if name is not None and (stop or whole or folder is not None):
        raise typer.BadParameter("NAME cannot be combined with options: an application's demo has none")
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
    from consilium.cli.demo.demo_folder import default_demo_folder
    from consilium.cli.demo.network import run_demo_network

    run_demo_network(_absolute(folder or default_demo_folder()), Teller(report.console), report.progress)


def _show_application(report: Report, name: str) -> None:
    known = plugins.demos()
    if name not in known:
        meant = [one for one in known if one.startswith(name.lower().removesuffix("s") or " ")]
        if len(meant) != 1:
            raise Refused("cli.bad_value", f"{name[:80]!r} is not a demo: choose one of {', '.join(known)}")
        (name,) = meant
    from consilium.appkit.demo_output import Teller
    from consilium.cli.demo.application import show

    show(name, Teller(report.console))


def _stop(report: Report, folder: Path | None) -> None:
    from consilium.cli.demo.demo_folder import default_demo_folder, lock_demo_folder, remove_network, shown

    where = _absolute(folder or default_demo_folder())
    with lock_demo_folder(where):
        there = where.exists()
        ended = remove_network(where)
    report.console.print(
        f"{ended} hospitals stopped, and {shown(where)} was deleted."
        if there
        else "No demo network was found.",
        markup=False,
    )


def _show_all(report: Report, data: Path | None, patients: int | None, seed: int) -> None:
    from consilium.cli.demo.proofs import show_all

    console = report.errors if report.as_json else report.console
    counted = show_all(data, patients, seed, lambda line: console.print(line, markup=False))
    if report.as_json:  # on one line, so that it is the last line of a log
        sys.stdout.write(json.dumps(counted) + "\n")


def _absolute(folder: Path) -> Path:
    return folder.expanduser().absolute()
