"""`consilium claims`: the commands of each side are a module, which is imported once one of them is run."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Final, cast

import typer

from consilium.appkit.cli.commands import group

MODULES: Final = {
    "provider": ("card", "eligible", "submit", "confirm", "void", "appeal"),
    "payer": ("plan", "cover", "answer", "pay"),
    "queries": ("list", "show", "remittance", "clear"),
    "patient": ("mine", "slip"),
    "payer_transfer": ("ask-move", "hand-over", "take-over", "authorised", "keep", "check-copy"),
    "figures": ("figures", "check-figures"),
}
"""Which commands stand where."""


def _of(module: str) -> Callable[[], typer.Typer]:
    return lambda: cast(typer.Typer, import_module(f"consilium.applications.claims.cli.{module}").app)


app = group()
app.elsewhere = {name: _of(module) for module, names in MODULES.items() for name in names}
