"""How a command ends: the status, one clear line, one JSON value, and never a traceback for what was expected."""

from __future__ import annotations

import io
import json

import pytest
import typer
from rich.console import Console

from consilium.appkit import plugins
from consilium.appkit.cli.output import ExitStatus, Report, example, exit_status, reporting, say, table
from consilium.cli.error_catalogue import load_all
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Contradicted, InvariantBroken, Refused
from tests.support.tables import for_each

for _name in plugins.names():
    plugins.refusals(_name)  # adds the codes of applications


def _end(error: BaseException, as_json: bool = False) -> int:
    with pytest.raises(typer.Exit) as ended, reporting(as_json):
        raise error
    return int(ended.value.exit_code)


@pytest.mark.parametrize(
    ("code", "status"),
    [
        ("access.not_allowed", ExitStatus.REFUSED),
        ("consent.unknown", ExitStatus.REFUSED),
        ("custodian.stale", ExitStatus.REFUSED),
        ("receipt.invalid", ExitStatus.REFUSED),
        ("cluster.node_died", ExitStatus.REFUSED),
        ("bundle.empty", ExitStatus.BAD_INPUT),
        ("wallet.wrong_passphrase", ExitStatus.BAD_INPUT),
        ("config.missing", ExitStatus.BAD_INPUT),
        ("genesis.malformed", ExitStatus.BAD_INPUT),
        ("founding.folder_taken", ExitStatus.BAD_INPUT),
        ("cluster.missing", ExitStatus.BAD_INPUT),
        ("rpc.unreachable", ExitStatus.UNREACHABLE),
        ("rpc.timeout", ExitStatus.UNREACHABLE),
        ("cluster.not_ready", ExitStatus.UNREACHABLE),
        ("rpc.internal", ExitStatus.INTERNAL),
    ],
)
def test_an_error_sets_its_exit_status_and_prints_its_remedy(
    code: str, status: ExitStatus, capsys: pytest.CaptureFixture[str]
) -> None:
    assert exit_status(code) is status
    assert _end(Refused(code, "the detail")) == status
    said = capsys.readouterr()
    assert said.out == ""
    lines = said.err.splitlines()
    assert lines[0] == f"error: {code}: the detail"
    assert lines[1] == f"what to do: {CATALOGUE[code].remedy}"
    assert len(lines) == 2


@for_each("code", sorted(load_all()))
def test_every_error_code_has_a_nonzero_exit_status(code: str) -> None:
    assert exit_status(code) in ((5,) if code == "wallet.pin_refused" else (1, 2, 3, 4))


def test_an_error_without_a_detail_prints_its_cause(capsys: pytest.CaptureFixture[str]) -> None:
    _end(Refused("bundle.empty"))
    assert CATALOGUE["bundle.empty"].cause in capsys.readouterr().err


def test_a_json_error_is_one_value_on_standard_output(capsys: pytest.CaptureFixture[str]) -> None:
    assert _end(Refused("consent.unknown", "ab"), as_json=True) == 1
    error = json.loads(capsys.readouterr().out)["error"]
    assert error == {
        "code": "consent.unknown",
        "detail": "ab",
        "cause": CATALOGUE["consent.unknown"].cause,
        "remedy": CATALOGUE["consent.unknown"].remedy,
    }


def test_an_error_after_a_result_prints_no_second_json_value(capsys: pytest.CaptureFixture[str]) -> None:
    def command() -> None:
        with reporting(True) as report:
            report.result({"denied": 1}, lambda console: None)
            raise Refused("access.not_allowed", "no")

    with pytest.raises(typer.Exit):
        command()
    said = capsys.readouterr()
    assert json.loads(said.out) == {"denied": 1}
    assert "access.not_allowed" in said.err


def test_an_error_from_a_task_group_is_unwrapped(capsys: pytest.CaptureFixture[str]) -> None:
    assert _end(ExceptionGroup("tasks", [Refused("rpc.timeout", "slow")])) == 3
    assert "Traceback" not in capsys.readouterr().err


def test_a_broken_invariant_exits_with_status_4(capsys: pytest.CaptureFixture[str]) -> None:
    assert _end(InvariantBroken("roots differ")) == 4
    assert _end(ExceptionGroup("tasks", [InvariantBroken("roots differ")])) == 4
    assert "roots differ" in capsys.readouterr().err


