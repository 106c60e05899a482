"""Serve help and shell completion from a generated index, without importing the commands.

`scripts/docs` writes the index, one line per command. An installed package uses it if only help or completion is
requested. A source checkout always imports the real commands, so that developers see their changes immediately. If
a stub command ends up being run (`--label --help`), it delegates to the real one.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from importlib import import_module
from inspect import Parameter, Signature, getclosurevars
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from consilium.appkit.cli import help_pages
from consilium.appkit.cli.commands import group

FILE: Final = Path(__file__).with_name("help_index.json")
HELP: Final = ("-h", "--help")
COMPLETING: Final = ("COMP_WORDS", "_TYPER_COMPLETE_ARGS")
"""The environment variables in which shells pass the command line to complete."""

Described = dict[str, Any]


# --- writing ---------------------------------------------------------------------------------------------------------


def every(root: Any) -> dict[str, dict[str, Described]]:
    """Describe all commands by group. Top-level commands are under the empty name."""
    found: dict[str, dict[str, Described]] = {"": {}}
    for name, command in root.commands.items():
        if hasattr(command, "commands"):
            found[name] = dict(_within(command))
        else:
            found[""][name] = _describe(command)
    return found


def _within(command: Any, path: str = "") -> Iterator[tuple[str, Described]]:
    """Yield the path and description of each command in a group, recursively. A subgroup precedes its commands."""
    for name, one in command.commands.items():
        if hasattr(one, "commands"):
            yield f"{path}{name}", {"group": one.help}
            yield from _within(one, f"{path}{name} ")
        else:
            yield f"{path}{name}", _describe(one)


def written(described: Mapping[str, Mapping[str, Described]]) -> str:
    """Serialise the index with one line per command, to reduce merge conflicts."""
    groups = []
    for group_name, commands in sorted(described.items()):
        lines = (
            f"{json.dumps(name)}: {json.dumps(one, ensure_ascii=False, sort_keys=True)}"
            for name, one in commands.items()
        )
        groups.append(f"{json.dumps(group_name)}: {{\n" + ",\n".join(lines) + "\n}")
    return "{\n" + ",\n".join(groups) + "\n}\n"


def _describe(command: Any) -> Described:
    takes = [_parameter(one) for one in command.params]
    return {"help": command.help, "epilog": command.epilog, "takes": takes}


def _parameter(one: Any) -> Described:
    told = {
        "argument": one.param_type_name == "argument",
        "names": [*one.opts],
        "not": [*getattr(one, "secondary_opts", ())],
        "value": help_pages.value_name(one),
        "words": help_pages.choices(one),
        "help": help_pages.about(one),
        "needed": one.required,
        "many": getattr(one, "multiple", False) or one.nargs == -1,
        "default": help_pages.default(one),
        "variable": one.envvar,
        "completion": _completion(one),
    }
    return {name: value for name, value in told.items() if value}


def _completion(parameter: Any) -> str:
    """Return the `module:function` path of a parameter's completion function, or an empty string."""
    if parameter._custom_shell_complete is None:
        return ""
    function = getclosurevars(parameter._custom_shell_complete).nonlocals["autocompletion"]
    return f"{function.__module__}:{function.__name__}"


# --- reading ---------------------------------------------------------------------------------------------------------


def typed(arguments: Sequence[str], environment: Mapping[str, str]) -> list[str] | None:
    """Return the command line's words if it only asks for help or completion, and otherwise None."""
    for name in COMPLETING:
        if name in environment:
            return environment[name].split()
    return list(arguments) if len(arguments) < 2 or {*HELP} & {*arguments} else None


def is_installed() -> bool:
    """Return whether this is an installed package with an index.

    A source checkout has the Rust sources beside the package.
    """
    return not (FILE.parents[2] / "native" / "Cargo.toml").is_file() and FILE.is_file()


def subject(name: str, words: Sequence[str], run: Callable[[], None]) -> typer.Typer | None:
    """Build a group's stub commands from the index, with parameters only for those in `words`.

    `run` runs the real command.
    """
    described = json.loads(FILE.read_text("utf-8")).get(name)
    if described is None:
        return None
    groups = {"": group()}
    for path, told in described.items():
        outer, _, command = path.rpartition(" ")
        if "group" in told:
            groups[path] = group()
            groups[outer].add_typer(groups[path], name=command, help=told["group"])
            continue
        takes = told["takes"] if command in words else []
        groups[outer].command(command, help=told["help"], epilog=told["epilog"])(_stub_command(takes, run))
    return groups[""]


def _stub_command(takes: Sequence[Described], run: Callable[[], None]) -> Callable[..., None]:
    def command(**given: Any) -> None:
        run()

    command.__signature__ = Signature(  # type: ignore[attr-defined]
        [_taken(f"taken_{place}", told) for place, told in enumerate(takes)]
    )
    return command


def _taken(name: str, told: Described) -> Parameter:
    is_flag = not told.get("argument") and "value" not in told
    kind: Any = bool if is_flag else list[str] if told.get("many") else str
    settings = {
        "help": told.get("help"),
        "metavar": told.get("value"),
        "envvar": told.get("variable"),
        "show_default": told.get("default", False),
        "autocompletion": _completing(told),
    }
    if told.get("argument"):
        mark: Any = typer.Argument(**settings)
    else:
        names = told["names"]
        mark = typer.Option(
            "/".join([*names, *told["not"]]) if "not" in told else names[0], *names[1:], **settings
        )
    default = Parameter.empty if told.get("needed") else False if is_flag else None
    return Parameter(name, Parameter.KEYWORD_ONLY, default=default, annotation=Annotated[kind, mark])


def _completing(told: Described) -> Callable[[str], list[str]] | None:
    if "completion" in told:
        module, _, function = told["completion"].partition(":")

        def complete(typed: str) -> list[str]:
            found: list[str] = getattr(import_module(module), function)(typed)
            return found

        return complete
    if "words" in told:

        def choose(typed: str) -> list[str]:
            return [word for word in told["words"] if word.startswith(typed)]

        return choose
    return None
