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
from consilium.runtime.files import exists

EPILOG = example(
    "consilium demo",
    "consilium demo --stop",
    "consilium demo --data bundles --json",
    "consilium demo prescription",
)


def complete_demo_names(prefix: str) -> list[str]:
    """Complete the name of an application that has a demo."""
    return [name for name in plugins.demos() if name.startswith(prefix)]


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
    is_full_demo = once or data is not None or patients is not None or as_json
    if stop and is_full_demo:
        raise typer.BadParameter(
            "--stop cannot be combined with --once or its options, which clean up automatically"
        )
    if name is not None and (stop or is_full_demo or folder is not None):
        raise typer.BadParameter("NAME cannot be combined with options: an application's demo has none")
    with reporting(as_json) as report:
        if name is not None:
            _run_application_demo(report, name)
        elif stop:
            _stop(report, folder)
        elif is_full_demo:
            _run_full_demo(report, data, patients, seed)
        else:
            _run_story(report, folder)


def _run_story(report: Report, folder: Path | None) -> None:
    from consilium.appkit.demo_output import Teller
    from consilium.cli.demo.demo_folder import default_demo_folder
    from consilium.cli.demo.network import run_demo_network

    run_demo_network(_absolute(folder or default_demo_folder()), Teller(report.console), report.progress)


def _run_application_demo(report: Report, requested_name: str) -> None:
    demo_names = plugins.demos()
    if requested_name not in demo_names:
        matching_names = [
            demo_name
            for demo_name in demo_names
            if demo_name.startswith(requested_name.lower().removesuffix("s") or " ")
        ]
        if len(matching_names) != 1:
            raise Refused(
                "cli.bad_value",
                f"{requested_name[:80]!r} is not a demo: choose one of {', '.join(demo_names)}",
            )
        (requested_name,) = matching_names
    from consilium.appkit.demo_output import Teller
    from consilium.cli.demo.application import run_application_demo

    run_application_demo(requested_name, Teller(report.console))


def _stop(report: Report, folder: Path | None) -> None:
    from consilium.cli.demo.demo_folder import (
        default_demo_folder,
        display_path,
        lock_demo_folder,
        remove_network,
    )

    demo_folder = _absolute(folder or default_demo_folder())
    with lock_demo_folder(demo_folder):
        folder_existed = exists(demo_folder)
        stopped_count = remove_network(demo_folder)
    report.console.print(
        f"{stopped_count} hospitals stopped, and {display_path(demo_folder)} was deleted."
        if folder_existed
        else "No demo network was found.",
        markup=False,
    )


def _run_full_demo(report: Report, bundle_folder: Path | None, patient_count: int | None, seed: int) -> None:
    from consilium.cli.demo.proofs import run_full_demo

    console = report.errors if report.as_json else report.console
    statistics = run_full_demo(
        bundle_folder, patient_count, seed, lambda line: console.print(line, markup=False)
    )
    if report.as_json:  # on one line, so that it is the last line of a log
        sys.stdout.write(json.dumps(statistics) + "\n")


def _absolute(folder: Path) -> Path:
    return folder.expanduser().absolute()
