"""The walk of the README and the demonstration, on real nodes: institutions answer within the stated noise, and who
departs is named."""

from __future__ import annotations

import asyncio
import json
import os
import re
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.questions.demo import story as demo
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

README = Path(__file__).parents[1] / "README.md"
PERSONS = 4 * demo.PATIENTS


def commands(walk: str) -> list[str]:
    """Those about questions. `for` is the shell's, and makes the patients."""
    return [line for line in walk.splitlines() if line.startswith("consilium questions ")]


def lay_out(folder: Path, walk: str, patients: list[list[str]]) -> None:
    """The files of the walk, and a list of patients in the place of each folder of wallets."""
    os.symlink(folder, "study")
    study = re.search(r"^```json\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    assert study is not None
    Path("study.json").write_text(study[1])
    for place, some in enumerate(patients):
        Path(f"patients-{place}").write_text("\n".join(some))


@pytest.mark.usefixtures("counting_subprocess")
async def test_the_readme_walkthrough_runs_on_a_cluster(
    consilium_cluster: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    walk = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0]
    people = await asyncio.gather(*(demo.patients(consilium_cluster.session(place)) for place in range(2)))
    lay_out(consilium_cluster.folder, walk, [[one.patient.hex() for one in some] for some in people])
    desk = Desk(consilium_cluster, tmp_path)
    told: dict[str, str] = {}
    names = {"publish": ["$STUDY"], "open": ["$NORTH", "$SOUTH"], "ask": ["$ASKED"]}
    for line in commands(walk):
        typed = [told.get(word, word) for word in line.split()[1:]]
        answer = await desk.run(*typed)
        if names.get(typed[1]):
            told[names[typed[1]].pop(0)] = next(iter(answer.values()))
    assert [one["standing"] for one in answer["sites"]] == ["answered", "answered"], json.dumps(answer)
    everybody, men, _ = (one["counts"][0] for one in answer["answers"])
    assert (everybody["count"], everybody["of"], men["of"]) == (2 * demo.PATIENTS, 2, 2)


async def test_the_demo_gives_a_noisy_count_and_reports_a_broken_commitment(consilium_cluster: Any) -> None:
    shown = StringIO()
    sessions = [consilium_cluster.session(place) for place in range(4)]
    await demo.tell(Stage(sessions, Teller(Console(file=shown, width=80))))
    told = shown.getvalue()
    answer = re.search(r"(-?\d+), give or take (\d+)", told)
    assert answer is not None
    # The margin holds in nineteen of twenty runs; three of them, in all but one of a hundred million.
    assert abs(int(answer[1]) - PERSONS) <= 3 * int(answer[2]) <= PERSONS
    assert "gives away a small group" in " ".join(told.split())
    assert re.findall(r"(\S+ \S+): departed", told) == ["Harbour Clinic"]
    assert told.count(": answered") == 3
