"""The walk of the README, by a sponsor, an ethics committee and a journalist, and the demonstration, on real nodes."""

from __future__ import annotations

import os
import re
import shlex
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.register import demo
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = Path(__file__).parents[1] / "README.md"


def commands() -> list[str]:
    """Those of the section, but for the ones that make the cluster."""
    walk = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0]
    blocks = re.findall(r"^```\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    typed = "".join(blocks).splitlines()
    return [line for line in typed if line and not line.startswith("consilium cluster ")]


def write(path: str, text: str) -> None:
    """As `echo` does."""
    Path(path).write_text(f"{text}\n")


async def test_the_walkthrough_commands_run_on_a_cluster(
    consilium_cluster: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    os.symlink(consilium_cluster.folder, "health")
    desk = Desk(consilium_cluster, tmp_path)
    told: dict[str, Any] = {}
    for line in commands():
        program, *typed = shlex.split(line.replace("CODE", told.get("commit", {}).get("code", "")))
        if program == "echo":
            write(typed[-1], typed[0])
            continue
        assert program == "consilium"
        told[typed[1]] = await desk.run(*typed)
    (shown,) = told["show"]
    assert [one["phase"] for one in shown["facts"]["outcome_changes"]] == ["while recruiting"]
    assert [len(one["approvals"]) for one in shown["versions"]] == [1, 1, 0]
    assert told["open"]["version"] == told["commit"]["version"] == 2


async def test_the_demo_shows_two_rejections_and_the_changed_outcome(consilium_cluster: Any) -> None:
    shown = StringIO()
    sessions = [consilium_cluster.session(place) for place in range(4)]
    await demo.tell(Stage(sessions, Teller(Console(file=shown, width=80))))
    assert (shown.getvalue().count("No."), shown.getvalue().count("changed the primary outcome")) == (2, 1)
