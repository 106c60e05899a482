"""Devices answer cases with known answers, on one node in memory (`scripts/cases` has real networks)."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from consilium.testkit.memory.cluster import MemoryCluster
from scripts.tooling.cases import command as cases_command, report
from scripts.tooling.cases.replaying import replay
from tests.conftest import test_data as test_data

EIGHT = 1_772_438_400  # 2026-03-02T08:00Z, in seconds
OUT_OF_ONE_S_TURN = "it is still somebody else's turn"


def at(minutes: float) -> str:
    return datetime.fromtimestamp(EIGHT + 60 * minutes, UTC).isoformat()


async def replayed(folder: Path, *only: str) -> dict[str, Any]:
    typed = [str(folder), *(("--only", *only) if only else ())]
    cases, adapter = cases_command.read(cases_command.parse(typed), cases_command.adapters())
    done = await replay(cases, adapter, lambda text: None, open_network=MemoryCluster)
    return report.as_json(done.outcomes)


def write(folder: Path, files: dict[str, str], *cases: dict[str, Any]) -> Path:
    for name, text in files.items():
        (folder / name).write_text(text)
    (folder / "cases.json").write_text(json.dumps({"transport": "one message a line", "cases": cases}))
    return folder


def lines(*said: dict[str, Any]) -> str:
    return "".join(f"{json.dumps(one)}\n" for one in said)


def sent(number: int, minutes: float, late: float = 0, **more: Any) -> dict[str, Any]:
    plain = {"device": "D1", "run": 1, "number": number, "value": 100, "unit": "mg/dL", "gateway": "G1"}
    return {**plain, "taken": at(minutes), "arrived": at(minutes + late), **more}


def steps(*acts: tuple[float, str, str, Any]) -> Sequence[dict[str, Any]]:
    return [
        {"n": number, "at": at(minutes), "who": who, "does": does}
        | ({} if value is None else {"value": value})
        for number, (minutes, who, does, value) in enumerate(acts, 1)
    ]


async def test_replay_handles_stream_alarm_and_file_cases(tmp_path: Path) -> None:
    had = {"bindings": [{"device": "D1", "person": "P1", "since": at(-60)}], "revoked": {"D1": at(100)}}
    stream = lines(had, sent(1, 0), sent(2, 5), sent(2, 5), sent(5, 20), sent(4, 15, 80), sent(9, 100))
    rule = {
        "when": "blood glucose below 54 mg/dL in two readings in a row",
        "answer_within_minutes": 10,
        "responders": ["nurse Eibe", "doctor Linde"],
    }
    alarm = steps(
        (0, "device D1", "reading", 50),
        (1, "device D1", "reading", 51),
        (10.9, "doctor Linde", "answer", None),
        (11, "doctor Linde", "answer", None),
        (12, "nurse Eibe", "close", None),
    )
    days = {
        "period": ["2026-04-01", "2026-04-30"],
        "readings": ["2026-04-01T00:30:00+02:00", "2026-03-31T12:00:00Z"],
    }
    folder = write(
        tmp_path,
        {
            "stream.jsonl": stream,
            "alarm.json": json.dumps({"rule": rule, "steps": alarm}),
            "days.json": json.dumps(days),
        },
        {
            "id": "stream",
            "input": "stream.jsonl",
            "expect": {
                "messages": 6,
                "kept": 4,
                "repeated": 1,
                "late": 1,
                "out_of_order": 1,
                "refused": {"6": "revoked"},
                "missing_numbers": {"D1, run 1": [3, 3, 1]},
            },
        },
        {
            "id": "alarm",
            "input": "alarm.json",
            "expect": {
                "refused": {"3": OUT_OF_ONE_S_TURN},
                "after": {"alarms": 1, "passed_on": 1, "answered_by": "doctor Linde", "state": "closed"},
            },
        },
        {"id": "days", "input": "days.json", "expect": {"days": 1, "code": "none"}},
        {"id": "wrong", "input": "days.json", "expect": {"days": 2}},
    )
    found = await replayed(folder)
    assert (found["agree"], found["not_replayable"]) == (3, [])
    (differing,) = found["differ"]
    assert differing["case"] == "wrong"


async def test_concurrent_replay_cases_can_share_the_same_responders(tmp_path: Path) -> None:
    rule = {"answer_within_minutes": 10, "responders": ["nurse Eibe", "doctor Linde"]}
    pulse = rule | {"when": "pulse above 120 in two readings in a row"}
    pressure = rule | {
        "when": "systolic blood pressure above 180 mmHg or diastolic blood pressure above 120 mmHg"
    }
    high = {"systolic": 181, "diastolic": 90}
    again = steps(
        *((minute, "device D1", "reading", 130) for minute in (0, 1)),
        (2, "nurse Eibe", "answer", None),
        (3, "nurse Eibe", "close", None),
        *((minute, "device D1", "reading", 130) for minute in (4, 5)),
    )
    once = steps(
        (0, "device D2", "reading", high),
        (1, "doctor Linde", "answer", None),
        (2, "nurse Eibe", "answer", None),
    )
    silent = steps((0, "device D3", "reading", 90), (40, "nurse Eibe", "answer", None))
    folder = write(
        tmp_path,
        {
            "again.json": json.dumps({"rule": pulse, "steps": again}),
            "once.json": json.dumps({"rule": pressure, "steps": once}),
            "silent.json": json.dumps(
                {"rule": rule | {"when": "no reading for 30 minutes"}, "steps": silent}
            ),
        },
        {"id": "again", "input": "again.json", "expect": {"after": {"alarms": 2}}},
        {
            "id": "once",
            "input": "once.json",
            "expect": {
                "refused": {"2": OUT_OF_ONE_S_TURN},
                "after": {"alarms": 1, "answered_by": "nurse Eibe"},
            },
        },
        {"id": "silent", "input": "silent.json", "expect": {"after": {"alarms": 1, "state": "answered"}}},
    )
    found = await replayed(folder)
    assert (found["differ"], found["not_replayable"]) == ([], [])


async def test_replay_reports_missing_numbers_across_a_reassignment(tmp_path: Path) -> None:
    had = {
        "bindings": [
            {"device": "D1", "person": "P1", "since": at(-60), "until": at(20)},
            {"device": "D1", "person": "P2", "since": at(20)},
        ]
    }
    stream = lines(had, *(sent(number, 5 * number) for number in (1, 2, 6, 7)))
    expect = {"per_person": {"P1": 2, "P2": 2}, "missing_numbers": {"D1, run 1": [3, 5, 3]}}
    folder = write(tmp_path, {"s.jsonl": stream}, {"id": "s", "input": "s.jsonl", "expect": expect})
    assert (await replayed(folder))["differ"] == []


async def test_files_are_read_in_the_zone_and_the_unit_of_their_patient(tmp_path: Path) -> None:
    glucose = "time,glucose_mmol_l\n" + "".join(
        f"2026-01-0{day}T21:00:00-08:00,{number}\n" for day, number in enumerate((3.8, 3.9, 10, 10.1), 1)
    )
    weight = "time,weight_kg\n" + "".join(f"2026-01-{day:02},{92 - day / 10}\n" for day in range(1, 31))
    short = {
        "period": ["2026-02-01", "2026-02-28"],
        "readings": ["2026-02-28T08:00:00Z", "2026-03-01T08:00:00Z"],
    }
    folder = write(
        tmp_path,
        {"g.csv": glucose, "w.csv": weight, "d.json": json.dumps(short)},
        {
            "id": "glucose",
            "input": "g.csv",
            "expect": {"days_with_readings": 4, "percent_70_to_180": 50.0, "below_70": 1, "highest": 10.1},
        },
        {"id": "weight", "input": "w.csv", "expect": {"readings": 30, "lowest": 89.0, "trend": "falls"}},
        {"id": "days", "input": "d.json", "expect": {"days": 1, "code": "none"}},
    )
    assert (await replayed(folder))["differ"] == []


@pytest.mark.extended
@pytest.mark.timeout(300)
async def test_replay_agrees_with_the_expected_answers_of_the_test_data(test_data: Path) -> None:
    """All but the bulk, which `test_known_answers` has."""
    folder = test_data / "devices"
    if not folder.is_dir():
        pytest.skip(f"no readings at {folder}")
    named = [one["id"] for one in json.loads((folder / "cases.json").read_bytes())["cases"]]
    found = await replayed(folder, *(one for one in named if one != "series-wrist-pulse"))
    assert (found["differ"], found["not_replayable"]) == ([], [])
    assert found["agree"] == found["cases"] > 40
