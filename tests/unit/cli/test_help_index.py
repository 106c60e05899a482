"""Help and completion of an installed package: as the commands themselves say it, without importing them."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from consilium.cli import help_index, main
from consilium.client.address_book import AddressBook
from tests.support.tables import for_each

pytestmark = [pytest.mark.integration, pytest.mark.extended]

DESCRIBED = json.loads(help_index.FILE.read_text("utf-8"))
COMMANDS = [(*filter(None, [group]), *name.split()) for group in DESCRIBED for name in DESCRIBED[group]]
INSTALLED = """
import sys
from consilium.cli import help_index, main
help_index.is_installed = lambda: True
sys.argv[0] = "consilium"
try:
    main.run()
finally:
    heavy = {"aiohttp", "msgspec", "nacl", "pydantic", "rich.console"} & {*sys.modules}
    sys.stderr.write(",".join(sorted(heavy)))
"""
"""Says on standard error what of the heavy modules was imported."""


@for_each("words", COMMANDS, ids=" ".join)
def test_help_from_the_index_equals_the_help_of_the_real_command(
    words: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    real = CliRunner().invoke(main.app, [*words, "--help"]).stdout
    monkeypatch.setattr(main, "_help_words", [*words])
    assert CliRunner().invoke(main.app, [*words, "--help"]).stdout == real


def installed(*arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """What an installed package does."""
    return subprocess.run(
        [sys.executable, "-c", INSTALLED, *arguments],
        capture_output=True,
        text=True,
        env={**os.environ, "COLUMNS": "80", **environment},
        check=False,
    )


@pytest.mark.parametrize(
    "arguments", [["--version"], ["--help"], [], ["records", "--help"], ["records", "read", "-h"]]
)
def test_nothing_heavy_is_imported_for_help(arguments: list[str]) -> None:
    said = installed(*arguments)
    assert "consilium" in said.stdout + said.stderr
    assert said.stderr.rpartition("\n")[2] == ""


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("consilium reco", ["records", "recovery"]),
        ("consilium records rea", ["read"]),
        ("consilium records read --no", ["--node"]),
        ("consilium keys create --role pat", ["patient"]),
        ("consilium error bundle.em", ["bundle.empty"]),
        ("consilium records read --purpose TRE", ["TREAT"]),
        ("consilium consent grant --purpose TRE", ["TREAT"]),
        ("consilium consent grant --class gene", ["general", "genetics"]),
    ],
)
def test_shell_completion_offers_commands(line: str, offered: list[str]) -> None:
    place = str(len(line.split()) - 1)
    said = installed(COMP_WORDS=line, COMP_CWORD=place, _CONSILIUM_COMPLETE="complete_bash")
    assert said.stdout.split() == offered
    assert "aiohttp" not in said.stderr


def test_shell_completion_offers_names_from_the_address_book(tmp_path: Path) -> None:
    book = tmp_path / "names"
    AddressBook(book).set_name(bytes(range(16)), "Ada Byron")
    line = "consilium consent grant --grantee A"
    words = {"COMP_WORDS": line, "COMP_CWORD": "4", "_CONSILIUM_COMPLETE": "complete_bash"}
    said = installed(**words, CONSILIUM_NAMES=str(book))
    assert said.stdout.strip() == r"Ada\ Byron"


def test_the_shell_completes_names_that_the_node_knows(tmp_path: Path) -> None:
    (tmp_path / "consilium.toml").write_text('[node]\nname = "St. Anna"\n')
    (tmp_path / "peers.toml").write_text('[[peers]]\nname = "St. Jude"\n[[peers]]\nname = "St; reboot"\n')
    line = f"consilium consent grant --node {tmp_path} --grantee St"
    words = {"COMP_WORDS": line, "COMP_CWORD": "6", "_CONSILIUM_COMPLETE": "complete_bash"}
    said = installed(**words, CONSILIUM_NAMES=str(tmp_path / "names"))
    assert said.stdout.splitlines() == [r"St.\ Anna", r"St.\ Jude"]


def test_help_used_as_an_option_value_does_not_stop_the_command() -> None:
    said = installed("keys", "create", "--out", "/dev/null", "--label", "--help", "--json")
    assert json.loads(said.stdout)["error"]["code"] == "wallet.exists"
