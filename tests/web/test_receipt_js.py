"""The verifier for browsers, run by Node on the same golden receipts: it proves and refuses what the product does."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

PROJECT = Path(__file__).resolve().parents[2]
GOLDEN_FILES = [PROJECT / "tests/golden/ledger" / name for name in ("receipts.json", "signed-entries.json")]
FLIP_STRIDE = 31


@pytest.fixture(scope="module")
def results(run_node: Callable[..., str]) -> dict[str, dict[str, Any]]:
    outputs = (
        run_node("receipts.mjs", str(PROJECT / "web" / "receipt.js"), str(path), str(FLIP_STRIDE))
        for path in GOLDEN_FILES
    )
    return {result["name"]: result for output in outputs for result in json.loads(output)}


def entries() -> list[dict[str, Any]]:
    return [entry for path in GOLDEN_FILES for entry in json.loads(path.read_bytes())["receipts"]]


@pytest.mark.parametrize("entry", entries(), ids=lambda entry: entry["name"])
def test_each_golden_receipt_gives_its_expected_result(
    entry: dict[str, Any], results: dict[str, dict[str, Any]]
) -> None:
    result = results[entry["name"]]
    if "proves" not in entry:
        assert "refused" in result
        return
    expected, proves = entry["proves"], result["proves"]
    names = {
        "kind": "kind",
        "height": "height",
        "certified_height": "certifiedHeight",
        "time_ms": "timeMs",
        "top_height": "topHeight",
        "set_changes": "setChanges",
        "trusted_height": "trustedHeight",
        "transaction": "transaction",
        "code": "code",
        "key": "key",
        "value": "value",
    }
    assert {name: proves.get(theirs) for name, theirs in names.items()} == expected


def test_a_receipt_with_flipped_bytes_fails_verification(results: dict[str, dict[str, Any]]) -> None:
    assert {name: result["survivors"] for name, result in results.items() if result["survivors"]} == {}
    assert sum("proves" in result for result in results.values()) > 5
