"""`consilium patients`: what is typed is looked at before any node is asked, and never repeated."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app

NOWHERE = ("--node", "nowhere", "--json")


def refused(*arguments: str, typed: str = "") -> tuple[str, int]:
    done = CliRunner().invoke(app, ["patients", *arguments, *NOWHERE], input=typed)
    value: Any = json.loads(done.stdout)
    assert "8143" not in done.output
    return value["error"]["code"], done.exit_code


@pytest.mark.parametrize(
    ("typed", "code", "status"),
    [
        ("", "cli.bad_value", 2),
        ("us-ssn: 999-99-9999", "patients.placeholder", 2),
        ("us-ssn: 536-00-8143", "patients.bad_number", 2),
        ("xx-ssn: 536-22-8143", "patients.unknown_scheme", 2),
        ("us-ssn: 536-22-8143", "config.missing", 2),
    ],
)
def test_input_is_validated_before_a_node_is_contacted(typed: str, code: str, status: int) -> None:
    assert refused("find", typed=typed) == (code, status)
    if code != "config.missing":
        patient = ("--patient", "0" * 32, "--agreed", "patient")
        assert refused("register", *patient, typed=typed) == (code, status)


def test_a_national_identifier_is_rejected_as_a_command_line_argument(tmp_path: Path) -> None:
    done = CliRunner().invoke(app, ["patients", "find", "us-ssn:536-22-8143", *NOWHERE])
    assert (json.loads(done.stdout)["error"]["code"], done.exit_code) == ("cli.bad_value", 2)


def test_a_national_identifier_without_a_scheme_is_rejected() -> None:
    patient = ("--patient", "0" * 32, "--agreed", "patient")
    assert refused("register", *patient, typed="536-22-8143") == ("patients.unknown_scheme", 2)
