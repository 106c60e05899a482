"""The `consilium` entry point. Commands parse input and print results; `client` and `node` do the work.

A command group is imported only when one of its commands runs. An installed package serves help and completion
without importing any (`help_index`).
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from functools import partial
from importlib import import_module
from io import TextIOWrapper
from typing import TYPE_CHECKING, Annotated, Any, cast

import typer

import consilium
from consilium.appkit import plugins
from consilium.appkit.cli.commands import PLAIN, Commands, LazyCommands, deferred_group
from consilium.appkit.cli.help_pages import example
from consilium.cli import help_index
from consilium.cli.groups import ABOUT, APPLICATIONS, MODULES, SECTIONS, SINGLE, is_built_in
from consilium.ledger.errors import Refused
from consilium.runtime.hardening import keep_secrets_in, occupy_standard_streams

if TYPE_CHECKING:
    from consilium.appkit.cli.nodes import Node


class Consilium(Commands):
    """The root group, with the top-level commands, the built-in groups and the installed applications."""

    def __init__(self, *, commands: Mapping[str, Any], **settings: Any) -> None:
        applications = {name: plugins.summary(name) for name in plugins.names()}
        for name in filter(is_built_in, applications):
            folder = plugins.installed()[name].folder
            raise Refused("application.broken", f"{folder}: `consilium {name}` is a built-in command")
        self.sections = {**SECTIONS, APPLICATIONS: applications}
        known = {name: line for lines in self.sections.values() for name, line in lines.items()}

        def load(name: str) -> Any:
            if name in commands:
                return commands[name]
            if name in SINGLE:
                return typer.main.get_group(_subject(ABOUT)).commands[name]
            return deferred_group(name, known[name], partial(_subject, name))

        every: Any = LazyCommands({**commands, **known}, load)  # typer only reads it
        super().__init__(commands=every, **settings)


def _subject(name: str) -> typer.Typer:
    """Load a group's commands, from the help index if only help or completion is requested."""
    if _only_told is not None:
        app = help_index.subject("" if name == ABOUT else name, _only_told, _run_imported)
        if app is not None:
            return app
    from consilium.appkit.cli import lazy_imports

    with lazy_imports.fast_imports():
        if plugin := plugins.installed().get(name):
            return cast(typer.Typer, plugin.attribute(plugin.manifest.commands, "app"))
        return cast(typer.Typer, import_module(f"consilium.cli.{MODULES[name]}").app)


_only_told: list[str] | None = None
"""The words of the command line if it only asks for help or completion, and otherwise None."""


def _run_imported() -> None:
    global _only_told
    _only_told = None
    Commands.only_tells = False
    app()


def _node(text: str) -> Node:
    """Resolve `--node` for any command. The import is deferred so that help pages load quickly."""
    from consilium.appkit.cli import lazy_imports

    with lazy_imports.fast_imports():
        from consilium.cli.context.nodes import target

    return target(text)


app = typer.Typer(
    name="consilium",
    cls=Consilium,
    **PLAIN,
    context_settings={"help_option_names": ["-h", "--help"], "obj": _node},
    help="Share patient records between hospitals, with the patient in control of who reads them.",
    epilog=example("consilium demo", "consilium cluster create demo && consilium cluster start demo"),
)


def _say_version(is_asked: bool) -> None:
    if is_asked:
        typer.echo(f"consilium {consilium.__version__}")
        raise typer.Exit


@app.callback()
def _root(
    version: Annotated[
        bool,
        typer.Option("--version", is_eager=True, callback=_say_version, help="Show the version."),
    ] = False,
) -> None:
    pass


def run() -> None:
    """Run the console script. The process is hardened first, because any command may hold wallet secrets."""
    global _only_told
    occupy_standard_streams()
    try:
        keep_secrets_in()
        for stream in (sys.stdout, sys.stderr):  # do not fail on characters that the terminal cannot encode
            if isinstance(stream, TextIOWrapper):
                stream.reconfigure(errors="replace")
        if help_index.is_installed():
            _only_told = help_index.typed(sys.argv[1:], os.environ)
            Commands.only_tells = _only_told is not None
        app()
    except Refused as refusal:  # a start-up error; commands report their own errors
        sys.exit(f"error: {refusal}\nwhat to do: {refusal.entry.remedy}")


if __name__ == "__main__":
    run()
