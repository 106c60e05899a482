"""Every command can be learnt from its own help, and can be used by programs. `scripts/docs` writes
docs/reference/commands.md."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

import pytest
import typer
from typer.testing import CliRunner

import consilium
from consilium.appkit import plugins
from consilium.cli.main import app
from tests.support.tables import for_each

ROOT = typer.main.get_command(app)


def _commands(command: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    inner = getattr(command, "commands", None)
    if inner is None:
        yield path, command
        return
    for name, one in inner.items():
        yield from _commands(one, (*path, name))


COMMANDS = dict(_commands(ROOT))
NAMES = sorted(" ".join(path) for path in COMMANDS)


def _examples(command: Any) -> list[str]:
    return (command.epilog or "").split("\n\n")[1:]


def test_all_required_commands_exist() -> None:
    promised = {
        *("node init", "node start", "node status"),
        *("cluster create", "cluster start", "cluster status", "cluster stop"),
        *("keys create", "keys show", "records import", "records list", "records read"),
        *("consent grant", "consent revoke", "consent list", "access log", "receipt get", "receipt verify"),
    }
    assert promised <= set(NAMES)


@for_each("name", NAMES)
def test_every_command_has_help_an_example_and_json(name: str) -> None:
    command = COMMANDS[tuple(name.split())]
    assert (command.help or "").strip()
    assert any("--json" in parameter.opts for parameter in command.params)
    examples = _examples(command)
    assert examples
    assert all(one.startswith(f"consilium {name}") for one in examples)
    for parameter in command.params:
        if any(opt.startswith("-") for opt in parameter.opts):
            assert parameter.help, f"{name} {parameter.opts}"


@for_each("name", NAMES)
def test_no_command_takes_a_passphrase_as_an_argument(name: str) -> None:
    options = {opt for parameter in COMMANDS[tuple(name.split())].params for opt in parameter.opts}
    assert not options & {"--passphrase", "--password"}


@for_each("name", NAMES)
def test_help_is_printed(name: str) -> None:
    shown = CliRunner().invoke(app, [*name.split(), "--help"])
    assert shown.exit_code == 0
    assert "Example" in shown.stdout


def test_node_and_chain_are_among_the_first_commands() -> None:
    help_text = CliRunner().invoke(app, ["--help"]).stdout
    first_section = help_text.partition("Getting started")[2].partition("Patients and records")[0]
    assert re.findall(r"^\W+(node|chain) ", first_section, re.MULTILINE) == ["node", "chain"]


@for_each("name", NAMES)
def test_help_examples_use_only_known_options_and_all_required_ones(name: str) -> None:
    parameters = COMMANDS[tuple(name.split())].params
    known = {opt for one in parameters for opt in (*one.opts, *one.secondary_opts)}
    needed = [
        {*one.opts, *one.secondary_opts}
        for one in parameters
        if one.required and one.param_type_name == "option"
    ]
    for example in _examples(COMMANDS[tuple(name.split())]):
        words = shlex.split(example.partition(" -- ")[0])  # `--` ends the options.
        given = {word for word in words if word.startswith("-") and word != "-"}
        assert given <= known
        assert all(opts & given for opts in needed)


@pytest.mark.parametrize("arguments", [[], ["node"], ["records"]])
def test_a_bare_group_shows_its_help(arguments: list[str]) -> None:
    shown = CliRunner().invoke(app, arguments)
    assert shown.exit_code == 2
    assert "Usage" in shown.output


def test_a_usage_error_exits_with_status_2() -> None:
    assert CliRunner().invoke(app, ["node", "status"]).exit_code == 2
    assert CliRunner().invoke(app, ["nonsense"]).exit_code == 2
    assert CliRunner().invoke(app, ["cluster", "create", "x", "--nodes", "0"]).exit_code == 2


def test_all_missing_options_are_reported_together() -> None:
    said = CliRunner().invoke(app, ["consent", "grant", "--until", "30d"]).stderr
    assert "Missing options --node, --wallet and --grantee." in said
    assert "Missing option '--out'." in CliRunner().invoke(app, ["keys", "create"]).stderr


@for_each("name", ["", *NAMES])
def test_help_fits_80_columns_and_is_wrapped_once(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    lines = CliRunner().invoke(app, [*name.split(), "--help"]).stdout.splitlines()
    assert [line for line in lines if len(line) > 80 and " " in line.strip()] == []
    for line, following in pairwise(lines):  # a line ends where the next word has no room
        if line and following and line[0] != " " != following[0] and line not in ("Required", "Options"):
            assert len(line) + 1 + len(following.split()[0]) > 80, line


@pytest.mark.integration
def test_the_version_needs_no_command() -> None:
    assert CliRunner().invoke(app, ["--version"]).stdout == f"consilium {consilium.__version__}\n"
    module = subprocess.run([sys.executable, "-m", "consilium", "--version"], capture_output=True, check=True)
    assert module.stdout.decode() == f"consilium {consilium.__version__}\n"


def test_the_applications_are_listed_under_their_own_heading() -> None:
    shown = CliRunner().invoke(app, ["--help"])
    listed = {
        heading: re.findall(r"^  (\S+)", rows, re.MULTILINE)
        for heading, _, rows in (part.partition("\n") for part in shown.stdout.split("\n\n"))
    }
    assert plugins.names()
    assert listed.pop("Applications") == list(plugins.names())
    assert not set(plugins.names()) & {name for names in listed.values() for name in names}
