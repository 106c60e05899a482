"""The commands of `consilium application`."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated

import typer

from consilium.appkit import plugins
from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.output import Answer, example, reporting, table
from consilium.appkit.contract_digests import digest
from consilium.cli.application.scaffold import write_package

app = group()


@app.command(
    "new", epilog=example("consilium application new notary", "consilium application new notary --out notary")
)
def new(
    name: Annotated[
        str, typer.Argument(metavar="NAME", help="The application's name, in lowercase.", show_default=False)
    ],
    out: Annotated[
        Path | None,
        typer.Option("--out", metavar="DIR", help="The folder to create.", show_default="consilium-NAME"),
    ] = None,
    as_json: options.Json = False,
) -> None:
    """Write a working application as a Python package: contract, client, commands, manifest and a test."""
    with reporting(as_json) as report:
        folder = out or Path(f"consilium-{name}")
        files = write_package(name, folder)
        report.answer(
            Answer(
                {"name": name, "folder": str(folder), "files": files},
                f"Created {folder}. To install and test it:\n"
                f"  cd {shlex.quote(str(folder))}\n  pip install -e '.[test]'\n  pytest",
            )
        )


@app.command("list", epilog=example("consilium application list"))
def list_(as_json: options.Json = False) -> None:
    """List the installed applications, with the files and folders that each stores in a node's folder.

    `consilium governance rules` shows which of them a network has activated.
    """
    with reporting(as_json) as report:
        values, rows = [], []
        for name, plugin in plugins.installed().items():
            versions = sorted(contract.version for contract in plugins.versions(name))
            stores = {store.path: store.description for store in plugin.manifest.stores}
            values.append(
                {
                    "name": name,
                    "summary": plugin.manifest.summary,
                    "package": plugin.package,
                    "versions": versions,
                    "digest": digest(name),
                    "stores": stores,
                }
            )
            rows.append((name, ", ".join(map(str, versions)), plugin.package, ", ".join(stores)))
        report.answer(Answer(values, table("Applications", ("name", "versions", "package", "stores"), rows)))
