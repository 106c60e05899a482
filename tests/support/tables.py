"""Table tests: one test that applies a check to every command, field or error code, and names each row that fails."""

from __future__ import annotations

import functools
import inspect
import traceback
from collections.abc import Callable, Iterable
from contextlib import contextmanager
from typing import Any

import pytest

TIMEOUT_S = 300
"""The limit for a whole table, which can have a thousand rows."""


def for_each(names: str | tuple[str, ...], rows: Iterable[Any], ids: Callable[[Any], str] = str):
    """Decorate a test like `pytest.mark.parametrize`, but run all rows as one test.

    The rows share the test's fixtures, except that each row gets its own `monkeypatch`. The test fails if the table is
    empty or if a row skips itself, because either would hide a check.

    Args:
        names: The parameter that receives each row, or a tuple of parameters that receive its columns.
        rows: The values to check.
        ids: Returns the name of a row for the failure report.
    """
    columns = (names,) if isinstance(names, str) else names
    rows = list(rows)

    def values_of(row):
        return dict(zip(columns, (row,) if isinstance(names, str) else row, strict=True))

    def decorate(check):
        def run_rows(**fixtures):
            __tracebackhide__ = True
            failures = []
            for row in rows:
                with _running(ids(row), fixtures | values_of(row), failures) as arguments:
                    check(**arguments)
            _report(failures, len(rows))

        async def await_rows(**fixtures):
            __tracebackhide__ = True
            failures = []
            for row in rows:
                with _running(ids(row), fixtures | values_of(row), failures) as arguments:
                    await check(**arguments)
            _report(failures, len(rows))

        test = functools.wraps(check)(await_rows if inspect.iscoroutinefunction(check) else run_rows)
        signature = inspect.signature(check)
        fixtures = [one for one in signature.parameters.values() if one.name not in columns]
        test.__signature__ = signature.replace(parameters=fixtures)
        return pytest.mark.timeout(TIMEOUT_S)(test)

    return decorate


@contextmanager
def _running(row_name: str, arguments: dict[str, Any], failures: list[str]):
    """Yield the arguments for one row. If the row fails, add the location and the message to `failures`."""
    with pytest.MonkeyPatch.context() as patch:
        if "monkeypatch" in arguments:
            arguments["monkeypatch"] = patch
        try:
            yield arguments
        except (Exception, pytest.fail.Exception, pytest.skip.Exception) as error:
            if str(error).startswith("Timeout (>"):  # pytest-timeout ends the whole test.
                raise
            line = next(
                frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename != __file__
            )
            failures.append(f"[{row_name}] {line.filename}:{line.lineno}: {type(error).__name__}: {error}")


def _report(failures: list[str], row_count: int) -> None:
    __tracebackhide__ = True
    assert row_count, "The table has no rows."
    if failures:
        pytest.fail("\n".join([f"{len(failures)} of {row_count} rows failed:", *failures]), pytrace=False)
