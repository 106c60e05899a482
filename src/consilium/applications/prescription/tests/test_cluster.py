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
from consilium.applications.prescription.demo import story as demo
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = Path(__file__).parents[1] / "README.md"


def commands() -> list[str]:
    """Those of the section, but for the ones that make the cluster."""
    walk = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0]
    blocks = re.findall(r"^```\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    typed = "".join(blocks).replace("\\\n", "").splitlines()
    return [line for line in typed if line and not line.startswith("consilium cluster ")]


async def test_the_walkthrough_commands_run_on_a_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    told: dict[str, str] = {}
    says = []
    async with LocalCluster(4, tmp_path / "town") as cluster:
        desk = Desk(cluster, tmp_path)
        for line in commands():
            program, *typed = shlex.split(Template(line).substitute(told))
            assert program == "consilium"
            done = await desk.run(*typed)
            if typed[:2] == ["keys", "enrol"]:
                told["LEE"] = done["identity"]
            if typed[:2] == ["prescription", "issue"]:
                told["SLIP"] = done["slips"][0]["code"]
                told["SHORT"] = told["SLIP"][:4]
            says.append(done.get("says"))
        linden = cluster.institution(1).identity.hex()
        shown = Console(file=StringIO(), width=80)
        await demo.tell(Stage([cluster.session(place) for place in range(4)], Teller(shown)))
    whole = "60 capsules dispensed"
    parts = [f"at {linden}; 20 of {whole}", f"20 of {whole}"]
    assert [one for one in says if one] == [*parts, whole, whole]
    story = shown.file.getvalue()
    assert [
        story.count(text)
        for text in ("Pharmacy: 20 capsules dispensed", "Pharmacy: No. The prescription has been")
    ] == [
        1,
        1,
    ]
    assert "Amoxicillin" in (tmp_path / "slip.html").read_text()
