"""The walk of the README, and the demonstration, on a new cluster."""

from __future__ import annotations

import csv
import re
import shlex
from io import StringIO
from pathlib import Path

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.accounts import demo
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = Path(__file__).parents[1] / "README.md"


def commands(heading: str) -> list[str]:
    """Those of a section, but for the ones that make the cluster."""
    walk = README.read_text().partition(f"\n### {heading}\n")[2].partition("\n##")[0]
    blocks = re.findall(r"^```\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    typed = "".join(blocks).splitlines()
    return [line for line in typed if line and not line.startswith("consilium cluster ")]


async def test_the_documented_walkthrough_runs_on_a_real_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    said = []
    async with LocalCluster(4, tmp_path / "town") as cluster:
        desk = Desk(cluster, tmp_path)
        headings = ("Walkthrough", "Pledges", "Programmes", "Exchanging a voucher")
        for line in (one for heading in headings for one in commands(heading)):
            program, *typed = shlex.split(line)
            assert program == "consilium"
            yes = [] if "--yes" in typed or not {"--to", "--at"} & {*typed} else ["--yes"]
            said.append((typed[1], await desk.run(*typed, *yes)))
        shown = Console(file=StringIO(), width=80)
        await demo.tell(Stage([cluster.session(place) for place in range(4)], Teller(shown)))
    told = dict(said)
    assert told["take"]["amount"] == "40.00"
    assert [one["amount"] for one in told["holds"]] == ["1000.00"]
    assert (told["statement"]["closing"], told["statement"]["faults"]) == ("17725.50", [])
    assert [one["note"] for one in told["statement"]["entries"]][1] == "Invoice 4711"
    with (tmp_path / "december.csv").open(newline="") as file:
        assert [row["balance"] for row in csv.DictReader(file)][-1] == "17725.50"
    assert told["transfer"]["amount"] == "500.00"
    assert (told["show"]["amount"], told["show"]["waits"][0]["amount"]) == ("15.00", "25.00")
    assert len(told["bind"]["places"]) == 2
    assert [one["amount"] for one in told["exchange"]["vouchers"]] == ["5.00", "5.00"]
    assert told["exchange"]["remainder"]["amount"] == "2.00"
    story = shown.file.getvalue()  # type: ignore[attr-defined]
    assert (story.count("No."), story.count("redeems it")) == (2, 1)
