"""`consilium trials`: the commands of each side are a module, which is imported once one of them is run."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Final, cast

import typer

from consilium.appkit.cli.commands import group

MODULES: Final = {
    "sponsor": (
        *("begin", "admit", "dismiss", "submit", "approve", "revoke", "enforce", "register"),
        *("plan", "lock", "report", "alert", "notify"),
    ),
    "site": (
        *("consent", "enrol", "randomise", "discharge", "enter", "correct", "grown", "hand-over", "record"),
        *("people", "import", "export"),
    ),
    "randomisation": (*("commit", "draw", "assign", "interim", "reveal", "arm", "stock", "open", "unblind"),),
    "recruitment": ("call", "count", "counts", "invite", "invitations", "answer", "volunteers"),
    "queries": ("show", "data", "results", "safety", "check", "lots", "mine", "renew", "leave"),
}
"""Which commands stand where."""


def _of(module: str) -> Callable[[], typer.Typer]:
    return lambda: cast(typer.Typer, import_module(f"consilium.applications.trials.cli.{module}").app)


app = group()
app.elsewhere = {name: _of(module) for module, names in MODULES.items() for name in names}
