"""Commands without a session, and the running of a command's coroutine."""

from __future__ import annotations

import json
from typing import Annotated

import pytest
from typer.testing import CliRunner

from consilium.appkit.cli.commands import group
from consilium.appkit.cli.output import Answer, Report, one_line, plural
from consilium.appkit.cli.parameters import argument
from consilium.appkit.cli.runner import reported
from consilium.ledger.errors import Refused

app = group()


@app.command("count")
@reported
def count(report: Report, text: Annotated[str, argument("TEXT", "The words to count.")]) -> Answer:
    report.note("counting")
    words = one_line(text).split()
    if not words:
        raise Refused("cli.bad_value", "the text has no words")
    return Answer({"words": words}, plural(len(words), "word"))


@pytest.mark.parametrize(("text", "shown"), [("one", "1 word\n"), ("one\x1btwo", "2 words\n")])
def test_the_reported_decorator_prints_the_result_to_stdout_and_notes_to_stderr(text, shown):
    result = CliRunner().invoke(app, ["count", text])
    assert (result.exit_code, result.stdout, result.stderr) == (0, shown, "counting\n")


def test_the_reported_decorator_prints_only_json_with_the_json_option():
    result = CliRunner().invoke(app, ["count", "one two", "--json"])
    assert (json.loads(result.stdout), result.stderr) == ({"words": ["one", "two"]}, "")


def test_the_reported_decorator_turns_an_error_into_its_exit_status():
    result = CliRunner().invoke(app, ["count", " ", "--json"])
    assert (result.exit_code, json.loads(result.stdout)["error"]["code"]) == (2, "cli.bad_value")
