"""What `.ci/run` runs exists, and takes the arguments that it is given."""

from __future__ import annotations

import os
import re
import shlex
import sys
from pathlib import Path

import pytest
from typer.main import get_command

from consilium.cli.main import app
from scripts import _crash, _drill, _mutants, _simulate, _twins

PROJECT = Path(__file__).resolve().parents[3]


def parse_demo() -> None:
    command = get_command(app).get_command(None, "demo")
    command.make_context("demo", sys.argv[1:])


PARSERS = {
    "scripts/simulate": _simulate.parse,
    "scripts/twins": _twins.parse,
    "scripts/mutants": _mutants.parse,
    "scripts/crash": _crash.parse,
    "scripts/drill": _drill.parse,
    "scripts/demo": parse_demo,
}
BESIDE = "../shared/released/check"
"""Beside the project, or not there."""
PLAIN = {
    "scripts/setup": [],
    "scripts/compiled": [],
    "scripts/check": [],
    "scripts/test": ["--all"],
    "scripts/pythons": [],
    BESIDE: [],
}


def steps() -> list[list[str]]:
    """Programs with their arguments, whichever of the script's own functions starts them."""
    text = (PROJECT / ".ci" / "run").read_text(encoding="utf-8")
    functions = set(re.findall(r"^(\w+)\(\)", text, re.MULTILINE))
    found = []
    for line in text.splitlines():
        called, _, rest = line.strip().partition(" ")
        if called in functions:
            words = shlex.split(rest)
            program = next((place for place, word in enumerate(words) if "/" in word), None)
            if program is not None:
                found.append(words[program:])
    return found


def test_everything_is_run() -> None:
    assert sorted(step[0] for step in steps()) == sorted([*PLAIN, *PARSERS])


@pytest.mark.parametrize("step", steps(), ids=lambda step: step[0])
def test_a_step_takes_its_arguments(step: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    name, *arguments = step
    if name == BESIDE and not (PROJECT / name).exists():
        pytest.skip(f"{name} is not there")
    assert os.access(PROJECT / name, os.X_OK)
    if name in PARSERS:
        monkeypatch.setattr("sys.argv", step)
        PARSERS[name]()
    else:
        assert arguments == PLAIN[name]
