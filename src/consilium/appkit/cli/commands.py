"""Command and group classes with lazy loading, plain-text help, and JSON output for usage errors."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cache, cached_property
from importlib import import_module
from itertools import takewhile
from types import MappingProxyType
from typing import Any, ClassVar, Final

import typer
from typer.core import TyperCommand, TyperGroup

from consilium.appkit.cli import help_pages
from consilium.appkit.cli.values import use_fast_conversion
from consilium.ledger.errors import Refused

_NODE_HELP: Final = re.compile(r"\bnode's folder|\bfolder of .*\b(node|validator)\b")


def takes_node_as_argument(parameters: Sequence[Any]) -> bool:
    """Return whether a command has no option `--node`, and the help of its first argument describes a node."""
    arguments = [parameter for parameter in parameters if parameter.param_type_name == "argument"]
    has_option = any("--node" in parameter.opts for parameter in parameters)
    return bool(arguments and not has_option and _NODE_HELP.search(arguments[0].help or ""))


class Command(TyperCommand):
    """A command that has plain-text help and reports all missing parameters in one error."""

    def format_help(self, ctx: Any, formatter: Any) -> None:
        """Write the help page."""
        formatter.write(help_pages.page(self, ctx))

    def format_usage(self, ctx: Any, formatter: Any) -> None:
        """Write the usage line."""
        formatter.write(f"{help_pages.usage(self, ctx)}\n")

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments. If several required parameters are missing, name all of them in the error."""
        args = self._with_node_first(ctx, args)
        original_args = list(args)
        for parameter in self.get_params(ctx):
            use_fast_conversion(parameter)
        try:
            return super().parse_args(ctx, args)
        except typer.BadParameter as usage_error:
            error: Any = usage_error
            missing_names = (
                self._missing_parameters(ctx, original_args) if hasattr(error, "param_type") else []
            )
            if len(missing_names) > 1:
                error.param, error.param_type = None, "options" if missing_names[0][0] == "-" else "arguments"
                error.param_hint = f"{', '.join(missing_names[:-1])} and {missing_names[-1]}"
            raise

    def _with_node_first(self, ctx: Any, args: list[str]) -> list[str]:
        """Turn `--node NODE` into the first argument, if this command takes its node there."""
        if takes_node_as_argument(self.get_params(ctx)):
            for index, word in enumerate(takewhile("--".__ne__, args)):
                if word.startswith("--node="):
                    return [word.partition("=")[2], *args[:index], *args[index + 1 :]]
                if word == "--node" and index + 1 < len(args):
                    return [args[index + 1], *args[:index], *args[index + 2 :]]
        return args

    def _missing_parameters(self, ctx: Any, args: list[str]) -> list[str]:
        parsed_values, _, _ = self.make_parser(ctx).parse_args(args=args)
        required_parameters = (parameter for parameter in self.get_params(ctx) if parameter.required)
        missing_parameters = [
            parameter
            for parameter in required_parameters
            if parameter.consume_value(ctx, parsed_values)[0] in (None, (), [])
        ]
        return [
            max(parameter.opts, key=len)
            if parameter.param_type_name == "option"
            else help_pages.value_name(parameter)
            for parameter in sorted(
                missing_parameters, key=lambda parameter: parameter.param_type_name != "option"
            )
        ]


class Group(TyperGroup):
    """A command group that has plain-text help."""

    sections: help_pages.Sections | None = None
    """The commands to list under each heading. If set, the help page does not need to load the commands."""

    def format_help(self, ctx: Any, formatter: Any) -> None:
        """Write the help page."""
        formatter.write(help_pages.page(self, ctx, self.sections))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the group's own options."""
        for parameter in self.get_params(ctx):
            use_fast_conversion(parameter)
        return super().parse_args(ctx, args)

    def format_usage(self, ctx: Any, formatter: Any) -> None:
        """Write the usage line."""
        formatter.write(f"{help_pages.usage(self, ctx)}\n")


