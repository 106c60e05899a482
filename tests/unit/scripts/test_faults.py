"""The matrix of `scripts/faults`: each line names an error that exists, and can be brought about and put right."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.cli.error_catalogue import load_all
from scripts.tooling.faults.faults import FAULTS, Fault, FaultTarget
from scripts.tooling.faults.matrix import DESTRUCTIVE_ADVICE
from scripts.tooling.faults.struck_node import FAULTS as PLAYED

FILES = {
    "consilium.toml": b"[s3]\n",
    "genesis.json": b"{}",
    "data/chain/000003.log": b"log",
    "data/vault/000003.log": b"log",
}


def contents(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_faults_have_unique_names_and_no_destructive_remedy() -> None:
    assert len({fault.name for fault in FAULTS}) == len(FAULTS)
    for fault in FAULTS:
        assert fault.running or fault.starting
        assert fault.program in {*PLAYED, "other owner"}
        assert not fault.code or not DESTRUCTIVE_ADVICE.search(load_all()[fault.code].remedy)


# The wrong genesis needs a second network, so only `scripts/faults` injects that fault.
@pytest.mark.integration
@pytest.mark.parametrize(
    "fault",
    [fault for fault in FAULTS if fault.starting and fault.name != "genesis of another network"],
    ids=lambda fault: fault.name,
)
def test_repairing_an_injected_fault_restores_the_files(fault: Fault, tmp_path: Path) -> None:
    for name, raw in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(raw)
    assert fault.starting is not None
    fault.starting(FaultTarget(tmp_path))()
    assert contents(tmp_path) == FILES
