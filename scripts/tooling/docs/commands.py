"""Generate the command reference and `cli/help_index.json` from the command tree."""

from __future__ import annotations

from collections.abc import Iterator
from inspect import getclosurevars
from typing import Any, Final

import typer

from consilium.appkit.cli import help_pages
from consilium.cli import help_index as descriptions
from consilium.cli.help_index import Description
from consilium.cli.main import app
from scripts.tooling.docs.markdown import code, prose, table


def describe_all(root: Any) -> dict[str, dict[str, Description]]:
    """Describe all commands by group. Top-level commands are under the empty name."""
    commands_by_group: dict[str, dict[str, Description]] = {"": {}}
    for name, command in root.commands.items():
        if hasattr(command, "commands"):
            commands_by_group[name] = dict(_describe_group(command))
        else:
            commands_by_group[""][name] = _describe(command)
    return commands_by_group


def _describe_group(command: Any, path: str = "") -> Iterator[tuple[str, Description]]:
    """Yield the path and description of each command in a group, recursively. A subgroup precedes its commands."""
    for name, subcommand in command.commands.items():
        if hasattr(subcommand, "commands"):
            yield f"{path}{name}", {"group": subcommand.help}
            yield from _describe_group(subcommand, f"{path}{name} ")
        else:
            yield f"{path}{name}", _describe(subcommand)


def _describe(command: Any) -> Description:
    parameters = [_describe_parameter(parameter) for parameter in command.params]
    return {"help": command.help, "epilog": command.epilog, "takes": parameters}


def _describe_parameter(parameter: Any) -> Description:
    description = {
        "argument": parameter.param_type_name == "argument",
        "names": [*parameter.opts],
        "not": [*getattr(parameter, "secondary_opts", ())],
        "value": help_pages.value_name(parameter),
        "words": help_pages.choices(parameter),
        "help": help_pages.about(parameter),
        "needed": parameter.required,
        "many": getattr(parameter, "multiple", False) or parameter.nargs == -1,
        "default": help_pages.default(parameter),
        "variable": parameter.envvar,
        "completion": _completion(parameter),
    }
    return {name: value for name, value in description.items() if value}


def _completion(parameter: Any) -> str:
    """Return the `module:function` path of a parameter's completion function, or an empty string."""
    if parameter._custom_shell_complete is None:
        return ""
    function = getclosurevars(parameter._custom_shell_complete).nonlocals["autocompletion"]
    return f"{function.__module__}:{function.__name__}"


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
    return descriptions.serialise(describe_all(typer.main.get_command(app)))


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
        label = (parameter.metavar or parameter.name).upper().strip("[.…]") + "…" * (parameter.nargs == -1)
    else:
        label = max((*parameter.opts,), key=len)
        if label in COMMON_OPTIONS:
            return ""
        label += "…" if parameter.multiple else ""
    return label if parameter.required else f"[{label}]"