class Commands(Group):
    """The root command group.

    With `--json`, a usage error also prints `{"error": {…}}` with the code `cli.bad_value` on standard output. The
    parser's message goes to standard error, and the exit status is 2.
    """

    only_tells: ClassVar[bool] = False
    """True if this run only prints help or completions, and so does not need to resolve names."""
    _arguments: tuple[str, ...] = ()

    def make_context(self, info_name: str | None, args: list[str], parent: Any = None, **extra: Any) -> Any:
        """Parse the root's own options."""
        self._arguments = tuple(args)
        with _reporting_usage_errors(self._arguments):
            return super().make_context(info_name, args, parent, **extra)

    def invoke(self, ctx: Any) -> Any:
        """Parse and run a command."""
        with _reporting_usage_errors(self._arguments), self._naming(ctx):
            return super().invoke(ctx)

    def _naming(self, ctx: Any) -> AbstractContextManager[object]:
        if self.only_tells:
            return nullcontext()
        from consilium.appkit.cli import lazy_imports

        with lazy_imports.fast_imports():
            from consilium.appkit.cli.naming import naming
        return naming(self._arguments, ctx.obj)


PLAIN: Final[Mapping[str, Any]] = {
    "no_args_is_help": True,
    "pretty_exceptions_enable": False,
    "rich_markup_mode": None,
}
"""The Typer settings for a group whose help and errors are plain text."""


@contextmanager
def _reporting_usage_errors(arguments: Sequence[str]) -> Iterator[None]:
    as_json = "--json" in arguments
    try:
        yield
    except Refused as refusal:  # raised by an option's `parser`
        from consilium.appkit.cli.output import Report, exit_status

        Report(as_json).error(refusal.code, refusal.detail)
        raise typer.Exit(exit_status(refusal.code)) from None
    except Exception as error:
        if as_json and hasattr(error, "format_message"):  # a usage error from the argument parser
            from consilium.appkit.cli.output import error_value, write_value

            detail = str(error.format_message())
            error_document = {"error": error_value("cli.bad_value", detail)}
            write_value(error_document)
        raise


class CommandGroup(typer.Typer):
    """A Typer application that collects the commands of one module."""

    lazy_modules: Mapping[str, str] = MappingProxyType({})
    """The module that defines each further command of the group, by the command's name."""

    def command[F: Callable[..., Any]](
        self, name: str | None = None, *, cls: Any = Command, **settings: Any
    ) -> Callable[[F], F]:
        """Add a command, as `typer.Typer.command` does."""
        return super().command(name, cls=cls, **settings)


def group() -> CommandGroup:
    """Create a command group that handles errors as `consilium` does, even if a test invokes it directly."""
    app = CommandGroup(cls=Commands, **PLAIN)
    app.callback()(_nothing)  # without a callback, Typer treats a single command as the whole program
    return app


def lazy_group(package: str, modules: Mapping[str, Iterable[str]]) -> CommandGroup:
    """Create a command group that imports a module of `package` only when one of its commands is needed.

    `modules` lists the commands of each module's `app`.
    """
    app = group()
    app.lazy_modules = {name: f"{package}.{module}" for module, names in modules.items() for name in names}
    return app


def _nothing() -> None:
    pass


def deferred_group(name: str, help: str, load: Callable[[], typer.Typer]) -> TyperGroup:
    """Create a group whose module is imported on first use, so that other commands start quickly."""
    commands: Any = _DeferredCommands(load)  # typer only reads it
    return Group(name=name, help=help, commands=commands, no_args_is_help=True, rich_markup_mode=None)


class LazyCommands(Mapping[str, Any]):
    """A mapping from names to commands that loads each command on first access."""

    def __init__(self, names: Iterable[str], load: Callable[[str], Any]) -> None:
        self._names, self._load = tuple(names), cache(load)

    def __getitem__(self, name: str) -> Any:
        if name not in self._names:
            raise KeyError(name)
        return self._load(name)

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)


class _DeferredCommands(Mapping[str, Any]):
    def __init__(self, load: Callable[[], typer.Typer]) -> None:
        self._load = load

    @cached_property
    def _commands(self) -> Mapping[str, Any]:
        app = self._load()
        own_commands = typer.main.get_group(app).commands
        modules: Mapping[str, str] = getattr(app, "lazy_modules", {})

        def load(name: str) -> Any:
            if name in modules:
                from consilium.appkit.cli.lazy_imports import fast_imports

                with fast_imports():
                    module = import_module(modules[name])
                return typer.main.get_group(module.app).commands[name]
            return own_commands[name]

        return LazyCommands((*modules, *own_commands), load) if modules else own_commands

    def __getitem__(self, name: str) -> Any:
        return self._commands[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._commands)

    def __len__(self) -> int:
        return len(self._commands)
