"""`consilium devices`: patients who measure at home, for whoever looks after them.

The commands about each subject are a module, which is imported once one of them is run.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Final, cast

import typer

from consilium.appkit.cli.commands import group

MODULES: Final = {
    "patients": ("list", "readings", "plot", "plot-file", "bind", "release", "stop"),
    "hub": ("gateway", "anchor", "enrol", "revoke", "gateways", "prove", "verify"),
    "alerts": ("plan", "plans", "watch", "looks", "flag", "answer", "close"),
}
"""Which commands stand where."""


def _of(module: str) -> Callable[[], typer.Typer]:
    return lambda: cast(typer.Typer, import_module(f"consilium.applications.devices.cli.{module}").app)


app = group()
app.elsewhere = {name: _of(module) for module, names in MODULES.items() for name in names}
