"""Prescriptions answer cases with known answers, on one node in memory (`scripts/cases` has real networks)."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from consilium.testkit.memory.chain import START_MS
from consilium.testkit.memory.cluster import MemoryCluster
from scripts.tooling import command_line
from scripts.tooling.cases import command as cases_command, report
from scripts.tooling.cases.replaying import replay
from tests.conftest import test_data as test_data

DAY = "2026-03-02T{}:00+00:00"


async def replayed(folder: Path, *options: str) -> dict[str, Any]:
    cases, adapter = cases_command.read(
        cases_command.parse([str(folder), *options]), cases_command.adapters()
    )
    done = await replay(cases, adapter, lambda text: None, open_network=MemoryCluster)
    return report.as_json(done.outcomes)


def party(name: str) -> dict[str, Any]:
    return {"identifier": {"system": "https://rx.example.org/party", "value": name}}


def medicine(code: str = "AMX500") -> dict[str, Any]:
    return {"coding": [{"system": "https://rx.example.org/medicine", "code": code}], "text": code}


def request(number: int = 1, **more: Any) -> dict[str, Any]:
    supply = {
        "validityPeriod": {"start": "2026-03-02", "end": "2026-03-30"},
        "quantity": {"value": 60, "unit": "capsule"},
    }
    return {
        "resourceType": "MedicationRequest",
        "id": f"rx{number}",
        "status": "active",
        "intent": "order",
        "medicationCodeableConcept": medicine(),
        "subject": party("patient"),
        "requester": party("doctor"),
        "authoredOn": DAY.format("09:00"),
        "dispenseRequest": supply,
        **more,
    }


def dispense(number: int, amount: int, of: int = 1, by: str = "pharmacy1", **more: Any) -> dict[str, Any]:
    return {
        "resourceType": "MedicationDispense",
        "id": f"fill{number}",
        "status": "completed",
        "medicationCodeableConcept": medicine(),
        "subject": party("patient"),
        "performer": [{"actor": party(by)}],
        "authorizingPrescription": [{"reference": f"MedicationRequest/rx{of}"}],
        "quantity": {"value": amount, "unit": "capsule"},
        "whenHandedOver": DAY.format("10:00"),
        **more,
    }


def write(folder: Path, *cases: dict[str, Any], **files: Any) -> Path:
    parties = dict.fromkeys(("doctor", "doctor2", "pharmacy1", "pharmacy2", "patient"), "")
    about = {"application": "prescriptions", "parties": parties, "cases": cases}
    (folder / "cases.json").write_text(json.dumps(about))
    for name, resources in files.items():
        bundle = {
            "resourceType": "Bundle",
            "type": "collection",
            "entry": [{"resource": one} for one in resources],
        }
        (folder / f"{name}.json").write_text(json.dumps(bundle))
    return folder


def step(entry: int, op: str, by: str, why: str = "", minute: int = 0) -> dict[str, Any]:
    expected = {"expect": "refuse", "why": why} if why else {"expect": "accept"}
    return {"entry": entry, "op": op, "by": by, "at": DAY.format(f"11:{minute or entry:02}"), **expected}


async def test_replay_runs_each_step_as_its_party_and_reports_the_origin_of_errors(
    tmp_path: Path,
) -> None:
    resources = [request(), dispense(1, 20), dispense(2, 60), dispense(3, 10, subject=party("patient2"))]
    steps = [
        step(0, "issue", "doctor"),
        step(1, "fill", "pharmacy1", "not-the-holder", 1),
        step(0, "claim", "pharmacy1", minute=2),
        step(1, "fill", "pharmacy1", minute=3),
        step(0, "claim", "pharmacy2", "with-a-pharmacy", 4),
        step(2, "fill", "pharmacy1", "more-than-prescribed", 5),
        step(3, "fill", "pharmacy1", "other-patient", 6),
        step(0, "cancel", "doctor2", "not-the-prescriber", 7),
        step(0, "release", "pharmacy1", minute=8),
        step(0, "cancel", "doctor", minute=9),
    ]
    final = {"rx1": {"state": "cancelled", "given": 20, "left": 0}}
    found = await replayed(
        write(tmp_path, {"id": "a", "files": ["a.json"], "steps": steps, "final": final}, a=resources)
    )
    assert (found["agree"], found["differ"]) == (1, [])
    assert {one["step"]: one["by"] for one in found["refusals"]} == {
        1: "ledger",
        4: "ledger",
        5: "other",
        6: "other",
        7: "ledger",
    }


async def test_replay_infers_actors_and_operations_from_ndjson_resources(tmp_path: Path) -> None:
    lines = [
        request(1),
        request(2),
        dispense(1, 20),
        dispense(2, 40, by="pharmacy2"),
        dispense(3, 40),
        {**request(2), "status": "cancelled"},
        dispense(4, 60, of=2),
    ]
    write(
        tmp_path,
        {"id": "lines", "files": ["all.ndjson"], "refused": [[3, "not-the-holder"], [6, "cancelled"]]},
    )
    (tmp_path / "all.ndjson").write_text("\n".join(map(json.dumps, lines)))
    found = await replayed(tmp_path)
    assert (found["steps"], found["agree"], found["differ"]) == (7, 1, [])


async def test_replay_infers_holds_reversals_and_replacements_from_ndjson(tmp_path: Path) -> None:
    lines = [
        request(1),
        {**request(1), "status": "on-hold"},
        dispense(1, 60),
        request(1),
        dispense(2, 60),
        dispense(2, 60, status="entered-in-error"),
        request(2, priorPrescription={"reference": "MedicationRequest/rx1"}),
        dispense(3, 60),
        dispense(4, 60, of=2),
    ]
    final = {"rx1": {"state": "replaced", "given": 0}, "rx2": {"given": 60}}
    refused = [[2, "on-hold"], [7, "replaced"]]
    write(tmp_path, {"id": "lines", "files": ["all.ndjson"], "refused": refused, "final": final})
    (tmp_path / "all.ndjson").write_text("\n".join(map(json.dumps, lines)))
    found = await replayed(tmp_path)
    assert (found["agree"], found["differ"]) == (1, [])


async def test_replay_rejects_steps_by_unauthorised_parties(tmp_path: Path) -> None:
    nothing = request(2, dispenseRequest={"quantity": {"value": 0, "unit": "capsule"}})
    refused = {"expect": "refuse"}
    steps = [
        step(0, "issue", "doctor"),
        {**step(2, "issue", "doctor", minute=1), **refused},
        {**step(0, "issue", "patient", minute=2), **refused},
        {**step(0, "claim", "patient", minute=3), **refused},
        {**step(0, "claim", "pharmacy1", minute=4), **refused, "note": "with a wrong secret"},
        step(0, "fetch", "patient", minute=5),
        step(0, "claim", "pharmacy1", minute=6),
        step(0, "claim", "pharmacy2", "with-a-pharmacy", 7),
        step(0, "release", "pharmacy2", "not-the-holder", 8),
        step(0, "release", "pharmacy1", minute=9),
        step(1, "fill", "pharmacy2", "not-the-holder", 10),
    ]
    found = await replayed(
        write(
            tmp_path,
            {"id": "a", "files": ["a.json"], "steps": steps},
            a=[request(), dispense(1, 60), nothing],
        )
    )
    assert (found["agree"], found["differ"], found["not_replayable"]) == (1, [], [])


async def test_an_unknown_operation_fails_only_its_own_replay_case(tmp_path: Path) -> None:
    wrong = {
        "id": "wrong",
        "files": ["a.json"],
        "steps": [step(0, "issue", "doctor"), step(0, "burn", "doctor")],
    }
    right = {"id": "right", "files": ["b.json"], "steps": [step(0, "issue", "doctor")]}
    found = await replayed(write(tmp_path, wrong, right, a=[request()], b=[request(2)]))
    assert found["agree"] == 1
    assert "unknown op 'burn'" in found["not_replayable"][0]["reason"]


@pytest.mark.extended
@pytest.mark.timeout(300)
async def test_replaying_the_recorded_cases_gives_the_expected_outcomes(test_data: Path) -> None:
    """All but the large case, and what is older than the clock of this node."""
    folder = test_data / "prescriptions"
    cases, adapter = cases_command.read(cases_command.parse([str(folder)]), cases_command.adapters())
    times = {case.id: adapter.time_ms(case.asked[0].step) or START_MS for case in cases}
    chosen = [case for case in cases if not case.is_large and times[case.id] >= START_MS]
    assert len(chosen) >= 46
    found = report.as_json(
        (await replay(chosen, adapter, lambda text: None, open_network=MemoryCluster)).outcomes
    )
    assert (found["differ"], found["not_replayable"]) == ([], [])


@pytest.mark.extended
@pytest.mark.cluster
@pytest.mark.timeout(300)
def test_the_replay_script_runs_a_backdated_case_on_real_nodes(tmp_path: Path) -> None:
    steps = [
        step(0, "issue", "doctor"),
        step(0, "claim", "pharmacy1", minute=1),
        step(1, "fill", "pharmacy1", minute=2),
    ]
    case = {"id": "a", "files": ["a.json"], "steps": steps, "final": {"rx1": {"left": 0}}}
    folder = write(tmp_path, case, a=[request(), dispense(1, 60)])
    ran = subprocess.run(
        [*command_line("cases.command"), folder, "--json", "--keep", tmp_path / "kept"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert json.loads(ran.stdout)["agree"] == 1
    assert (tmp_path / "kept" / "network-0" / "node-0" / "node.log").is_file()
