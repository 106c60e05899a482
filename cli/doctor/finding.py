"""A finding, and how a function becomes a check."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from consilium.appkit.cli.output import error_value

if TYPE_CHECKING:
    from consilium.cli.doctor.examined import Examined


@dataclass(frozen=True, slots=True)
class Finding:
    """What is wrong: a code of the catalogue, what was seen here, and what to type. Without a command, the catalogue's
    remedy says what to do: it is not done by this machine alone."""

    code: str
    detail: str
    command: str = ""

    @property
    def value(self) -> dict[str, Any]:
        """Its JSON form."""
        return {**error_value(self.code, self.detail), "command": self.command}


Look = Callable[["Examined"], Iterator[Finding]]


@dataclass(frozen=True, slots=True)
class Check:
    """A function that looks, and those that must have found nothing before it does."""

    look: Look
    after: tuple[Look, ...]

    @property
    def sentence(self) -> str:
        """What holds where nothing is wrong."""
        return (self.look.__doc__ or "").strip().split("\n\n")[0].replace("\n    ", " ")


CHECKS: Final[list[Check]] = []
"""In the order in which they look."""


def check(*, after: tuple[Look, ...] = ()) -> Callable[[Look], Look]:
    """Add a function to the checks."""

    def add(look: Look) -> Look:
        CHECKS.append(Check(look, after))
        return look

    return add
