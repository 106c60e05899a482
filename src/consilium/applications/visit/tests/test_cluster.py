"""The walk of the README, as it stands there, and the demonstration, on a new cluster."""

from __future__ import annotations

import re
import shlex
from io import StringIO
from pathlib import Path
from string import Template

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.visit.demo import story as demo
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = Path(__file__).parents[1] / "README.md"


def commands() -> list[str]:
    """Those of the section, but for the ones that make the cluster."""
    walk = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0]
    blocks = re.findall(r"^```\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    return [line for line in "".join(blocks).splitlines() if not line.startswith("consilium cluster ")]


async def test_the_documented_walkthrough_runs_on_a_real_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "form.txt").write_text("I agree to be seen by video.\n")
    told: dict[str, str] = {}
    async with LocalCluster(4, tmp_path / "town") as cluster:
        desk = Desk(cluster, tmp_path)
        for line in commands():
            program, *typed = shlex.split(Template(line).substitute(told))
            assert program == "consilium"
            done = await desk.run(*typed)
            match typed[:2]:
                case ["keys", "enrol"]:
                    told["LEE"] = done["identity"]
                case ["documents", "publish"]:
                    told["FORM"] = done["digest"]
                case ["accounts", "give"]:
                    told["VOUCHER"] = done["vouchers"][0]["code"]
                case ["visit", "book"]:
                    told["SLIP"] = done["slip"]
                case ["visit", "list"]:
                    told["VISIT"] = done[0]["visit"]
                case ["accounts", "balance"]:
                    assert [one["amount"] for one in done] == ["40.00"]
        shown = Console(file=StringIO(), width=80)
        await demo.tell(Stage([cluster.session(place) for place in range(4)], Teller(shown)))
    story = " ".join(shown.file.getvalue().split())  # type: ignore[attr-defined]
    assert story.count("No. ") == 3
    assert story.count("Her voucher has 60.00 EUR") == 2
