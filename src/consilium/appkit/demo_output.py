"""Narration for demos: short paragraphs under numbered headings, in a terminal or a file.

An application's demo module defines `INSTITUTIONS`, the names of the participating institutions, and `async def
tell(stage: Stage) -> None`, which describes each step after performing it. `demo_actors` provides the people. A demo
that needs two networks also defines `SECOND_NETWORK`, the names of the other network's institutions.
"""

from __future__ import annotations

import textwrap
from collections.abc import Awaitable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Protocol

from rich.console import Console
from rich.markup import escape

from consilium.client.session import Session
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.client.witnessing.policy import WitnessPolicy

WIDTH_MAX: Final = 78
INDENT: Final = "   "


class Teller:
    """Prints a demo's narration. Text is never interpreted as markup."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._width = min(WIDTH_MAX, console.width)
        self._number = 0

    def say(self, text: str) -> None:
        """Print an unindented paragraph."""
        self._lines(text, "")

    def heading(self, text: str) -> None:
        """Start the next numbered section."""
        self._number += 1
        self._console.print(f"\n[bold]{self._number}. {escape(text)}[/]")

    def tell(self, text: str) -> None:
        """Print an indented paragraph in the current section."""
        self._lines(text, INDENT)

    def answer(self, text: str, allowed: bool) -> None:
        """Print a ledger decision: green if allowed, red if denied."""
        colour = "green" if allowed else "red"
        self._console.print(f"{2 * INDENT}[bold {colour}]{escape(text)}[/]")

    def row(self, text: str) -> None:
        """Print a line without wrapping it."""
        self._console.print(2 * INDENT + escape(text))

    def command(self, text: str, what: str = "") -> None:
        """Print a command that the user can copy, after an optional description."""
        if what:
            self._console.print(f"\n{INDENT}{escape(what)}")
        for line in text.splitlines():
            self._console.print(f"{2 * INDENT}[bold cyan]{escape(line)}[/]")

    def _lines(self, text: str, indent: str) -> None:
        lines = textwrap.wrap(
            text,
            self._width,
            initial_indent=indent,
            subsequent_indent=indent,
            break_long_words=False,
            break_on_hyphens=False,
        )
        self._console.print(escape("\n".join(lines)))


class DemoWitness(Protocol):
    """The witness of the first institution's log, which a demo requests with `WITNESSED = True`."""

    policy: WitnessPolicy

    def backdate(self, receipt: bytes, by_ms: int) -> bytes:
        """Forge a receipt whose header has an earlier time, with the keys of all validators."""

    async def submit_history(self, receipt: bytes) -> None:
        """Ask the witness to cosign a history that contains a forged receipt. Raises Refused `witness.*`."""


class SecondNetwork(Protocol):
    """A demo's second network, which has no key in common with the first."""

    @property
    def sessions(self) -> Sequence[Session]:
        """One session for each institution, in the order of `SECOND_NETWORK`."""

    async def replace_validator(self, place: int) -> None:
        """Replace the key of one institution's validator."""

    async def fork(self) -> tuple[bytes, bytes]:
        """Return two receipts with different headers of the same height, both signed with the validators' keys."""


@dataclass(frozen=True, slots=True)
class Stage:
    """The environment of an application's demo: a new local network and a narrator.

    `sessions` holds one session per institution, in the order of `INSTITUTIONS`, each on its own node. The last two
    can issue credentials. Every session sees the writes of the others, even if its node is a block behind.
    """

    sessions: Sequence[Session]
    teller: Teller
    witness: DemoWitness | None = None
    second: SecondNetwork | None = None

    def __post_init__(self) -> None:
        for session in self.sessions[1:]:
            session.rpc.share_writes(self.sessions[0].rpc)

    async def refused(self, action: Awaitable[object], *groups: str) -> None:
        """Await an action that must fail with an error code in one of these groups, and print the cause."""
        with self.refusal(*groups):
            await action

    @contextmanager
    def refusal(self, *groups: str, show_detail: bool = False) -> Iterator[None]:
        """Expect the block to raise an error whose code is in one of these groups, and print the error's cause.

        With `show_detail`, print the error's own message in place of the catalogue's cause.

        Raises:
            Refused: `demo.failed` if the block succeeds, or the block's own error if it is in another group.
        """
        try:
            yield
        except Refused as error:
            if error.code.partition(".")[0] not in groups:
                raise
            self.teller.answer(f"No. {error.detail}." if show_detail else f"No. {error.entry.cause}", False)
        else:
            raise Refused("demo.failed", "the operation succeeded, but a rejection was expected")
