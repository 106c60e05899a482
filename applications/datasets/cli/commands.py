"""`consilium datasets`: the commands of each subject are a module, which is imported once one of them is run."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Final, cast

import typer

from consilium.appkit.cli.commands import group

MODULES: Final = {
    "offers": ("offers", "show", "ask", "place", "offer"),
    "researchers": ("visas", "check"),
    "orders": (
        "orders",
        "order",
        "renew",
        "decide",
        "deliver",
        "accept",
        "dispute",
        "earn",
        "take-back",
        "rate",
    ),
}
"""Which commands stand where."""


def _of(module: str) -> Callable[[], typer.Typer]:
    return lambda: cast(typer.Typer, import_module(f"consilium.applications.datasets.cli.{module}").app)


app = group()
app.elsewhere = {name: _of(module) for module, names in MODULES.items() for name in names}
