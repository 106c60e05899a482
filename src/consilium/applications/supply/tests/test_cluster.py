"""The walk of the README, which is a recall from lot to patient, and the demonstration, on a new cluster."""

from __future__ import annotations

import re
import shlex
from io import StringIO
from pathlib import Path

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.supply.demo import story as demo
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = Path(__file__).parents[1] / "README.md"


def commands() -> list[str]:
    """Those of the section, but for the ones that make the cluster."""
    walk = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0]
    blocks = re.findall(r"^```\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    typed = "".join(blocks).splitlines()
    return [line for line in typed if line and not line.startswith("consilium cluster ")]


async def test_the_walkthrough_commands_run_on_a_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    said = []
    async with LocalCluster(4, tmp_path / "trade") as cluster:
        desk = Desk(cluster, tmp_path)
        for line in commands():
            program, *typed = shlex.split(line)
            assert program == "consilium"
            said.append((typed[1], await desk.run(*typed)))
        maker, linden = (cluster.institution(place).identity.hex() for place in (0, 1))
        shown = Console(file=StringIO(), width=80)
        await demo.tell(Stage([cluster.session(place) for place in range(4)], Teller(shown)))
    told = dict(said)  # of `recalls` the second: how far it has come
    assert (told["verify"]["may_be_handed_out"], told["verify"]["from"]) == (True, maker)
    (standing,) = told["recalls"]
    assert standing["silent"] == 0
    assert {one["who"]: (one["here"], one["sold"], one["aside"]) for one in standing["holders"]}[linden] == (
        1,
        1,
        1,
    )
    assert [one["reach"] for one in told["mine"]["recalled"]] == ["patients"]
    story = shown.file.getvalue()  # type: ignore[attr-defined]
    assert (story.count("Yes:"), story.count("No.")) == (1, 2)
