"""A coroutine's result comes back as it is, and nobody writes it out on the way."""

from __future__ import annotations

import pytest

from consilium.appkit.cli.runner import complete


class Long:
    """Too long to be written out."""

    def __repr__(self) -> str:
        raise AssertionError("somebody writes out the result")


async def made(what: object) -> object:
    if isinstance(what, Exception):
        raise what
    return what


def test_a_long_result_is_returned_and_not_written_out() -> None:
    result = Long()
    assert complete(made(result)) is result


def test_what_it_raises_is_raised() -> None:
    with pytest.raises(ValueError, match="no"):
        complete(made(ValueError("no")))
