"""Data on terms answer cases with known answers, on one node in memory (`scripts/cases` has real networks)."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from consilium.testkit.memory.cluster import MemoryCluster
from scripts.tooling.cases import command as cases_command, comparing, report
from scripts.tooling.cases.reading import read_folder
from scripts.tooling.cases.replaying import replay
from tests.conftest import test_data as test_data


async def replayed(folder: Path, *options: str) -> dict[str, Any]:
    cases, adapter = cases_command.read(
        cases_command.parse([str(folder), *options]), cases_command.adapters()
    )
    return report.as_json(
        (await replay(cases, adapter, lambda text: None, open_network=MemoryCluster)).outcomes
    )


def step(number: int, day: str, who: str, does: str, **more: Any) -> dict[str, Any]:
    """Of one order, in March."""
    said = {"n": number, "at": f"2026-03-{day}T09:00:00Z", "who": who, "does": does}
    return {**said, "dataset": "D", "order": "O", **more}


def sale() -> dict[str, Any]:
    """Ada withdraws and comes back, a buyer says nothing, and who is paid is."""
    people, fields = ["Ada", "Bob", "Eve"], ["age"]
    terms = {"codes": ["GRU", "NCU"], "price": 1_000, "patients_share_percent": 20, "smallest": 2}
    terms["patients"] = "objection"
    wanted = {"purpose": "disease", "disease": "a rare one", "pays": 1_000, "visa_until": "2026-12-31"}
    sent = {"persons": people, "fields": fields, "digest": "d1"}
    steps = [
        step(1, "01", "hospital", "offer", **terms, persons=people, fields=fields, deliver_within_days=20),
        step(2, "02", "company", "order", **wanted, use="commercial"),
        step(3, "02", "company", "order", **wanted, use="not commercial"),
        step(4, "03", "patient Ada", "withdraw"),
        step(5, "04", "hospital", "deliver", **sent),
        step(6, "05", "patient Ada", "consent"),
        step(7, "06", "hospital", "deliver", **sent),
        step(8, "07", "hospital", "collect"),
        step(9, "10", "hospital", "collect"),
        step(10, "11", "patient Eve", "collect_share"),
    ]
    return {"title": "sold in silence", "steps": steps}


async def test_replay_reports_differing_and_unreplayable_cases(tmp_path: Path) -> None:
    after = {"hospital": 800, "patients": 66, "held": 132, "returned": 0, "delivered": 3}
    study = {
        "purpose": "disease",
        "disease": "MONDO:2",
        "studies": [{"study": "a", "codes": ["DS"], "DS": ["MONDO:1"]}],
    }
    cases = [
        {
            "id": "sale",
            "input": "sale.json",
            "expect": {"refused": {"2": "NCU", "5": "Ada", "8": "wait"}, "after": after},
        },
        {"id": "study", "input": "study.json", "expect": {"a": "yes"}},
        {"id": "wrong", "input": "study.json", "expect": {"a": "no"}},
        {"id": "other", "input": "other.csv", "expect": {"k": 5}},
    ]
    (tmp_path / "cases.json").write_text(json.dumps({"application": "datasets", "cases": cases}))
    (tmp_path / "sale.json").write_text(json.dumps(sale()))
    (tmp_path / "study.json").write_text(json.dumps(study))
    (tmp_path / "other.csv").write_text("age,sex\n40,F\n")
    (tmp_path / "diseases.csv").write_text("id,parent\nMONDO:1,\nMONDO:2,MONDO:1\n")
    found = await replayed(tmp_path)
    assert [one["case"] for one in found["differ"]] == ["wrong"]
    assert [one["case"] for one in found["not_replayable"]] == ["other"]


async def test_replay_runs_each_step_as_the_actor_named_in_the_file(tmp_path: Path) -> None:
    people = {"persons": ["Ada", "Bob"], "fields": ["age"]}
    wanted = {"purpose": "health", "pays": 90, "visa_until": "2026-12-31"}
    steps = [
        step(1, "01", "patients' group", "offer", codes=["HMB"], price=90, **people),
        step(2, "02", "company", "order", **wanted),
        step(3, "02", "patient Ada", "withdraw"),
        step(4, "02", "patient Ada", "withdraw"),
        step(5, "03", "patients' group", "deliver", **people, digest="d1"),
        step(6, "03", "patient Ada", "consent"),
        step(7, "03", "hospital", "deliver", **people, digest="d1"),
        step(8, "03", "patients' group", "deliver", **people, digest="d1"),
        step(9, "04", "hospital", "accept", digest="d1"),
        step(10, "04", "hospital", "dispute"),
        step(11, "04", "company", "accept", digest="d1"),
        step(12, "04", "company", "collect"),
        step(13, "04", "patients' group", "collect"),
    ]
    expect = {
        "refused": dict.fromkeys(("5", "7", "9", "10", "12"), "no"),
        "after": {"delivered": 2, "held": 0},
    }
    cases = [{"id": "sale", "input": "sale.json", "expect": expect}]
    (tmp_path / "cases.json").write_text(json.dumps({"application": "datasets", "cases": cases}))
    (tmp_path / "sale.json").write_text(json.dumps({"steps": steps}))
    found = await replayed(tmp_path)
    assert (found["differ"], found["agree"]) == ([], 1)


@pytest.mark.extended
@pytest.mark.timeout(300)
async def test_replay_agrees_with_the_recorded_answers(
    test_data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Word for word: `no: GRU: research only` would pass for a sentence, which is not compared. The other cases of the
    folder are those of `questions`."""
    monkeypatch.setattr(comparing, "CODE_WORDS_MAX", 100)
    _, cases = read_folder(test_data / "research")
    ours = [one["id"] for one in cases if one["id"].startswith(("duo", "visa", "phenopackets", "seq"))]
    found = await replayed(test_data / "research", "--only", *ours)
    assert (found["differ"], found["not_replayable"], found["agree"]) == ([], [], 22)
