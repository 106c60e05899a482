"""How findings are made of checks, and how they are shown."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest
from rich.console import Console

from consilium.cli.doctor import examination
from consilium.cli.doctor.command import print_findings
from consilium.cli.doctor.examination import examine
from consilium.cli.doctor.finding import CHECKS, Check, Finding
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from tests.architecture.rules import PROJECT


def test_every_check_has_a_sentence_as_its_docstring() -> None:
    assert len(CHECKS) > 20
    assert [one.function for one in CHECKS if not re.fullmatch(r"[A-Z].*\.", one.sentence)] == []


def test_every_finding_code_is_in_the_catalogue() -> None:
    folder = PROJECT / "src" / "consilium" / "cli" / "doctor"
    text = "".join(path.read_text() for path in folder.glob("*.py") if path.name != "__init__.py")
    codes = set(re.findall(r'Finding\(\s*"([a-z_.0-9]+)"', text))
    assert len(codes) > 10
    assert codes <= {*CATALOGUE}


@pytest.mark.integration
def test_duplicate_findings_are_merged_and_dependent_checks_are_skipped(
    sick: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two checks that need the same file find one thing, and who comes after one that found something is not asked."""

    def first(node: object) -> Iterator[Finding]:
        raise Refused("config.missing", "a file")

    def second(node: object) -> Iterator[Finding]:
        yield Finding("config.missing", "a file")
        yield Finding("disk.slow", "a disk")

    def later(node: object) -> Iterator[Finding]:
        raise AssertionError("what it needs is not there")

    made = [Check(first, ()), Check(second, ()), Check(later, (first,)), Check(later, (later,))]
    monkeypatch.setattr(examination, "CHECKS", made)
    assert [one.code for one in examine(sick)] == ["config.missing", "disk.slow"]


def test_a_suggested_command_is_printed_without_line_wrapping() -> None:
    command = "consilium node set /var/lib/consilium/node rpc.port=7201"
    console = Console(width=40, force_terminal=True, soft_wrap=True, highlight=False)
    with console.capture() as shown:
        print_findings(
            [Finding("config.port_taken", "port 7200\x1b[2J", command), Finding("disk.slow", "250 ms")],
            console,
        )
    said = shown.get()
    assert f"  type: {command}\n" in said
    assert "\x1b[2J" not in said
    assert "what to do: Move the node" in said
