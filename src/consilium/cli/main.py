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
from typing import TYPE_CHECKING, Annotated, Any, Final, cast

import typer

import consilium
from consilium.appkit import plugins
from consilium.appkit.cli.commands import PLAIN, Commands, LazyCommands, deferred_group
from consilium.appkit.cli.help_pages import example
from consilium.cli import help_index
from consilium.cli.groups import ABOUT, APPLICATIONS, MODULES, SECTIONS, STANDALONE_COMMANDS, is_built_in
from consilium.ledger.errors import Refused
from consilium.runtime.garbage_collection import collect_less_often
from consilium.runtime.hardening import disable_core_dumps, occupy_standard_streams

if TYPE_CHECKING:
    from consilium.appkit.cli.nodes import Node

CHAIN_COMMANDS: Final = ("block", "blocks", "events", "mempool", "peers", "transaction", "validators")


class Consilium(Commands):
    """The root group, with the top-level commands, the built-in groups and the installed applications."""

    def __init__(self, *, commands: Mapping[str, Any], **settings: Any) -> None:
        applications = {name: plugins.summary(name) for name in plugins.names()}
        for name in filter(is_built_in, applications):
            folder = plugins.installed()[name].folder
            raise Refused("application.broken", f"{folder}: `consilium {name}` is a built-in command")
        self.sections = {**SECTIONS, APPLICATIONS: applications}
        summaries_by_name = {
            name: summary for section in self.sections.values() for name, summary in section.items()
        }

        def load(name: str) -> Any:
            if name in commands:
                return commands[name]
            if name in STANDALONE_COMMANDS:
                return typer.main.get_group(_load_group(ABOUT)).commands[name]
            return deferred_group(name, summaries_by_name[name], partial(_load_group, name))

        all_commands: Any = LazyCommands({**commands, **summaries_by_name}, load)  # typer only reads it
        super().__init__(commands=all_commands, **settings)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Find a command, or point to `consilium chain` if that group has it."""
        if args[0] in CHAIN_COMMANDS and args[0] not in self.commands and not ctx.resilient_parsing:
            ctx.fail(f"No such command {args[0]!r}. Did you mean `consilium chain {args[0]}`?")
        return super().resolve_command(ctx, args)


def _load_group(name: str) -> typer.Typer:
    """Load a group's commands, from the help index if only help or completion is requested."""
    if _help_words is not None:
        app = help_index.build_stub_group("" if name == ABOUT else name, _help_words, _run_imported)
        if app is not None:
            return app
    from consilium.appkit.cli import lazy_imports

    with lazy_imports.fast_imports():
        if plugin := plugins.installed().get(name):
            return cast(typer.Typer, plugin.attribute(plugin.manifest.commands, "app"))
        return cast(typer.Typer, import_module(f"consilium.cli.{MODULES[name]}").app)


_help_words: list[str] | None = None
"""The words of the command line if it only asks for help or completion, and otherwise None."""


def _run_imported() -> None:
    global _help_words
    _help_words = None
    Commands.only_tells = False
    app()


def _node(folder_or_address: str) -> Node:
    """Resolve `--node` for any command. The import is deferred so that help pages load quickly."""
    from consilium.appkit.cli import lazy_imports

    with lazy_imports.fast_imports():
        from consilium.cli.context.nodes import target

    return target(folder_or_address)


app = typer.Typer(
    name="consilium",
    cls=Consilium,
    **PLAIN,
    context_settings={"help_option_names": ["-h", "--help"], "obj": _node},
    help="Share patient records between hospitals, with the patient in control of who reads them.",
    epilog=example("consilium demo", "consilium cluster create demo && consilium cluster start demo"),
)


def _print_version(is_requested: bool) -> None:
    if is_requested:
        typer.echo(f"consilium {consilium.__version__}")
        raise typer.Exit


@app.callback()
def _root(
    version: Annotated[
        bool,
        typer.Option("--version", is_eager=True, callback=_print_version, help="Show the version."),
    ] = False,
) -> None:
    pass


def run() -> None:
    """Run the console script. The process is hardened first, because any command may hold wallet secrets."""
    global _help_words
    occupy_standard_streams()
    collect_less_often()
    try:
        disable_core_dumps()
        for stream in (sys.stdout, sys.stderr):  # do not fail on characters that the terminal cannot encode
            if isinstance(stream, TextIOWrapper):
                stream.reconfigure(errors="replace")
        if help_index.is_installed():
            _help_words = help_index.help_request_words(sys.argv[1:], os.environ)
            Commands.only_tells = _help_words is not None
        app()
    except Refused as refusal:  # a start-up error; commands report their own errors
        sys.exit(f"error: {refusal}\nwhat to do: {refusal.entry.remedy}")


if __name__ == "__main__":
    run()
