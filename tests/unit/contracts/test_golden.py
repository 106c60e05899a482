"""One golden file for each operation: pre-state, input, and post-state or the code of the refusal.

`CONSILIUM_REWRITE_GOLDEN=1` writes the files anew: read the difference before committing it.
"""

from __future__ import annotations

import json
import os
from typing import Any

import msgpack
import pytest

from consilium.appkit import plugins
from consilium.ledger.state import MemoryState
from tests.support.tables import for_each
from tests.unit.contracts import golden_cases, golden_sharing_cases, golden_writing_cases
from tests.unit.contracts.golden_fixtures import FOLDER, PROJECT, file_of

AMENDED = [f"third/{name}" for name in golden_writing_cases.AMENDED]
"""What version 3 of the shared rules does otherwise than version 1, whose files never change."""
OPERATIONS = sorted(
    [*plugins.registry().operations, *AMENDED, *(f"tenth/{name}" for name in golden_sharing_cases.AMENDED)]
)


def load(operation: str) -> list[dict[str, Any]]:
    return json.loads(file_of(operation).read_text(encoding="ascii"))


def dump(cases: list[dict[str, Any]]) -> str:
    return json.dumps(cases, indent=1) + "\n"


@pytest.fixture(scope="module")
def built() -> dict[str, list[dict[str, Any]]]:
    cases = golden_cases.build()
    if os.environ.get("CONSILIUM_REWRITE_GOLDEN"):
        for operation, found in cases.items():
            file_of(operation).write_text(dump(found), encoding="ascii")
    return cases


@for_each("operation", OPERATIONS)
def test_the_golden_files_match_the_generated_cases(
    operation: str, built: dict[str, list[dict[str, Any]]]
) -> None:
    assert load(operation) == json.loads(dump(built[operation]))


@for_each("operation", OPERATIONS)
@pytest.mark.usefixtures("built")
def test_replaying_a_golden_file_reproduces_its_recorded_outcomes(operation: str) -> None:
    cases = load(operation)
    for case in cases:
        state = MemoryState({bytes.fromhex(k): bytes.fromhex(v) for k, v in case["pre"].items()})
        outcome = golden_cases.perform(state, case)
        assert outcome == {key: case[key] for key in ("post", "result", "events", "refused") if key in case}
    assert any("post" in case for case in cases)
    assert any("refused" in case for case in cases)
    names = [case["name"] for case in cases]
    assert len(names) == len({*names})


@for_each("operation", OPERATIONS)
@pytest.mark.usefixtures("built")
def test_another_messagepack_library_writes_the_same_bytes(operation: str) -> None:
    for case in load(operation):
        values = [case["body"], *case["pre"].values(), *case.get("post", {}).values()]
        values += [event["data"] for event in case.get("events", [])]
        for raw in (bytes.fromhex(value) for value in values if value is not None):
            assert msgpack.packb(msgpack.unpackb(raw, use_list=True), use_bin_type=True) == raw


def test_no_golden_file_is_obsolete() -> None:
    files = [*FOLDER.glob("*.json"), *(PROJECT / "src/consilium/applications").glob("*/tests/golden/*.json")]
    named = [path.stem for path in files] + [
        f"{path.parent.name}/{path.stem}" for path in FOLDER.glob("*/*.json")
    ]
    assert sorted(named) == OPERATIONS
