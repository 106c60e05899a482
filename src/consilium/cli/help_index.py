"""Serve help and shell completion from a generated index, without importing the commands.

`scripts/docs` writes the index, one line per command. An installed package uses it if only help or completion is
requested. A source checkout always imports the real commands, so that developers see their changes immediately. If
a stub command ends up being run (`--label --help`), it delegates to the real one.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from inspect import Parameter, Signature
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from consilium.appkit.cli.commands import group
from consilium.runtime.path_checks import is_file

FILE: Final = Path(__file__).with_name("help_index.json")
HELP: Final = ("-h", "--help")
COMPLETION_VARIABLES: Final = ("COMP_WORDS", "_TYPER_COMPLETE_ARGS")
"""The environment variables in which shells pass the command line to complete."""

Description = dict[str, Any]


# --- writing ---------------------------------------------------------------------------------------------------------


def serialise(commands_by_group: Mapping[str, Mapping[str, Description]]) -> str:
    """Serialise the index with one line per command, to reduce merge conflicts."""
    groups = []
    for group_name, commands in sorted(commands_by_group.items()):
        lines = (
            f"{json.dumps(name)}: {json.dumps(description, ensure_ascii=False, sort_keys=True)}"
            for name, description in commands.items()
        )
        groups.append(f"{json.dumps(group_name)}: {{\n" + ",\n".join(lines) + "\n}")
    return "{\n" + ",\n".join(groups) + "\n}\n"


# --- reading ---------------------------------------------------------------------------------------------------------


def help_request_words(arguments: Sequence[str], environment: Mapping[str, str]) -> list[str] | None:
    """Return the command line's words if it only asks for help or completion, and otherwise None."""
    for name in COMPLETION_VARIABLES:
        if name in environment:
            return environment[name].split()
    return list(arguments) if len(arguments) < 2 or {*HELP} & {*arguments} else None


def is_installed() -> bool:
    """Return whether this is an installed package with an index.

    A source checkout has the Rust sources beside the package.
    """
    return not is_file(FILE.parents[2] / "native" / "Cargo.toml") and is_file(FILE)


def build_stub_group(name: str, words: Sequence[str], run: Callable[[], None]) -> typer.Typer | None:
    """Build a command group from the index, with a stub in place of each real command.

    Only the commands that are named in `words` get their parameters. If a stub is invoked, it calls `run`, which runs
    the real command.
    """
    descriptions = json.loads(FILE.read_text("utf-8")).get(name)
    if descriptions is None:
        return None
    groups = {"": group()}
    for path, description in descriptions.items():
        parent_path, _, command = path.rpartition(" ")
        if "group" in description:
            groups[path] = group()
            groups[parent_path].add_typer(groups[path], name=command, help=description["group"])
            continue
        parameters = description["takes"] if command in words else []
        groups[parent_path].command(command, help=description["help"], epilog=description["epilog"])(
            _stub_command(parameters, run)
        )
    return groups[""]


def _stub_command(parameters: Sequence[Description], run: Callable[[], None]) -> Callable[..., None]:
    def command(**arguments: Any) -> None:
        run()

    command.__signature__ = Signature(  # type: ignore[attr-defined]
        [_stub_parameter(f"taken_{index}", description) for index, description in enumerate(parameters)]
    )
    return command


def _stub_parameter(name: str, description: Description) -> Parameter:
    is_flag = not description.get("argument") and "value" not in description
    value_type: Any = bool if is_flag else list[str] if description.get("many") else str
    settings = {
        "help": description.get("help"),
        "metavar": description.get("value"),
        "envvar": description.get("variable"),
        "show_default": description.get("default", False),
        "autocompletion": _completer(description),
    }
    if description.get("argument"):
        typer_info: Any = typer.Argument(**settings)
    else:
        names = description["names"]
        typer_info = typer.Option(
            "/".join([*names, *description["not"]]) if "not" in description else names[0],
            *names[1:],
            **settings,
        )
    default = Parameter.empty if description.get("needed") else False if is_flag else None
    return Parameter(
        name, Parameter.KEYWORD_ONLY, default=default, annotation=Annotated[value_type, typer_info]
    )


def _completer(description: Description) -> Callable[[str], list[str]] | None:
    if "completion" in description:
        module, _, function = description["completion"].partition(":")

        def complete(prefix: str) -> list[str]:
            completions: list[str] = getattr(import_module(module), function)(prefix)
            return completions

        return complete
    if "words" in description:

        def complete_choice(prefix: str) -> list[str]:
            return [word for word in description["words"] if word.startswith(prefix)]

        return complete_choice
    return None
