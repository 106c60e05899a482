"""Generate the command reference and `cli/help_index.json` from the command tree."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import typer

from consilium.cli import help_index as descriptions
from consilium.cli.main import app
from scripts.tables.markdown import code, prose, table

COMMON_OPTIONS: Final = ("--help", "--json", "--long", "--node", "--passphrase-file", "--yes")
"""Options that nearly every command takes. The page mentions them once."""


def every() -> str:
    """Return a table of all commands, with their parameters and the first sentence of their help."""
    rows = []
    for path, command in _commands(typer.main.get_command(app)):
        parameters = sorted(
            command.params,
            key=lambda parameter: (parameter.param_type_name != "argument", not parameter.required),
        )
        usage = " ".join((*path, *filter(None, map(_format_parameter, parameters))))
        sentence = (command.help or "").split("\n\n")[0].partition(". ")[0].rstrip(".")
        rows.append((f"`{usage}`", prose(sentence + ".")))
    return table(("command", "what it does"), rows)


def groups() -> str:
    """Return a table of the command groups, followed by the top-level commands."""
    root: Any = typer.main.get_command(app)
    top_level_commands = [name for name, command in root.commands.items() if not hasattr(command, "commands")]
    rows = [
        (f"`{name}`", code(command.commands), prose(command.help or ""))
        for name, command in root.commands.items()
        if hasattr(command, "commands")
    ]
    return table(("group", "commands", "purpose"), [*rows, ("", code(top_level_commands), "")])


def described() -> str:
    """Return the index that help and shell completion use."""
    return descriptions.serialise(descriptions.describe_all(typer.main.get_command(app)))


def _commands(command: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    subcommands = getattr(command, "commands", None)
    if subcommands is None:
        yield path, command
        return
    for name, subcommand in subcommands.items():
        yield from _commands(subcommand, (*path, name))


def _format_parameter(parameter: Any) -> str:
    """Format an argument by its name, or an option by its longest flag. Optional ones are in brackets."""
    if parameter.param_type_name == "argument":
        label = (parameter.metavar or parameter.name).upper().strip("[.]") + "…" * (parameter.nargs == -1)
    else:
        label = max((*parameter.opts,), key=len)
        if label in COMMON_OPTIONS:
            return ""
        label += "…" if parameter.multiple else ""
    return label if parameter.required else f"[{label}]"
