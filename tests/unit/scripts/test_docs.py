"""`scripts/docs` writes between its marks and nowhere else, and what it says of operations is what they do."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from consilium.appkit import plugins
from scripts.tooling.docs import command as docs_command
from scripts.tooling.docs.contracts import COMMON_ERRORS, duration
from scripts.tooling.docs.handlers import outcomes
from scripts.tooling.docs.markdown import prose, table
from tests.support.tables import for_each
from tests.unit.contracts.samples import bills, slips

PROJECT = Path(__file__).resolve().parents[3]
BEGIN = "<!-- written by scripts/docs: numbers -->"
END = "<!-- end -->"


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A project of one page, and one table to show."""
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs" / "page.md").write_text(f"before\n{BEGIN}\nold\n{END}\nafter\n", encoding="utf-8")
    monkeypatch.setattr(docs_command, "ROOT", tmp_path)
    monkeypatch.setattr(docs_command, "TABLES", {"numbers": lambda: "[one](/README.md)\ntwo"})
    monkeypatch.setattr(docs_command, "FILES", {})
    return tmp_path


def test_a_fully_generated_file_is_written_unless_only_checking(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(docs_command, "FILES", {"said.json": lambda: "{}\n"})
    assert docs_command.main(["--check"]) == 1
    assert not (folder / "said.json").exists()
    assert docs_command.main([]) == 0
    assert (folder / "said.json").read_text(encoding="utf-8") == "{}\n"


def test_only_the_text_between_markers_is_regenerated(folder: Path) -> None:
    assert docs_command.main([]) == 0
    written = (folder / "docs" / "page.md").read_text(encoding="utf-8")
    assert written == f"before\n{BEGIN}\n\n[one](../README.md)\ntwo\n\n{END}\nafter\n"
    assert docs_command.main([]) == 0
    assert (folder / "docs" / "page.md").read_text(encoding="utf-8") == written


def test_check_mode_reports_an_outdated_page_without_changing_it(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = folder / "docs" / "page.md"
    before = page.read_text(encoding="utf-8")
    assert docs_command.main(["--check"]) == 1
    shown = capsys.readouterr()
    assert "docs/page.md: out of date" in shown.out
    assert "scripts/docs" in shown.err
    assert page.read_text(encoding="utf-8") == before
    docs_command.main([])
    assert docs_command.main(["--check"]) == 0


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (f"{BEGIN}\n", "has no end"),
        (f"{BEGIN}\n{BEGIN}\n{END}\n", "page.md:2"),
        ("<!-- written by scripts/docs: letters -->\n<!-- end -->\n", "no table 'letters'"),
        ("nothing\n", "no page shows the table 'numbers'"),
    ],
)
def test_an_invalid_marker_is_reported_and_the_page_is_unchanged(
    folder: Path, text: str, problem: str, capsys: pytest.CaptureFixture[str]
) -> None:
    page = folder / "docs" / "page.md"
    page.write_text(text, encoding="utf-8")
    assert docs_command.main([]) == 1
    assert problem in capsys.readouterr().err
    assert page.read_text(encoding="utf-8") == text


def test_text_from_the_code_is_escaped_for_markdown() -> None:
    assert (
        prose("a <b>  and\n`<c>` in docs/guides/users/cli.md")
        == "a &lt;b> and `<c>` in [cli.md](/docs/guides/users/cli.md)"
    )
    assert table(("one", "two"), [("a|b", "")]) == "| one | two |\n| --- | --- |\n| a\\|b |  |"


def test_durations_are_formatted_in_readable_units() -> None:
    found = [duration(value) for value in (30 * 86_400_000, 86_400_000, 900_000, 1_500)]
    assert found == ["30 days", "24 hours", "15 minutes", "1500 ms"]


@for_each("operation", sorted(plugins.registry().operations))
def test_handler_analysis_finds_every_error_and_event_of_the_golden_cases(operation: str) -> None:
    """Golden cases have the codes and events that really came."""
    name = operation.partition(".")[0]
    folder = PROJECT / "src/consilium/applications" / name / "tests/golden"
    file = (folder if folder.exists() else PROJECT / "tests" / "golden" / "contracts") / f"{operation}.json"
    cases = json.loads(file.read_text(encoding="ascii"))
    spec = plugins.registry().operations[operation]
    found = outcomes(spec.handler)
    refused = {case["refused"] for case in cases if "refused" in case}
    if spec.founding:
        refused.discard("contract.founding_only")  # by the registry, before any handler runs
    told = {event["kind"] for case in cases for event in case.get("events", ())}
    assert sorted(refused - {*found.refusals} - COMMON_ERRORS) == []
    assert sorted(told - {*found.events}) == []


def test_handler_analysis_finds_errors_raised_through_shared_helpers() -> None:
    """A workflow, a list that is full, a fact that nobody made."""
    claimed = outcomes(slips.CONTRACT.operations[1].handler).refusals
    assert {"slips.not_possible", "slips.too_many", "carried.over"} <= {*claimed}
    released = outcomes(slips.CONTRACT.operations[2].handler).refusals
    assert "slips.not_possible" in released
    assert "slips.too_many" not in released  # it only takes from the list
    billed = outcomes(bills.CONTRACT.operations[0].handler).refusals
    assert billed == ("bills.bad_price", "bills.not_done")
