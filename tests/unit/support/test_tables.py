"""A table test runs every row and names every row that fails."""

import os

import pytest

from tests.support.tables import for_each


def failure_of(test, **fixtures) -> str:
    with pytest.raises(pytest.fail.Exception) as failed:
        test(**fixtures)
    return str(failed.value)


def test_every_kind_of_failure_is_named_and_later_rows_still_run() -> None:
    checked = []

    @for_each("row", ["assert", "raise", "fail", "skip", "pass"], ids=str.upper)
    def check(row):
        checked.append(row)
        assert row != "assert"
        if row == "raise":
            raise KeyError("missing")
        if row in ("fail", "skip"):
            getattr(pytest, row)("on purpose")

    report = failure_of(check)
    assert checked == ["assert", "raise", "fail", "skip", "pass"]
    assert report.startswith("4 of 5 rows failed:")
    assert all(f"[{name}] {__file__}:" in report for name in ("ASSERT", "RAISE", "FAIL", "SKIP"))
    assert "KeyError: 'missing'" in report
    assert "[PASS]" not in report


def test_an_empty_table_fails() -> None:
    @for_each("row", [])
    def check(row):
        assert row

    with pytest.raises(AssertionError, match="no rows"):
        check()


async def test_every_row_of_a_coroutine_is_awaited() -> None:
    @for_each("row", [1, 2, 3])
    async def check(row):
        assert row == 2

    with pytest.raises(pytest.fail.Exception, match=r"(?s)2 of 3 rows failed.*\[1\].*\[3\]"):
        await check()


@for_each(("name", "value"), [("TABLE_ROW", "first"), ("TABLE_ROW", "second")])
def test_rows_receive_fixtures_and_their_own_monkeypatch(name, value, tmp_path, monkeypatch) -> None:
    assert tmp_path.is_dir()
    assert name not in os.environ
    monkeypatch.setenv(name, value)
