"""All commands take a node and a duration in the same way, and explain a wrong path."""

import json
import re
from typing import Annotated

import pytest
import typer
from typer.testing import CliRunner

from consilium.appkit.cli.commands import group, takes_node_as_argument
from consilium.appkit.cli.naming import NameResolver
from consilium.appkit.cli.output import Answer
from consilium.appkit.cli.parameters import duration_option
from consilium.appkit.cli.runner import reported
from consilium.cli.main import app
from consilium.runtime.display_names import KnownName

example_app = group()


@example_app.command("refill")
@reported
def refill(every: Annotated[int, duration_option("--every", "The interval.", "days", max=366)] = 3) -> Answer:
    return Answer(every, "")


@example_app.command("open")
@reported
def open_file(path: str) -> None:
    open(path).close()


def run(*arguments, program=app):
    result = CliRunner().invoke(program, [*map(str, arguments), "--json"])
    return result.exit_code, json.loads(result.stdout)


def commands(command, path=()):
    if not hasattr(command, "list_commands"):
        yield " ".join(path), command
        return
    context = typer.Context(command)
    for name in command.list_commands(context):
        yield from commands(command.get_command(context, name), (*path, name))


@pytest.mark.parametrize(("text", "days"), [("7", 7), ("7d", 7), ("2w", 14), ("48h", 2), ("0", 0)])
def test_a_duration_option_takes_a_duration_or_its_old_plain_number(text, days):
    assert run("refill", "--every", text, program=example_app) == (0, days)


@pytest.mark.parametrize("text", ["36h", "1.5", "2y", "-1", "nan", "soon"])
def test_a_duration_is_never_rounded_or_clipped(text):
    exit_code, output = run("refill", f"--every={text}", program=example_app)
    assert (exit_code, output["error"]["code"]) == (2, "cli.bad_value")


@pytest.mark.integration
def test_no_command_has_its_own_way_to_take_a_node_or_a_length_of_time():
    for name, command in commands(typer.main.get_command(app)):
        for parameter in command.params:
            is_length_of_time = re.fullmatch(r"--(timeout|days|minutes|every)", parameter.opts[0])
            if is_length_of_time or parameter.metavar in ("SECONDS", "DAYS"):
                assert parameter.metavar == "DURATION", (name, parameter.opts)
        if re.match(r"(node|backup|database) ", name):
            assert takes_node_as_argument(command.params) or "--node" in command.epilog, name


@pytest.mark.parametrize(
    "command", [("node", "status"), ("node", "set", "rpc.port=1"), ("node", "set", "p2p.port=1")]
)
@pytest.mark.integration
def test_both_spellings_of_a_missing_node_get_the_same_explanation(command, tmp_path):
    folder = tmp_path / "missing"
    exit_code, output = run(*command[:2], folder, *command[2:])
    assert (exit_code, output["error"]["code"]) == (2, "config.missing")
    assert run(*command, "--node", folder) == run(*command, f"--node={folder}") == (exit_code, output)
    assert not folder.exists()


@pytest.mark.integration
def test_a_folder_in_place_of_a_file_is_named_as_such(tmp_path):
    assert run("plan", tmp_path)[1]["error"]["detail"] == f"{tmp_path} is a folder, but a file is needed"


@pytest.mark.parametrize("name", ["missing", "."])
def test_a_wrong_path_that_no_code_expects_is_not_reported_as_a_bug(name, tmp_path):
    exit_code, output = run("open", tmp_path / name, program=example_app)
    assert (exit_code, output["error"]["code"]) == (2, "cli.unreadable")


def test_a_saved_access_list_names_the_reader():
    clinic, stranger, resolver = b"c" * 16, b"s" * 16, NameResolver()
    resolver.know([KnownName(clinic, "St. Anna", "its own node")])
    assert resolver.name_and_id(clinic) == f"St. Anna, {clinic.hex()}"
    assert resolver.name_and_id(stranger) == stranger.hex()


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["peers"], "`consilium chain peers`"),
        (["block", "5"], "`consilium chain block`"),
        (["validators"], "`consilium chain validators`"),
        (["inspect", "ab" * 32], "`consilium chain transaction abab"),
        (["network", "show", "."], "`consilium chain validators`"),
        (["chain", "transaction", "abcdef12", "--node", "."], "only if a table in a terminal has shown"),
    ],
)
def test_a_guess_at_a_chain_command_gets_advice(arguments, expected):
    exit_code, result = run(*arguments)
    assert (exit_code, expected in json.dumps(result)) == (2, True)
