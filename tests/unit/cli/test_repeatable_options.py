"""Typer versions differ in what they pass for a repeatable option. `.ci/full` runs this with the newest and lowest."""

import inspect
from typing import Annotated

import pytest
import typer
from typer.testing import CliRunner

from consilium.appkit.cli.commands import group
from consilium.appkit.cli.parameters import option
from consilium.cli.main import app
from tests.support.tables import for_each


def optional_repeatable_parameters(command, path="consilium"):
    """Yield the name and the declaration of each option or argument that takes any number of values."""
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from optional_repeatable_parameters(subcommand, f"{path} {name}")
    for parameter in command.params:
        if (parameter.multiple or parameter.nargs == -1) and not parameter.required:
            declarations = inspect.signature(command.callback, eval_str=True).parameters
            yield f"{path} {parameter.opts[0]}", declarations[parameter.name]


def received_value(declaration, *arguments):
    """Run a command that has only this parameter, and return the value that the command receives."""
    received = []

    def probe(**values):
        received.append(values[declaration.name])

    probe.__signature__ = inspect.Signature([declaration])
    probes = group()
    probes.command("probe")(probe)
    result = CliRunner().invoke(probes, ["probe", *arguments])
    assert result.exit_code == 0, result.output
    return received[0]


PARAMETERS = dict(optional_repeatable_parameters(typer.main.get_command(app)))


@for_each("name", PARAMETERS)
def test_an_omitted_repeatable_option_keeps_its_default(name):
    default = PARAMETERS[name].default
    assert received_value(PARAMETERS[name]) == (None if default is None else list(default))


def test_the_table_has_the_options_whose_omission_means_everything():
    assert {"consilium erasure request --record", "consilium treatment attest --practitioner"} <= {
        *PARAMETERS
    }


@pytest.mark.parametrize(("settings", "expected"), [({}, ["b", "a"]), ({"parser": str.upper}, ["B", "A"])])
def test_a_repeated_option_arrives_as_a_list_in_order(settings, expected):
    annotation = Annotated[list[str] | None, option("--item TEXT", "An item.", **settings)]
    declaration = inspect.Parameter(
        "items", inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation
    )
    assert received_value(declaration, "--item", "b", "--item", "a") == expected
