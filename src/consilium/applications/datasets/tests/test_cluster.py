"""The walk of the README, and the demonstration, on a new cluster."""

from __future__ import annotations

import re
import runpy
import shlex
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.datasets.demo import story as demo
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = Path(__file__).parents[1] / "README.md"


def blocks() -> list[tuple[str, str, str]]:
    """Of the walk, in order: the file that the text before a block names last, its language, and what is in it."""
    walk = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0]
    found = re.split(r"^```(\w*)\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    return [
        ((re.findall(r"`(\w+\.\w+)`", text) or [""])[-1], language, content)
        for text, language, content in zip(found[::3], found[1::3], found[2::3], strict=False)
    ]


def filled(line: str, known: dict[str, str]) -> list[str]:
    """A line as a shell reads it."""
    return shlex.split(re.sub(r"\$([A-Z]+)", lambda found: known[found[1]], line))


def echo(text: str, arrow: str, file: str) -> None:
    with Path(file).open("w" if arrow == ">" else "a") as out:
        out.write(f"{text}\n")


def lines_of(file: str) -> int:
    return len(Path(file).read_text().splitlines())


async def test_the_readme_tutorial_runs_on_a_local_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    known: dict[str, str] = {}
    told: dict[str, Any] = {}
    async with LocalCluster(4, tmp_path / "market") as cluster:
        desk = Desk(cluster, tmp_path)
        for file, language, content in blocks():
            if language:
                echo(content, ">", file)
                continue
            for line in content.splitlines():
                match filled(line, known):
                    case [] | ["consilium", "cluster", *_]:
                        pass
                    case ["python", script]:
                        runpy.run_path(script)
                    case ["echo", *typed]:
                        echo(*typed)
                    case ["consilium", *typed]:
                        answer = told[typed[1]] = await desk.run(*typed)
                        if typed[1] == "import":
                            known |= zip(
                                ("ADA", "BEN"),
                                (one["patient"] for one in answer if "patient" in one),
                                strict=True,
                            )
                        elif typed[1] in ("offer", "order"):
                            known[typed[1].upper()] = answer[typed[1]]
        shown = StringIO()
        sessions = [cluster.session(place) for place in range(4)]
        await demo.tell(Stage(sessions, Teller(Console(file=shown, width=80))))
    assert told["ask"]["duties"] == ["PUB"]
    assert (told["check"]["met"], told["deliver"]["people"]) == (["US"], 2)
    assert (told["earn"]["own"], told["pay"]) == ("800.00 USD", [{"vouchers": 2, "each": "100.00 USD"}])
    assert [one["amount"] for one in told["earnings"]["vouchers"]] == ["100.00 USD"]
    assert lines_of("received.csv") == 3
    assert (shown.getvalue().count("No."), shown.getvalue().count("a person decides")) == (1, 1)
