"""Groups of commands: loaded when asked for, and clear about what no command was begun for."""

from __future__ import annotations

import json
from typing import Any

import typer
from typer.testing import CliRunner

from consilium.appkit.cli.commands import Commands, deferred_group, group
from consilium.appkit.cli.inputs import duration, hexadecimal


def _key(text: str) -> bytes:
    return hexadecimal(text, 2, "a key")


def small() -> typer.Typer:
    app = group()

    @app.command("show")
    def show(key: str = typer.Argument(parser=_key), as_json: bool = typer.Option(False, "--json")) -> None:
        typer.echo(f"{key!r}")

    return app


def test_a_group_with_one_command_still_takes_the_command_name() -> None:
    done = CliRunner().invoke(small(), ["show", "abcd"])
    assert (done.exit_code, done.stdout) == (0, f"{bytes.fromhex('abcd')!r}\n")


def test_an_invalid_argument_is_reported_as_text_or_as_one_json_value() -> None:
    people = CliRunner().invoke(small(), ["show", "12"])
    assert (people.exit_code, people.stdout) == (2, "")
    assert people.stderr.startswith("error: cli.bad_value: '12': a key has 4 hexadecimal digits")
    programs = CliRunner().invoke(small(), ["show", "12", "--json"])
    assert (programs.exit_code, json.loads(programs.stdout)["error"]["code"]) == (2, "cli.bad_value")


def test_a_deferred_group_is_loaded_on_first_use() -> None:
    loaded: list[str] = []

    def load() -> typer.Typer:
        loaded.append("small")
        return small()

    class Root(Commands):
        def __init__(self, *, commands: Any, **settings: Any) -> None:
            super().__init__(commands={"small": deferred_group("small", "Of one command.", load)}, **settings)

    root = typer.Typer(cls=Root, callback=lambda: None)
    assert "Of one command." in CliRunner().invoke(root, ["--help"]).stdout
    assert loaded == []
    assert CliRunner().invoke(root, ["small", "show", "abcd"]).exit_code == 0
    assert CliRunner().invoke(root, ["small", "show", "zz"]).exit_code == 2
    assert set(loaded) == {"small"}


def test_an_option_parser_is_not_applied_to_a_non_string_default() -> None:
    app = group()

    @app.command("wait")
    def wait(long: int = typer.Option(0, "--long", parser=duration)) -> None:
        typer.echo(long)

    assert CliRunner().invoke(app, ["wait"]).stdout == "0\n"
    assert CliRunner().invoke(app, ["wait", "--long", "2m"]).stdout == "120000\n"
