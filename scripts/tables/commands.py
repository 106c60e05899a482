"""Generate the command reference and `cli/help_index.json` from the command tree."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import typer

from consilium.cli import help_index as descriptions
from consilium.cli.main import app
from scripts.tables.markdown import code, prose, table

OF_ALL: Final = ("--help", "--json", "--long", "--node", "--passphrase-file", "--yes")
"""Options that nearly every command takes. The page mentions them once."""


def every() -> str:
    """Return a table of all commands, with their parameters and the first sentence of their help."""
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
    """Return a table of the command groups, followed by the top-level commands."""
    root: Any = typer.main.get_command(app)
    alone = [name for name, command in root.commands.items() if not hasattr(command, "commands")]
    rows = [
        (f"`{name}`", code(command.commands), prose(command.help or ""))
        for name, command in root.commands.items()
        if hasattr(command, "commands")
    ]
    return table(("group", "commands", "purpose"), [*rows, ("", code(alone), "")])


def described() -> str:
    """Return the index that help and shell completion use."""
    return descriptions.written(descriptions.every(typer.main.get_command(app)))


def _commands(command: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    inner = getattr(command, "commands", None)
    if inner is None:
        yield path, command
        return
    for name, one in inner.items():
        yield from _commands(one, (*path, name))


def _taken(parameter: Any) -> str:
    """Format an argument by its name, or an option by its longest flag. Optional ones are in brackets."""
    if parameter.param_type_name == "argument":
        shown = (parameter.metavar or parameter.name).upper().strip("[.]") + "…" * (parameter.nargs == -1)
    else:
        shown = max((*parameter.opts,), key=len)
        if shown in OF_ALL:
            return ""
        shown += "…" if parameter.multiple else ""
    return shown if parameter.required else f"[{shown}]"
