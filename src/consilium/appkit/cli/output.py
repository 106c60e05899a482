"""Command output and exit statuses. Results go to standard output, and everything else to standard error.

`reporting` wraps every command. With `--json`, standard output receives exactly one JSON value. After a failure, it
is `{"error": {…}}` merged with any partial result (`Report.stands`).
"""

from __future__ import annotations

import errno
import json
import os
import sys
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import IntEnum
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

import typer

from consilium.appkit.cli import naming
from consilium.appkit.cli.help_pages import example as example, folded
from consilium.appkit.cli.timestamps import format_timestamps
from consilium.formats import strict
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import InvariantBroken, Refused, StoreFailed, sole_error
from consilium.runtime import disk_errors
from consilium.runtime.lazy_exports import lazy_module

# A command that prints JSON never imports rich.
if TYPE_CHECKING:
    from rich import console as rich_console, markup
    from rich.console import Console, RenderableType
    from rich.table import Table

    from consilium.appkit.cli import tables
else:
    rich_console = lazy_module("rich.console")
    markup = lazy_module("rich.markup")
    tables = lazy_module("consilium.appkit.cli.tables")


class ExitStatus(IntEnum):
    """The exit status of a command."""

    OK = 0
    REFUSED = 1
    """The ledger, a custodian or a node rejected the request, or a receipt failed verification."""
    BAD_INPUT = 2
    """The command line or an input file is invalid."""
    UNREACHABLE = 3
    """No node responded, or the transaction did not commit in time. A retry may succeed."""
    INTERNAL = 4
    """A bug, or a node whose responses are inconsistent."""
    PIN_REFUSED = 5
    """A hardware token refused its PIN. A retry could lock the token."""
    INTERRUPTED = 130
    """The user pressed Ctrl-C."""


UNREACHABLE_CODES: Final = frozenset(
    {
        "cluster.not_ready",
        "database.lock_lost",
        "database.locked",
        "database.unreachable",
        "following.undecided",
        "mempool.full",
        "rpc.behind",
        "rpc.busy",
        "rpc.shutting_down",
        "rpc.timeout",
        "rpc.unreachable",
    }
)
INTERNAL_CODES: Final = frozenset({"cli.internal", "contract.fault", "rpc.internal"})
WRONG_PATH_ERRNOS: Final = (errno.ENAMETOOLONG, errno.ENOENT, errno.ENOTDIR, errno.EISDIR)
"""Errors that usually come from a path that the user typed, and so are not reported as bugs."""
FILE_COLUMNS: Final = 400
SHEET: Final = ("what", "value")
"""The columns of a table that describes a single object."""
INPUT_CODES: Final = frozenset(
    {
        "consent.unknown_purpose",
        "invitation.damaged",
        "patients.bad_card",
        "patients.bad_number",
        "patients.placeholder",
        "witness.bad_policy",
        "patients.unknown_scheme",
        "records.imported_before",
        "store.exists",
    }
)
COMPARED_CODES: Final = frozenset({"cli.unconfirmed"})
"""Errors whose ids the user must compare, so they are not replaced with names."""
REFUSED_CODES: Final = frozenset({"cli.done_before", "cluster.node_died"})
INPUT_GROUPS: Final = frozenset(
    {
        "bundle",
        "classification",
        "cli",
        "cluster",
        "config",
        "did",
        "founding",
        "genesis",
        "money",
        "terminology",
        "views",
        "wallet",
    }
)


def exit_status(code: str) -> ExitStatus:
    """Return the exit status for an error code."""
    if code in UNREACHABLE_CODES:
        return ExitStatus.UNREACHABLE
    if code == "wallet.pin_refused":
        return ExitStatus.PIN_REFUSED
    if code in INTERNAL_CODES:
        return ExitStatus.INTERNAL
    if code in INPUT_CODES or (code not in REFUSED_CODES and code.partition(".")[0] in INPUT_GROUPS):
        return ExitStatus.BAD_INPUT
    return ExitStatus.REFUSED


@dataclass(frozen=True, slots=True)
class Answer:
    """A command's result: its JSON value, its human-readable form (text or a table), and the exit status."""

    value: Any
    shown: RenderableType
    status: ExitStatus = ExitStatus.OK


