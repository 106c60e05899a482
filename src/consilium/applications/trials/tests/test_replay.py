"""Trials answer cases with known answers, on one node in memory (`scripts/cases` has real networks)."""

from __future__ import annotations

import json
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.trials.contract.trial import Design
from consilium.applications.trials.formats import randomisation_file
from consilium.applications.trials.model import allocation_list
from consilium.testkit.memory.cluster import MemoryCluster
from scripts.tooling.cases import command as cases_command, report
from scripts.tooling.cases.replaying import replay
from tests.conftest import test_data as test_data

PAIRS = "same-person"
"""Tags of official numbers take several institutions with a node each."""


async def replayed(folder: Path, *options: str) -> dict[str, Any]:
    known = {"trials": cases_command.adapters()["trials"]}
    cases, adapter = cases_command.read(cases_command.parse([str(folder), *options]), known)
    asked = [one for one in cases if one.id != PAIRS]
    return report.as_json(
        (await replay(asked, adapter, lambda text: None, open_network=MemoryCluster)).outcomes
    )


@pytest.mark.extended
@pytest.mark.timeout(300)
async def test_replaying_the_recorded_cases_gives_the_expected_results(test_data: Path) -> None:
    """Courses of trials, published randomisations, and what another system tells of participants."""
    found = await replayed(test_data / "trials")
    assert found["differ"] == []
    assert found["agree"] == 27
    assert all("register's" in one["reason"] for one in found["not_replayable"])


def course(
    rules: list[str], *lines: tuple[str, str, dict[str, Any]]
) -> tuple[dict[str, Any], dict[str, str]]:
    """A file of steps, and which are refused: those whose verb ends in `!`."""
    steps = [
        {"n": number, "at": f"2026-{at}:00:00Z", "does": verb.rstrip("!"), **said}
        for number, (at, verb, said) in enumerate(lines, start=1)
    ]
    refused = {str(number): "no" for number, (_, verb, _) in enumerate(lines, start=1) if verb.endswith("!")}
    return {"trial": {"protocol_rules": rules}, "steps": steps}, refused


def history(*states: tuple[str, str | None]) -> dict[str, Any]:
    """As a server tells it: the newest first."""
    always = {"resourceType": "ResearchSubject", "id": "S", "consent": {"reference": "Consent/C"}}
    told = [
        {"resource": {**always, "meta": {"versionId": str(number)}, "status": status, "assignedArm": arm}}
        for number, (status, arm) in enumerate(states, start=1)
    ]
    return {"resourceType": "Bundle", "type": "history", "entry": told[::-1]}


def other_cases() -> dict[str, tuple[Any, dict[str, Any]]]:
    """The forms of the recorded cases, with other values and in other orders."""
    ann, bo, day = {"person": "Ann", "form": "1.9"}, {"person": "Bo", "form": "1.9"}, "02-20T09"
    late = {"serious": True, "unexpected": True, "fatal": True}
    file, refused = course(
        ["Nobody who is in Y, or left it less than 7 days ago", "of age: 18"],
        (day, "consent!", {**ann, "form": "1.10"}),
        (day, "approve", {"protocol": "3", "form": "1.9"}),
        (day, "withdraw!", ann),
        (day, "consent", {**ann, "born": "1980-01-01"}),
        (day, "enrol!", {**ann, "protocol": "4"}),
        (day, "enrol!", {**ann, "tag": "a", "site": "Leeds", "elsewhere": ["Y", "X"]}),
        (day, "leaves", {"tag": "b", "trial": "Y"}),
        (day, "enrol!", {**ann, "tag": "a", "elsewhere": ["Y"]}),
        (day, "leaves", {"tag": "a", "trial": "Y"}),
        (day, "consent", {**bo, "who": "parent", "born": "2008-02-29"}),
        (day, "enrol", {**bo, "site": "York"}),
        (day, "record", {**bo, "visit": 1, "value": "none"}),
        (day, "learn_of_reaction", {**late, "event": "in time"}),
        (day, "learn_of_reaction", {**late, "event": "late"}),
        (day, "learn_of_reaction", {**late, "event": "expected", "unexpected": False}),
        ("02-27T09", "enrol", {**ann, "tag": "a"}),
        ("02-27T09", "record", {**ann, "visit": "week 1", "value": 37.5}),
        ("02-27T09", "correct", {"of": 17, "value": 38.5, "reason": "misread"}),
        ("02-27T09", "correct!", {"of": 18, "value": 39}),
        ("02-27T17", "report_reaction", {"event": "in time"}),
        ("03-01T09", "report_reaction", {"event": "late"}),
        ("03-01T09", "report_reaction", {"event": "expected"}),
        ("03-01T09", "randomise!", bo),
        ("03-01T09", "approve", {"form": "1.10"}),
        (
            "03-01T09",
            "publish_form",
            {"form": "1.10", "in_force": "2026-03-01", "reconsent_by": "2026-03-02"},
        ),
        ("03-03T09", "record!", {**ann, "visit": 2}),
        ("03-03T09", "consent!", bo),
        ("03-03T09", "consent", {**bo, "form": "1.10"}),
        ("03-03T09", "record", {**bo, "visit": 2}),
        ("03-03T09", "withdraw", bo),
    )
    after = {"enrolled": 2, "active": 1, "value_first": 37.5, "value_now": 38.5, "reported_late": ["late"]}
    states = history(
        ("on-study-observation", "B"),
        ("on-study-intervention", "B"),
        ("follow-up", "A"),
        ("withdrawn", "B"),
        ("on-study", None),
    )
    seeds = [b"a" * 32, b"b" * 32]
    drawn = {
        "block": 6,
        "commitments": [sha256(one).hexdigest().upper() for one in seeds],
        "revealed_seeds": [one.hex() for one in seeds],
        "lists": {
            "east": randomisation_file.letters(
                allocation_list.stratum_list(
                    allocation_list.secret_of(seeds), "east", Design([1, 1], [6], 1, 15)
                )
            )
        },
    }
    left = {"subjectState": {"coding": [{"code": "withdrawn"}]}}
    r5 = {
        "resourceType": "ResearchSubject",
        "id": "S",
        "status": "active",
        "consent": [{}],
        "progress": [left],
    }
    return {
        "course": (file, {"refused": refused, "after": after}),
        "history": (states, {"refused_versions": {"3": "", "5": ""}, "status_now": "withdrawn", "arm": "B"}),
        "r5": (r5, {"enrolled": 0, "status_now": "withdrawn"}),
        "drawn": (drawn, {"answer": "accepted"}),
        "first-missing": (
            {**drawn, "revealed_seeds": [None, seeds[1].hex()]},
            {"answer": "cannot be checked"},
        ),
        "committed-late": (
            {**drawn, "committed_at": "2026-02-02", "first_enrolment": "2026-02-01"},
            {"answer": "refused"},
        ),
        "no-seeds": ({**drawn, "commitments": [], "revealed_seeds": []}, {"answer": "refused"}),
    }


@pytest.mark.integration
async def test_replaying_additional_cases_in_the_same_formats_gives_the_expected_results(
    tmp_path: Path,
) -> None:
    cases = []
    for name, (file, expect) in other_cases().items():
        (tmp_path / f"{name}.json").write_text(json.dumps(file))
        cases.append({"id": name, "input": f"{name}.json", "expect": expect})
    (tmp_path / "cases.json").write_text(json.dumps({"application": "trials", "cases": cases}))
    found = await replayed(tmp_path)
    assert (found["differ"], found["not_replayable"], found["agree"]) == ([], [], len(cases))
