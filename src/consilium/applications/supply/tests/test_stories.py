"""Each kind of event, with packs in each state, is answered as the standards and laws say."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.supply.tests.market import document
from consilium.applications.supply.tests.stories import PARTIES, Event, stories
from consilium.testkit.memory.cluster import MemoryCluster
from scripts.tooling.cases import command as cases_command, report
from scripts.tooling.cases.replaying import replay

pytestmark = [pytest.mark.integration, pytest.mark.extended]


def step(number: int, told: Event) -> dict[str, Any]:
    event = told.get("event", told)
    place = event["readPoint"]["id"]
    by = told.get("by") or next(name for name, prefix in PARTIES.items() if prefix in place)
    answer = {"expect": "refuse", "why": told["refused"]} if "refused" in told else {"expect": "accept"}
    return {"event": number, "by": by, **answer}


def write(folder: Path) -> None:
    cases = []
    for number, (name, told) in enumerate(stories().items()):
        file = f"{number}.json"
        (folder / file).write_bytes(document(*(one.get("event", one) for one in told)))
        steps = [step(place, one) for place, one in enumerate(told)]
        cases.append({"id": name, "files": [file], "steps": steps, "final": {}})
    parties = {name: {"pgln": f"urn:epc:id:pgln:{prefix}.00000"} for name, prefix in PARTIES.items()}
    (folder / "cases.json").write_text(
        json.dumps({"application": "supply", "parties": parties, "cases": cases})
    )


@pytest.mark.timeout(600)
async def test_the_story_cases_replay_with_their_expected_results(tmp_path: Path) -> None:
    write(tmp_path)
    cases, adapter = cases_command.read(cases_command.parse([str(tmp_path)]), cases_command.adapters())
    done = await replay(cases, adapter, lambda text: None, open_network=MemoryCluster)
    found = report.as_json(done.outcomes)
    assert (found["differ"], found["not_replayable"]) == ([], [])