class Report:
    """Prints a command's result, notes, progress and errors, as text or JSON."""

    def __init__(self, as_json: bool) -> None:
        self.as_json = as_json
        self._has_written_json = False
        self._partial_result: tuple[dict[str, Any], Callable[[Console], None]] | None = None
        self._after_result: list[Callable[[], None]] = []

    @cached_property
    def console(self) -> Console:
        """The console for standard output."""
        return _console(stderr=False)

    @cached_property
    def errors(self) -> Console:
        """The console for standard error."""
        return _console(stderr=True)

    def stands(self, value: dict[str, Any], show: Callable[[Console], None] = lambda console: None) -> None:
        """Record a partial result to print if the command later fails, so that a failed batch still reports its
        completed items. An iterator among the values is printed as a list, one item at a time.
        """
        self._partial_result = value, show

    def when_told(self, act: Callable[[], None]) -> None:
        """Register a callback to run after the result is printed.

        It never runs if the command ends without a result.
        """
        self._after_result.append(act)

    def result(self, value: Any, show: Callable[[Console], None]) -> None:
        """Print the command's result: `value` with `--json`, and otherwise whatever `show` prints."""
        self._partial_result = None
        if self.as_json:
            self._write_json(with_notes(value))
        else:
            show(self.console)
        while self._after_result:
            self._after_result.pop(0)()

    def result_list(self, items: Iterable[Any], show: Callable[[Console], None]) -> None:
        """Print a list as `result` does, without holding all its items in memory."""
        if self.as_json:
            self._write_json(iter(items))
        self.result(None, show)

    def answer(self, answer: Answer) -> None:
        """Print an `Answer`, and exit if its status is not OK."""
        renderable = answer.shown
        self.result(
            answer.value,
            lambda console: (
                say(console, renderable) if isinstance(renderable, str) else console.print(renderable)
            ),
        )
        if answer.status is not ExitStatus.OK:
            raise typer.Exit(answer.status)

    def note(self, text: str) -> None:
        """Print an informational message on standard error, unless `--json` is set."""
        if not self.as_json:
            self.errors.print(markup.escape(_fitting(self.errors, text)))

    def error(self, code: str, detail: str) -> None:
        """Print an error with its remedy, after any partial result."""
        refusal = Refused(code, detail)
        partial_result, show = self._take_partial_result()
        if self.as_json:
            self._write_json({**partial_result, "error": error_value(code, detail)})
        else:
            show(self.console)
        message = format_timestamps(refusal.words)
        if self.errors.is_terminal and code not in COMPARED_CODES:
            message = naming.current().readable(message)
        self._print_labelled("error:", "bold red", f"{code}: {message}")
        self._print_labelled("what to do:", "bold", refusal.entry.remedy)

    def interrupted(self) -> None:
        """Report that the user interrupted the command, after printing any partial result."""
        partial_result, show = self._take_partial_result()
        if partial_result and self.as_json:
            self._write_json(partial_result)
        elif partial_result:
            show(self.console)
        self.errors.print("interrupted")

    def _take_partial_result(self) -> tuple[dict[str, Any], Callable[[Console], None]]:
        partial_result, self._partial_result = self._partial_result, None
        return partial_result or ({}, lambda console: None)

    def _print_labelled(self, label: str, style: str, text: str) -> None:
        wrapped_text = _fitting(self.errors, f"{label} {text}").removeprefix(label)
        self.errors.print(f"[{style}]{label}[/]{markup.escape(wrapped_text)}")

    def _write_json(self, value: Any) -> None:
        """Write the JSON value at most once, so that a result that is also an error (denied access) is not printed
        twice.
        """
        if not self._has_written_json:
            self._has_written_json = True
            write_value(value)

    @contextmanager
    def progress(self, what: str) -> Iterator[Callable[[int, int], None]]:
        """Show a progress bar if standard error is a terminal. Yields a function to call with (done, total)."""
        if (self.as_json and not sys.stderr.isatty()) or not self.errors.is_terminal:
            yield lambda completed, total: None
            return
        from rich.progress import (
            BarColumn,
            MofNCompleteColumn,
            Progress,
            TextColumn,
            TimeElapsedColumn,
            TimeRemainingColumn,
        )

        columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
        with Progress(*columns, TimeRemainingColumn(), console=self.errors, transient=True) as bar:
            task = bar.add_task(markup.escape(what), total=None)
            yield lambda completed, total: bar.update(task, completed=completed, total=total)


@contextmanager
def reporting(as_json: bool, *, is_look_up: bool = False) -> Iterator[Report]:
    """Wrap a command so that an expected error becomes a message and an exit status instead of a traceback.

    Unless `is_look_up` is set, the user first confirms the identities that typed names resolve to.
    """
    report = Report(as_json)
    try:
        if not is_look_up:
            naming.current().require_meant(report.note)
        with strict.collect(report.note):
            yield report
    except Refused as refusal:
        report.error(refusal.code, refusal.detail)
        raise typer.Exit(exit_status(refusal.code)) from None
    except InvariantBroken as failure:
        raise _halted(report, failure) from None
    except KeyboardInterrupt:
        report.interrupted()
        raise typer.Exit(ExitStatus.INTERRUPTED) from None
    except BrokenPipeError:
        # The reader closed the pipe. Redirect output so that the final flush does not fail again.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        raise typer.Exit(ExitStatus.OK) from None
    except Exception as error:
        # Task groups wrap the errors of their tasks.
        cause = sole_error(error)
        if isinstance(cause, Refused):
            report.error(cause.code, cause.detail)
            raise typer.Exit(exit_status(cause.code)) from None
        if isinstance(cause, InvariantBroken):
            raise _halted(report, cause) from None
        if isinstance(error, (typer.Exit, typer.Abort, typer.BadParameter)) or is_usage(error):
            raise
        if isinstance(cause, OSError) and cause.errno in WRONG_PATH_ERRNOS and cause.filename is not None:
            path = str(cause.filename)
            shown_path = f"{path[:100]}…" if cause.errno == errno.ENAMETOOLONG else path
            report.error("cli.unreadable", f"{shown_path}: {cause.strerror}")
            raise typer.Exit(exit_status("cli.unreadable")) from None
        if (disk_error := disk_errors.refusal_of(cause)) is not None:
            report.error(disk_error.code, disk_error.detail)
            raise typer.Exit(exit_status(disk_error.code)) from None
        traceback.print_exception(error, file=sys.stderr)
        report.error("cli.internal", f"{type(error).__name__}: {error}")
        raise typer.Exit(ExitStatus.INTERNAL) from None


