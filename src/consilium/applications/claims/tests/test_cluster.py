"""The walk of the README, and the demonstration, on a new cluster."""

from __future__ import annotations

import json
import re
import shlex
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.claims.demo import story as demo
from consilium.applications.claims.formats.fhir import read_bills
from consilium.applications.claims.model.totals import require_bill
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

README = (Path(__file__).parents[1] / "README.md").read_text()


def section(heading: str) -> str:
    return README.partition(f"\n### {heading}\n")[2].partition("\n##")[0]


def commands(heading: str) -> list[str]:
    """Those of a section, but for the ones that make the cluster."""
    blocks = re.findall(r"^```\n(.*?)^```$", section(heading), flags=re.DOTALL | re.MULTILINE)
    return [line for line in "".join(blocks).splitlines() if not line.startswith("consilium cluster ")]


def test_the_example_claim_in_the_readme_is_valid() -> None:
    (block,) = re.findall(r"^```json\n(.*?)^```$", README, flags=re.DOTALL | re.MULTILINE)
    (bill,) = read_bills(json.dumps(json.loads(block)).encode())
    require_bill(bill)
    assert (bill.total, bill.insurance[0].coverage) == (150_00, ("Coverage|9",))


@pytest.mark.cluster
@pytest.mark.timeout(300)
async def test_the_readme_walkthrough_runs_on_a_local_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    said: list[tuple[str, Any]] = []
    ada = ""
    async with LocalCluster(4, tmp_path / "town") as cluster:
        desk = Desk(cluster, tmp_path)
        for line in (*commands("Walkthrough"), *commands("Proof of service")):
            program, *typed = shlex.split(line.replace("$ADA", ada))
            assert program == "consilium"
            told = await desk.run(*typed)
            ada = told["identity"] if typed[:2] == ["keys", "create"] else ada
            said.append((typed[1], told))
        shown = Console(file=StringIO(), width=80)
        await demo.tell(Stage([cluster.session(place) for place in range(4)], Teller(shown)))
    answers = [told[0]["granted"] for name, told in said if name == "answer"]
    assert answers == ["100.00", "20.00"]
    last = dict(said)
    assert "You pay 20.00 USD" in " ".join(last["mine"][0]["says"])
    assert last["pay"][0]["payments"][0]["total"] == "100.00"
    assert [(one["number"], one["state"]) for one in last["list"]["claims"]] == [("4711-2", "granted")]
    assert last["submit"][0]["state"] == "open"
    story = shown.file.getvalue()  # type: ignore[attr-defined]
    assert (story.count("It pays"), story.count("No.")) == (2, 1)
