"""The browser's encoding of operations against the golden files of every contract: byte for byte the same."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).resolve().parents[2]
GOLDEN = sorted(
    [
        *(PROJECT / "tests" / "golden" / "contracts").rglob("*.json"),
        *(PROJECT / "src/consilium/applications").glob("*/tests/golden/*.json"),
    ]
)
PATIENT = "11" * 16
PROVISION = {
    "depth": 0,
    "effect": "permit",
    "actors": ["22" * 16],
    "purposes": ["TREAT"],
    "compartments": None,
    "not_before": 0,
    "not_after": 5,
    "conditional": False,
}


def test_javascript_encodes_every_operation_as_python_does(client: Callable[..., Any]) -> None:
    cases = [
        (case["operation"], case["body"]) for path in GOLDEN for case in json.loads(path.read_text("utf-8"))
    ]
    assert len(cases) > 200
    assert client("bodies", cases=cases) == [body for _, body in cases]


def test_an_invalid_body_is_rejected_with_the_path_of_the_field(client: Callable[..., Any]) -> None:
    grant = {"consent": "33" * 16, "patient": PATIENT, "provisions": [PROVISION]}
    cases = {
        "patient: 16 bytes": {**grant, "patient": "11"},
        "provisions: a list": {**grant, "provisions": []},
        "provisions[0].effect: one of deny, permit": {
            **grant,
            "provisions": [{**PROVISION, "effect": "allow"}],
        },
        "provisions[0].not_after: a whole number": {**grant, "provisions": [{**PROVISION, "not_after": 1.5}]},
        "GrantConsent has no granted": {**grant, "granted": 1},
    }
    answers = client("refused_bodies", cases=[("consent.grant", body) for body in cases.values()])
    for expected, answer in zip(cases, answers, strict=True):
        assert answer.startswith("codec.malformed: ")
        assert expected in answer
    assert client("refused_bodies", cases=[("consent.give", grant)]) == [
        "transaction.unknown_operation: consent.give"
    ]
