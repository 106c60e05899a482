"""Paths that a command is given."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
import typer
from typer.testing import CliRunner

from consilium.appkit.cli.commands import group

NOBODY = 65_534


@pytest.fixture
def closed(tmp_path: Path) -> Iterator[Path]:
    """A folder that this user may not enter, as a node's often is to whoever looks after its machine."""
    folder = tmp_path / "closed"
    (folder / "node").mkdir(parents=True)
    folder.chmod(0)
    user = os.geteuid()
    if user == 0:
        os.seteuid(NOBODY)
    yield folder
    os.seteuid(user)
    folder.chmod(0o700)


def test_a_path_in_an_inaccessible_folder_is_passed_to_the_command(closed: Path) -> None:
    app = group()

    @app.command("look")
    def look(folder: Path) -> None:
        typer.echo(folder.name)

    done = CliRunner().invoke(app, ["look", str(closed / "node")])
    assert (done.exit_code, done.stdout) == (0, "node\n"), done.exception
