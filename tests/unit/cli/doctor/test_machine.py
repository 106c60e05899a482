"""Lines to type, where the program is not where a shell looks."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.cli.doctor.machine import SUDO_FOLDERS, program, shell_command


def test_a_suggested_command_uses_the_full_path_if_the_program_is_not_on_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = tmp_path / "opt" / "consilium"
    own.parent.mkdir()
    own.write_text("#!/bin/sh\n")
    own.chmod(0o755)
    monkeypatch.setattr("sys.argv", [str(own), "doctor"])
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    assert shell_command(["consilium", "node", "start"]) == f"{own} node start"
    monkeypatch.setenv("PATH", f"{own.parent}:/usr/bin:/bin")
    assert shell_command(["consilium", "node", "start"]) == "consilium node start"
    assert program(SUDO_FOLDERS) == str(own)  # sudo does not look where the environment says
