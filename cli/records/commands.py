"""`consilium records`: each of its larger commands is a module, which is imported once the command is run."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import cast

import typer

from consilium.appkit.cli.commands import group
from consilium.cli.records import files, writing


def _of(module: str) -> Callable[[], typer.Typer]:
    return lambda: cast(typer.Typer, import_module(f"consilium.cli.records.{module}").app)


app = group()
app.elsewhere = {
    "import": _of("import_command"),
    "list": _of("list_command"),
    "read": _of("read"),
    "move": _of("move"),
}
app.add_typer(writing.charts)
app.add_typer(files.charts)
