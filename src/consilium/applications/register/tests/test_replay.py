"""The register answers cases with known answers, on one node in memory (`scripts/cases` has real networks)."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.register.tests.samples import PAIN, study
from consilium.testkit.memory.cluster import MemoryCluster
from scripts.tooling.cases import command as cases_command, report
from scripts.tooling.cases.replaying import replay
from tests.conftest import test_data as test_data

SOONER = {**PAIN, "timeFrame": "4 weeks"}
HISTORY = [
    study(registered="2024-01-10", updated="2024-01-10", start="2024-03-01"),
    study(
        registered="2024-01-10",
        updated="2024-04-01",
        start="2024-03-01",
        status="RECRUITING",
        primary=[SOONER],
    ),
]


async def replayed(folder: Path, *options: str) -> dict[str, Any]:
    known = {"register": cases_command.adapters()["register"]}
    cases, adapter = cases_command.read(cases_command.parse([str(folder), *options]), known)
    return report.as_json(
        (await replay(cases, adapter, lambda text: None, open_network=MemoryCluster)).outcomes
    )


def write(folder: Path, *cases: dict[str, Any], **files: Any) -> Path:
    (folder / "cases.json").write_text(json.dumps({"application": "register", "cases": cases}))
    for name, content in files.items():
        text = content if isinstance(content, str) else json.dumps(content)
        (folder / f"{name}.json").write_text(text)
    return folder


async def test_replay_compares_a_trials_version_history_with_the_expected_results(tmp_path: Path) -> None:
    expected = {
        "registry_number": "NCT99000001",
        "registered_in_time": ["before", -51],
        "changes": {"2024-04-01": {"status": ["Not yet recruiting", "Recruiting"]}},
        "primary_outcome_text_changed": [{"version": 1, "date": "2024-04-01", "phase": "while recruiting"}],
    }
    cases = [
        {"id": "right", "input": ["history.json"], "expect": expected},
        {"id": "wrong", "input": ["history.json"], "expect": {"registered_in_time": ["after", 3]}},
    ]
    found = await replayed(write(tmp_path, *cases, history={"versions": HISTORY}))
    assert found["agree"] == 1
    assert [one["case"] for one in found["differ"]] == ["wrong"]


async def test_a_research_subject_is_reported_as_not_replayable(tmp_path: Path) -> None:
    subject = {"resourceType": "ResearchSubject", "status": "candidate"}
    bad = study(start="2024-02-30")
    cases = [
        {"id": "person", "input": ["person.json"], "expect": {"answer": "accepted"}},
        {"id": "bad", "input": ["bad.json"], "expect": {"answer": "refused: there is no such day"}},
        {"id": "good", "input": ["good.json"], "expect": {"answer": "accepted"}},
    ]
    found = await replayed(write(tmp_path, *cases, person=subject, bad=bad, good=study()))
    assert (found["agree"], found["differ"]) == (2, [])
    assert "no register has it" in found["not_replayable"][0]["reason"]


@pytest.mark.extended
@pytest.mark.timeout(300)
async def test_replayed_registry_cases_match_their_recorded_answers(test_data: Path) -> None:
    """What was registered, as ClinicalTrials.gov had it on the days that the files name."""
    found = await replayed(test_data / "trials")
    assert found["differ"] == []
    assert found["agree"] >= 35
    assert {one["reason"].partition("belongs to")[2] for one in found["not_replayable"]} == {
        " participants, randomisation or data entry, and no register has it"
    }
