"""The walk of the README, and the demonstration, on a new cluster."""

from __future__ import annotations

import re
import shlex
from datetime import datetime
from io import StringIO
from pathlib import Path

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.vaccination.demo import story as demo
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = Path(__file__).parents[1] / "README.md"


def commands() -> list[str]:
    """Those of the walk, but for the ones that make the cluster."""
    walk = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0]
    blocks = re.findall(r"^```\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    return [
        line for line in "".join(blocks).splitlines() if line and not line.startswith("consilium cluster ")
    ]


async def test_the_readme_walkthrough_and_the_demo_run_on_a_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    said, today = [], datetime.now().astimezone().date()
    async with LocalCluster(4, tmp_path / "town") as cluster:
        desk = Desk(cluster, tmp_path)
        for line in commands():
            program, *typed = shlex.split(line)
            assert program == "consilium"
            said.append((typed[1], await desk.run(*typed)))
        old = await desk.run("vaccination", "refresh", "ada.vaccination", "--node", desk.node(2), status=1)
        assert old["error"]["code"] == "vaccination.corrected"
        later = await desk.run(
            "vaccination", "check", "ada-3.vaccination", "--genesis", "town/node-2/genesis.json"
        )
        shown = Console(file=StringIO(), width=80)
        await demo.tell(Stage([cluster.session(place) for place in range(4)], Teller(shown)))
    told = dict(said)
    assert [name for name, _ in said] == ["permit", "certify", "show", "show", "check", "correct", "refresh"]
    assert told["check"]["fields"] == {"name": "Ada Example", "complete": "COVID-19"}
    assert told["check"]["called"] == "North Hospital"
    assert later["as_of_ms"] >= later["certified_ms"] > told["check"]["certified_ms"]
    assert (later["fields"]["lot"], later["fields"]["day"]) == ("FF8871", today.isoformat())
    assert len(told["show"].get("pictures", [None])) == 1
    story = shown.file.getvalue()  # type: ignore[attr-defined]
    assert (story.count("No."), story.count("The same certificate")) == (3, 1)