def test_a_diverged_chain_error_advises_comparing_versions_first(capsys: pytest.CaptureFixture[str]) -> None:
    assert _end(Contradicted("the certified block contradicts this replica's own state root")) == 4
    said = capsys.readouterr().err
    assert "chain.contradicted" in said
    assert said.index("version") < said.index("resync") < said.index("report")


def test_ctrl_c_exits_with_status_130_without_a_traceback(capsys: pytest.CaptureFixture[str]) -> None:
    assert _end(KeyboardInterrupt()) == 130
    assert capsys.readouterr().err == "interrupted\n"


def test_a_partial_result_is_printed_after_an_interruption(capsys: pytest.CaptureFixture[str]) -> None:
    def work(report: Report) -> None:
        report.stands({"done": 1}, lambda console: console.print("one"))
        raise KeyboardInterrupt

    for as_json, told in ((True, '{\n  "done": 1\n}\n'), (False, "one\n")):
        with pytest.raises(typer.Exit), reporting(as_json) as report:
            work(report)
        assert capsys.readouterr() == (told, "interrupted\n")


def test_an_unexpected_exception_prints_a_traceback(capsys: pytest.CaptureFixture[str]) -> None:
    assert _end(ZeroDivisionError("a bug")) == 4
    said = capsys.readouterr()
    assert "Traceback" in said.err
    assert "cli.internal" in said.err


def test_a_usage_error_propagates_to_the_parser() -> None:
    with pytest.raises(typer.BadParameter), reporting(False):
        raise typer.BadParameter("--watch is for people")


def test_an_explicit_exit_keeps_its_status() -> None:
    with pytest.raises(typer.Exit) as ended, reporting(False):
        raise typer.Exit(1)
    assert ended.value.exit_code == 1


def test_brackets_and_colons_are_not_interpreted_as_markup(capsys: pytest.CaptureFixture[str]) -> None:
    _end(Refused("bundle.malformed", "entry[2] [bold]x[/] did:key:z6Mk"))
    assert "entry[2] [bold]x[/] did:key:z6Mk" in capsys.readouterr().err
    with reporting(False) as report:
        report.result({}, lambda console: console.print(table("[a]", ("b",), [("did:key:z6[/]",)])))
    shown = capsys.readouterr().out
    assert "did:key:z6[/]" in shown
    assert "[a]" in shown


def test_timestamps_in_errors_are_formatted_as_dates_except_in_json(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(typer.Exit), reporting(as_json=True):
        raise Refused("rules.other_time", "until 1798648271951 ms, at most 86400000 ms")
    said = capsys.readouterr()
    assert "until 2026-12-30 16:31:11 UTC, at most 86400000 ms" in said.err
    assert json.loads(said.out)["error"]["detail"] == "until 1798648271951 ms, at most 86400000 ms"


def test_notes_are_not_printed_in_json_mode(capsys: pytest.CaptureFixture[str]) -> None:
    with reporting(True) as report:
        report.note("on the way")
    assert capsys.readouterr().err == ""
    with reporting(False) as report:
        report.note("on the way")
    assert capsys.readouterr().err == "on the way\n"


def test_no_progress_bar_is_shown_without_a_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    with reporting(False) as report, report.progress("work") as bar:
        bar(1, 2)
    assert capsys.readouterr().err == ""


def test_each_help_example_is_a_separate_paragraph() -> None:
    assert example("a") == "Example:\n\na"
    assert example("a", "b") == "Examples:\n\na\n\nb"


def test_a_broken_invariant_in_a_task_prints_no_traceback(capsys: pytest.CaptureFixture[str]) -> None:
    assert _end(ExceptionGroup("tasks", [InvariantBroken("the disk is full")])) == 4
    told = capsys.readouterr().err
    assert "halted: the disk is full" in told
    assert "Traceback" not in told


def test_terminal_wrapping_does_not_split_words_or_commands() -> None:
    shown = io.StringIO()
    console = Console(file=shown, force_terminal=True, width=40, soft_wrap=True, color_system=None)
    say(console, "the node is not running: start it with `consilium node start demo/node-2` and ask again")
    assert shown.getvalue().splitlines() == [
        "the node is not running: start it with",
        "`consilium node start demo/node-2` and",
        "ask again",
    ]
