"""docs/guides/users/cli.md, README.md and cli/help_index.json: every command, read from the program's own tree."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import typer

from consilium.cli import help_index as descriptions
from consilium.cli.main import app
from scripts.tables.markdown import code, prose, table

OF_ALL: Final = ("--help", "--json", "--long", "--node", "--passphrase-file", "--yes")
"""What nearly every command takes: the page says it once."""


def every() -> str:
    """Each command with what it takes, and the first sentence of its help."""
    rows = []
    for path, command in _commands(typer.main.get_command(app)):
        parameters = sorted(
            command.params, key=lambda one: (one.param_type_name != "argument", not one.required)
        )
        takes = " ".join((*path, *filter(None, map(_taken, parameters))))
        sentence = (command.help or "").split("\n\n")[0].partition(". ")[0].rstrip(".")
        rows.append((f"`{takes}`", prose(sentence + ".")))
    return table(("command", "what it does"), rows)


def groups() -> str:
    """Each group with its commands, then the commands that stand alone."""
    root: Any = typer.main.get_command(app)
    alone = [name for name, command in root.commands.items() if not hasattr(command, "commands")]
    rows = [
        (f"`{name}`", code(command.commands), prose(command.help or ""))
        for name, command in root.commands.items()
        if hasattr(command, "commands")
    ]
    return table(("group", "commands", "what for"), [*rows, ("", code(alone), "")])


def described() -> str:
    """What help and completion need of each command."""
    return descriptions.written(descriptions.every(typer.main.get_command(app)))


def _commands(command: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    inner = getattr(command, "commands", None)
    if inner is None:
        yield path, command
        return
    for name, one in inner.items():
        yield from _commands(one, (*path, name))


def _taken(parameter: Any) -> str:
    """An argument by its name, an option by its longest; in brackets what may be left out."""
    if parameter.param_type_name == "argument":
        shown = (parameter.metavar or parameter.name).upper().strip("[.]") + "…" * (parameter.nargs == -1)
    else:
        shown = max((*parameter.opts,), key=len)
        if shown in OF_ALL:
            return ""
        shown += "…" if parameter.multiple else ""
    return shown if parameter.required else f"[{shown}]"
