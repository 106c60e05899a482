"""Table tests: one test that applies a check to every command, field or error code, and names each row that fails."""

from __future__ import annotations

import functools
import inspect
import traceback
from collections.abc import Callable, Iterable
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

    def decorate(check):
        if inspect.iscoroutinefunction(check):
            raise TypeError(f"{check.__name__} is a coroutine function, which a table cannot run")

        @functools.wraps(check)
        def test(**fixtures):
            __tracebackhide__ = True
            assert rows, "The table has no rows."
            failures = []
            for row in rows:
                values = dict(zip(columns, (row,) if isinstance(names, str) else row, strict=True))
                if failure := _failure(check, fixtures | values):
                    failures.append(f"[{ids(row)}] {failure}")
            if failures:
                pytest.fail(
                    "\n".join([f"{len(failures)} of {len(rows)} rows failed:", *failures]), pytrace=False
                )

        signature = inspect.signature(check)
        fixtures = [one for one in signature.parameters.values() if one.name not in columns]
        test.__signature__ = signature.replace(parameters=fixtures)
        return pytest.mark.timeout(TIMEOUT_S)(test)

    return decorate


def _failure(check, arguments) -> str | None:
    """Run the check for one row. Return the location and message of its failure, or None if it passes."""
    with pytest.MonkeyPatch.context() as patch:
        if "monkeypatch" in arguments:
            arguments["monkeypatch"] = patch
        try:
            check(**arguments)
        except (Exception, pytest.fail.Exception, pytest.skip.Exception) as error:
            if str(error).startswith("Timeout (>"):  # pytest-timeout ends the whole test.
                raise
            line = traceback.extract_tb(error.__traceback__)[1]
            return f"{line.filename}:{line.lineno}: {type(error).__name__}: {error}"
    return None
