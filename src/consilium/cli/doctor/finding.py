"""The `Finding` type, and the decorator that registers doctor checks."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from consilium.appkit.cli.output import error_value

if TYPE_CHECKING:
    from consilium.cli.doctor.examined import ExaminedNode


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem: its error code, the observed detail, and a command that fixes it.

    If no local command can fix it, `command` is empty and the catalogue's remedy applies.
    """

    code: str
    detail: str
    command: str = ""

    @property
    def value(self) -> dict[str, Any]:
        """The finding as a JSON object."""
        return {**error_value(self.code, self.detail), "command": self.command}


CheckFunction = Callable[["ExaminedNode"], Iterator[Finding]]


@dataclass(frozen=True, slots=True)
class Check:
    """A check function, and the checks that must pass before it runs."""

    function: CheckFunction
    after: tuple[CheckFunction, ...]

    @property
    def sentence(self) -> str:
        """The statement that is true if the check passes, taken from its docstring."""
        return " ".join((self.function.__doc__ or "").strip().split("\n\n")[0].split())


CHECKS: Final[list[Check]] = []
"""The registered checks, in the order in which they run."""


def check(*, after: tuple[CheckFunction, ...] = ()) -> Callable[[CheckFunction], CheckFunction]:
    """Register a function as a check that runs only if the checks in `after` have passed."""

    def add(function: CheckFunction) -> CheckFunction:
        CHECKS.append(Check(function, after))
        return function

    return add
