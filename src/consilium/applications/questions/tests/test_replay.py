"""Questions answer cases with known answers, on one node in memory (`scripts/cases` has real networks)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from consilium.testkit.memory.cluster import MemoryCluster
from scripts.tooling.cases import command as cases_command, comparing, report
from scripts.tooling.cases.replaying import replay
from tests.conftest import test_data as test_data

OURS = ("budget-epsilon", "budget-spend", "k-adult-k20", "k-adult-k20-one-less", "k-adult-raw")


async def replayed(folder: Path, *names: str) -> dict[str, Any]:
    cases, adapter = cases_command.read(
        cases_command.parse([str(folder), "--only", *names]), cases_command.adapters()
    )
    return report.as_json(
        (await replay(cases, adapter, lambda text: None, open_network=MemoryCluster)).outcomes
    )


async def test_replayed_queries_match_the_recorded_answers(test_data: Path) -> None:
    found = await replayed(test_data / "research", *OURS)
    assert (found["differ"], found["not_replayable"]) == ([], [])
    assert found["agree"] == len(OURS)


@pytest.mark.extended
@pytest.mark.integration
@pytest.mark.timeout(600)
async def test_a_cohort_of_hundreds_is_counted_as_recorded(
    test_data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(comparing, "CODE_WORDS_MAX", 100)  # why a count is withheld is compared too
    found = await replayed(test_data / "research", "cohort-counts")
    assert (found["differ"], found["agree"]) == ([], 1)
