"""The commands of `consilium application`."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated

from consilium.appkit import plugins
from consilium.appkit.cli import options
from consilium.appkit.cli.commands import group
from consilium.appkit.cli.output import Answer, example, table
from consilium.appkit.cli.parameters import argument, variant
from consilium.appkit.cli.runner import reported
from consilium.appkit.contract_digests import digest
from consilium.cli.application.scaffold import write_package

app = group()


@app.command(
    "new", epilog=example("consilium application new notary", "consilium application new notary --out notary")
)
@reported
def new(
    name: Annotated[str, argument("NAME", "The application's name, in lowercase.")],
    out: Annotated[
        Path | None, variant(options.OutFolder, "The folder to create.", show_default="consilium-NAME")
    ] = None,
) -> Answer:
    """Write a working application as a Python package: contract, client, commands, manifest and a test."""
    folder = out or Path(f"consilium-{name}")
    files = write_package(name, folder)
    return Answer(
        {"name": name, "folder": str(folder), "files": files},
        f"Created {folder}. To install and test it:\n"
        f"  cd {shlex.quote(str(folder))}\n  pip install -e '.[test]'\n  pytest",
    )


@app.command("list", epilog=example("consilium application list"))
@reported
def list_() -> Answer:
    """List the installed applications, with the stores in which each keeps an institution's data.

    `consilium governance rules` shows which of them a network has activated.
    """
    applications_json, rows = [], []
    for name, plugin in plugins.installed().items():
        versions = sorted(contract.version for contract in plugins.versions(name))
        stores = {store.path: store.description for store in plugin.manifest.stores}
        applications_json.append(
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
    return Answer(applications_json, table("Applications", ("name", "versions", "package", "stores"), rows))