def _halted(report: Report, failure: InvariantBroken) -> typer.Exit:
    if isinstance(failure, StoreFailed) and failure.code != "store.corrupt":
        report.error(failure.code, str(failure))
        return typer.Exit(exit_status(failure.code))
    report.errors.print(f"[bold red]halted:[/] {markup.escape(str(failure))}")
    report.error(failure.code, str(failure))
    return typer.Exit(ExitStatus.INTERNAL)


def _console(stderr: bool) -> Console:
    console = rich_console.Console(stderr=stderr, highlight=False, soft_wrap=True, emoji=False)
    if not console.is_terminal:
        console.width = FILE_COLUMNS  # do not wrap lines in a file or pipe
    return console


def say(console: Console, text: str) -> None:
    """Print plain text, replacing ids with names and wrapping between words."""
    console.print(_fitting(console, naming.current().readable(text)), markup=False)


def _fitting(console: Console, text: str) -> str:
    return folded(text, console.width) if console.is_terminal else text


def table(title: str, columns: Sequence[str], rows: Sequence[Sequence[object]]) -> Table:
    """Build a table of plain-text cells with names in place of ids. A table with the `SHEET` columns shows both."""
    resolver = naming.current()
    format_cell = resolver.with_names if tuple(columns) == SHEET else partial(resolver.readable, is_cell=True)
    fitted_table = tables.FittedTable(title=markup.escape(title))
    for column in columns:
        fitted_table.add_column(markup.escape(column))
    for row in rows:
        texts = (cell if isinstance(cell, str) else str(cell) for cell in row)
        fitted_table.add_row(*(markup.escape(format_cell(text)) for text in texts))
    return fitted_table


def sheet(title: str, rows: Iterable[Sequence[object]]) -> Table:
    """Build a two-column table of field names and values for a single object."""
    return table(title, SHEET, list(rows))


def plural(count: int, noun: str) -> str:
    """Format a count with a regular noun: `1 claim`, `2 claims`."""
    return f"{count} {noun}{'' if count == 1 else 's'}"


def one_line(text: str) -> str:
    """Put untrusted text on one line, and drop the characters that would control the terminal."""
    return " ".join("".join(character if character.isprintable() else " " for character in text).split())


def with_notes(value: Any) -> Any:
    """Add the file parsers' notes to a JSON object as `reading_notes`. If the value is not an object, print the notes
    on standard error.
    """
    note_lines = strict.notes_so_far()
    if note_lines and isinstance(value, dict):
        return {**value, "reading_notes": note_lines}
    sys.stderr.writelines(f"{line}\n" for line in note_lines)
    return value


def write_value(value: Any) -> None:
    """Write one JSON value to standard output, escaping characters that its encoding cannot represent."""
    sys.stdout.writelines(_json_pieces(value, "\n"))
    sys.stdout.write("\n")
    sys.stdout.flush()


def _json_pieces(value: Any, newline: str) -> Iterator[str]:
    """Yield a value's JSON text. An iterator becomes a list, if it is the value or a member of the value."""
    members: Iterable[tuple[str, Any]]
    if isinstance(value, Iterator):
        brackets, members = "[]", (("", member) for member in value)
    elif isinstance(value, dict) and any(isinstance(member, Iterator) for member in value.values()):
        brackets, members = "{}", ((f"{_json_text(name)}: ", member) for name, member in value.items())
    else:
        yield _json_text(value).replace("\n", newline)
        return
    opening = brackets[0]
    for label, member in members:
        yield f"{opening}{newline}  {label}"
        yield from _json_pieces(member, f"{newline}  ")
        opening = ","
    yield f"{newline}{brackets[1]}" if opening == "," else brackets


def _json_text(value: Any) -> str:
    text = json.dumps(value, ensure_ascii=False, indent=2)
    try:
        text.encode(sys.stdout.encoding or "utf-8")
    except UnicodeError:
        return json.dumps(value, indent=2)
    return text


def error_value(code: str, detail: str) -> dict[str, str]:
    """Return an error as a JSON object with its code, detail, cause and remedy."""
    entry = CATALOGUE[code]
    return {"code": code, "detail": detail, "cause": entry.cause, "remedy": entry.remedy}


def is_usage(error: BaseException) -> bool:
    """Return whether the exception is a usage error from the argument parser."""
    return hasattr(error, "exit_code") and hasattr(error, "format_message")
