"""The supply chain answers cases with known answers, on one node in memory (`scripts/cases` has real networks)."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.supply.tests.market import (
    MAKER,
    PHARMACY,
    WHOLESALER,
    case,
    document,
    got,
    lot,
    made,
    pack,
    packed,
    packs,
    sent,
    sold,
)
from consilium.testkit.memory.cluster import MemoryCluster
from scripts.tooling.cases import command as cases_command, reading, report
from scripts.tooling.cases.replaying import replay
from tests.conftest import test_data as test_data

PARTIES = {"maker": MAKER, "wholesaler": WHOLESALER, "pharmacy1": PHARMACY}
TOLD = ("s01", "s16")
TRADE = [
    made(0, packs(1, 6)),
    packed(1, MAKER, case(1), packs(1, 4)),
    sent(2, MAKER, WHOLESALER, [case(1), pack(5)]),
    got(3, WHOLESALER, MAKER, [case(1), pack(5)]),
    sent(4, WHOLESALER, PHARMACY, [case(1)]),
    got(5, PHARMACY, WHOLESALER, [case(1)]),
    sold(6, PHARMACY, [pack(1)]),
    packed(7, PHARMACY, case(1), packs(1, 2), "DELETE"),
    sold(8, PHARMACY, [pack(1)]),
    sold(9, PHARMACY, [pack(5)]),
]
BY = ["maker"] * 3 + ["wholesaler"] * 2 + ["pharmacy1"] * 5
REFUSED = {6: "inside-another", 9: "not-holder"}
FINAL = {
    "items": {
        pack(1): {"holder": "pharmacy1", "state": "dispensed"},
        pack(3): {"holder": "pharmacy1", "state": "active", "inside": case(1)},
        pack(6): {"holder": "maker", "state": "active"},
        case(1): {"holder": "pharmacy1", "state": "active"},
    },
    "totals": {"sold": 1, "held by wholesaler": 1, "held by maker": 1, "held by pharmacy1": 3},
    "packs": 6,
    "still_inside_a_case": 2,
}


async def replayed(folder: Path, *options: str) -> dict[str, Any]:
    cases, adapter = cases_command.read(
        cases_command.parse([str(folder), *options]), cases_command.adapters()
    )
    small = [one for one in cases if len(one.asked) < 500]
    done = await replay(small, adapter, lambda text: None, open_network=MemoryCluster)
    return report.as_json(done.outcomes)


def write(folder: Path, *cases: dict[str, Any], **files: bytes) -> Path:
    parties = {name: {"pgln": f"urn:epc:id:pgln:{prefix}.00000"} for name, prefix in PARTIES.items()}
    (folder / "cases.json").write_text(
        json.dumps({"application": "supply", "parties": parties, "cases": cases})
    )
    for name, raw in files.items():
        (folder / f"{name}.json").write_bytes(raw)
    return folder


def steps() -> list[dict[str, Any]]:
    return [
        {"event": number, "by": by}
        | ({"expect": "refuse", "why": REFUSED[number]} if number in REFUSED else {"expect": "accept"})
        for number, by in enumerate(BY)
    ]


async def test_two_replay_cases_with_the_same_packs_do_not_interfere(tmp_path: Path) -> None:
    alike = [{"id": name, "files": ["all.json"], "steps": steps(), "final": FINAL} for name in "ab"]
    found = await replayed(write(tmp_path, *alike, all=document(*TRADE)))
    assert (found["agree"], found["differ"], found["not_replayable"]) == (2, [], [])


async def test_a_large_file_replays_with_the_expected_rejections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reading, "LARGE_STEPS", len(TRADE))
    refused = [{"event": number, "why": why} for number, why in REFUSED.items()]
    large = {"id": "large", "files": ["all.json"], "refused": refused, "final": FINAL}
    found = await replayed(write(tmp_path, large, all=document(*TRADE)))
    assert (found["steps"], found["agree"], found["differ"]) == (len(TRADE), 1, [])


async def test_replay_finds_packs_that_were_shipped_by_quantity(tmp_path: Path) -> None:
    name = lot("LA26", "9521001.012345")
    some = {"quantityList": [{"epcClass": name, "quantity": 4}]}
    told = [
        made(0, packs(1, 6)),
        sent(1, MAKER, PHARMACY, **some),
        got(2, PHARMACY, MAKER, **some),
        sold(3, PHARMACY, [pack(1)]),
    ]
    by = ["maker", "maker", "pharmacy1", "pharmacy1"]
    there = {"maker": 2, "pharmacy1": 3, "dispensed": 1}
    final = {
        "items": {pack(1): {"holder": "pharmacy1", "state": "dispensed"}},
        "quantities": [
            {"epcClass": name, "where": where, "quantity": count} for where, count in there.items()
        ],
    }
    asked = [{"event": number, "by": who, "expect": "accept"} for number, who in enumerate(by)]
    counted = {"id": "counted", "files": ["all.json"], "steps": asked, "final": final}
    found = await replayed(write(tmp_path, counted, all=document(*told)))
    assert (found["agree"], found["differ"], found["not_replayable"]) == (1, [], [])


async def test_replay_checks_scan_and_document_cases_against_their_expected_results(tmp_path: Path) -> None:
    scans = [
        {"scan": "010952100112345721A7", "expect": "accept", "gtin": "09521001123457", "serial": "A7"},
        {"scan": "010952100112345821A7", "expect": "refuse", "why": "check-digit"},
        {"scan": "010952100112345721A7", "expect": "accept", "serial": "A8"},
    ]
    counted = {"quantityList": [{"epcClass": lot(), "quantity": 3}]}
    folder = write(
        tmp_path,
        {"id": "codes", "kind": "scans", "files": ["scans.json"]},
        {"id": "bad", "kind": "document", "files": ["bad.json"], "expect": "refuse", "why": "malformed"},
        {"id": "good", "kind": "event-identity", "files": ["good.json"], "events": 2, "distinct_events": 1},
        scans=json.dumps({"scans": scans}).encode(),
        bad=document({**made(0, packs(1, 1)), "action": "SEE"}),
        good=document(made(0, [], **counted), {**made(0, [], **counted), "eventID": "urn:uuid:other"}),
    )
    found = await replayed(folder)
    assert (found["agree"], found["not_replayable"]) == (2, [])
    (differing,) = found["differ"]
    assert [one["step"] for one in differing["differences"]] == [2]


@pytest.mark.extended
@pytest.mark.timeout(300)
async def test_the_shared_supply_cases_replay_with_their_expected_results(test_data: Path) -> None:
    """All but the large case."""
    found = await replayed(test_data / "supply")
    assert (found["differ"], found["not_replayable"]) == ([], [])
    assert found["agree"] == found["cases"] > 40
