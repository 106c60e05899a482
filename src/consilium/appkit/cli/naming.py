"""Resolve names in a command's arguments to ids, and show names in place of ids in its output.

Names come from the address book and from the node given by `--node`. On a terminal, an id appears as a name or a
short prefix, and is saved in the address book so that the user can type the prefix later. Files, pipes and `--long`
get full ids.

A command that changes state does not rely on a name alone: `require_meant` shows the id and its source, and asks
for confirmation.
"""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cached_property, partial
from typing import Any, Final, NamedTuple, Protocol, runtime_checkable

import typer

from consilium.appkit.cli.help_pages import columns, folded
from consilium.client.address_book import AddressBook, book_path
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.ledger.errors import Refused
from consilium.runtime.display_names import KnownName, NameIndex, UnresolvedName, may_be_known, sanitise_name

NODE_OPTION: Final = "--node"
NODE_VARIABLE: Final = "CONSILIUM_NODE"
LONG_OPTION: Final = "--long"
YES_OPTION: Final = "--yes"
FOUND_MAX: Final = 5
"""The most matches that an error message lists."""

_EDGE: Final = r"(?<![\w/:.-]){}(?![\w/-]|[.:]\w)"
_ID: Final = re.compile(_EDGE.format("[0-9a-f]{32}"))
_ANY_ID: Final = re.compile(_EDGE.format("(?:[0-9a-f]{32}|[0-9a-f]{64})"))


@runtime_checkable
class NameSource(Protocol):
    """A node that can list the institutions it knows by name."""

    def acquaintances(self) -> Sequence[KnownName]:
        """Return the known institutions with the names from their descriptors. May raise `Refused`."""
        ...


class ResolvedName(NamedTuple):
    """A name or id prefix that the user typed, and the identity it resolved to."""

    typed: str
    is_name: bool
    one: KnownName


class Whole(str):
    """Text whose ids are never abbreviated, for values that are verified or compared digit by digit."""


class NameResolver:
    """The name resolver of one command run. `find` turns the value of `--node` into a node."""

    def __init__(
        self,
        arguments: Sequence[str] = (),
        find: Callable[[str], Any] | None = None,
        book: AddressBook | None = None,
        *,
        is_short: bool = False,
    ) -> None:
        self._arguments = arguments
        self._find = find
        self._book = book
        self._is_short = is_short
        self._meant: list[ResolvedName] = []
        self._check: Callable[[ResolvedName], None] = lambda meant: None
        self._shown: dict[bytes, None] = {}

    @property
    def node(self) -> str:
        """The shell-quoted `--node` value of this run, for use in suggested commands."""
        return shlex.quote(_node(self._arguments, os.environ) or "DIR|URL")

    @cached_property
    def names(self) -> NameIndex:
        """The names known to the address book and the node. Raises `Refused` if the node does not exist."""
        names = NameIndex(self._kept)
        node = _node(self._arguments, os.environ)
        found = None if node is None or self._find is None else self._find(node)
        for one in found.acquaintances() if isinstance(found, NameSource) else ():
            names.add(one)
        return names

    @cached_property
    def _kept(self) -> Sequence[KnownName]:
        return self._book.known() if self._book is not None else ()

    def identity(self, text: str) -> bytes:
        """Resolve a name or id prefix to an identity id.

        Raises:
            Refused: `cli.bad_value`, `cli.ambiguous`, or an error from the node.
        """
        if not may_be_known(text, ID_BYTES):
            raise _bad(text, ID_BYTES, "an id")
        one = self._resolve(self.names, text, ID_BYTES, "an id")
        meant = ResolvedName(text, not one.id.hex().startswith(_digits(text)), one)
        self._meant.append(meant)
        self._check(meant)
        return one.id

    def shown(self, text: str, size: int, what: str) -> bytes:
        """Resolve the prefix of an unnamed id, such as a consent's, among the ids that earlier commands have shown.

        Raises:
            Refused: `cli.bad_value` or `cli.ambiguous`.
        """
        if not may_be_known(text, size):
            raise _bad(text, size, what)
        return self._resolve(NameIndex(KnownName(one.id) for one in self._kept), text, size, what).id

    def _resolve(self, names: NameIndex, text: str, size: int, what: str) -> KnownName:
        try:
            return names.resolve(text, size)
        except UnresolvedName as nobody:
            if nobody.found:
                raise Refused(
                    "cli.ambiguous", f"{text[:100]!r}: {_describe_matches(names, nobody.found)}"
                ) from None
            near = f"; similar names: {', '.join(nobody.near)}" if nobody.near else ""
            raise _bad(text, size, what, near) from None

    def require_meant(self, note: Callable[[str], None]) -> None:
        """Report the identity behind each typed name or prefix, including those parsed later.

        Asks for confirmation if a name is ambiguous or is not one that the user assigned.

        Raises:
            Refused: `cli.unconfirmed` if confirmation is needed and there is no terminal.
            typer.Abort: If the user declines.
        """
        self._check = partial(self._require, note=note)
        for meant in self._meant:
            self._check(meant)

    def _require(self, meant: ResolvedName, note: Callable[[str], None]) -> None:
        one, others = meant.one, self.names.namesakes(meant.one)
        told = f"{sanitise_name(one.name) or meant.typed.strip()} is {one.id.hex()}"
        if one.name:
            told += f", vouched for by {one.voucher or 'nobody'}"
        if others:
            told += f"; others have the same name: {_describe_matches(self.names, others)}"
        if YES_OPTION in self._arguments or not meant.is_name or (one.is_own and not others):
            note(told)
        elif not sys.stdin.isatty():
            raise Refused("cli.unconfirmed", told)
        elif not typer.confirm(f"{folded(told, columns())}\nIs that who you mean?", err=True):
            raise typer.Abort()

    def readable(self, text: str, *, is_cell: bool = False) -> str:
        """Replace full ids in the text with names or prefixes, unless it is a `Whole`.

        Digests and keys are shortened only in table cells.
        """
        if isinstance(text, Whole):
            return text
        return (_ANY_ID if is_cell else _ID).sub(self._short, text) if self._is_short else text

    def know(self, found: Iterable[KnownName]) -> None:
        """Add names for use in this command's output."""
        for one in found:
            self._acquainted.add(one)

    def called(self, identifier: bytes) -> str:
        """Return an identity's name for JSON output, or an empty string if none is known."""
        return self._acquainted.called(identifier)

    def digits(self, identifier: bytes) -> str:
        """Format an id as hexadecimal (a prefix on a terminal), never as a name."""
        return self._acquainted.short(identifier) if self._is_short else identifier.hex()

    def beside(self, text: str) -> str:
        """Insert the known name before each full id in the text."""
        return _ID.sub(self._named, text) if self._is_short else text

    def has_shown(self, identifier: bytes) -> None:
        """Record an id that the command printed in full, so that later commands accept its prefix."""
        if self._is_short:
            self._shown[identifier] = None

    def keep_shown(self) -> None:
        """Save the ids that this command showed to the address book, so that later commands accept their prefixes."""
        if self._book is not None and self._shown:
            with suppress(Refused):
                self._book.remember(self._shown)

    def _short(self, found: re.Match[str]) -> str:
        identifier, names = bytes.fromhex(found[0]), self._acquainted
        self._shown[identifier] = None
        names.add(KnownName(identifier))
        return names.called(identifier) or names.short(identifier)

    def _named(self, found: re.Match[str]) -> str:
        identifier = bytes.fromhex(found[0])
        self._shown[identifier] = None
        name = self._acquainted.called(identifier)
        return f"{name}, {found[0]}" if name else found[0]

    @cached_property
    def _acquainted(self) -> NameIndex:
        """The known names, or none if loading fails: output must not fail because names are unavailable."""
        try:
            return self.names
        except Refused:
            return NameIndex()


def _digits(text: str) -> str:
    return text.strip().rstrip("…").lower()


def _bad(text: str, size: int, what: str, near: str = "") -> Refused:
    if near:
        return Refused("cli.bad_value", f"{text[:100]!r}: unknown name{near}")
    unknown = "unknown name or id prefix; in full, " if may_be_known(text, size) else ""
    return Refused("cli.bad_value", f"{text[:100]!r}: {unknown}{what} has {2 * size} hexadecimal digits")


def _describe_matches(names: NameIndex, found: Sequence[KnownName]) -> str:
    """Describe the matching identities, each with a prefix that the user can type."""
    told = []
    for one in found[:FOUND_MAX]:
        called = f" ({sanitise_name(one.name)}, vouched for by {one.voucher or 'nobody'})" if one.name else ""
        told.append(names.short(one.id) + called)
    return ", ".join(told) + (f", and {len(found) - FOUND_MAX} more" if len(found) > FOUND_MAX else "")


_CURRENT: ContextVar[NameResolver] = ContextVar("naming", default=NameResolver())  # noqa: B039  it knows nobody, and stays so


def current() -> NameResolver:
    """Return the running command's name resolver. Outside a command, it knows no names and abbreviates nothing."""
    return _CURRENT.get()


@contextmanager
def naming(arguments: Sequence[str], find: Callable[[str], Any] | None) -> Iterator[NameResolver]:
    """Install a name resolver for the duration of a command."""
    book = AddressBook(book_path())
    to_people = sys.stdout.isatty() and not {LONG_OPTION, "--json"} & set(arguments)
    made = NameResolver(arguments, find, book, is_short=to_people and book.is_kept())
    token = _CURRENT.set(made)
    try:
        yield made
    finally:
        _CURRENT.reset(token)
        made.keep_shown()


def _node(arguments: Sequence[str], environment: Mapping[str, str]) -> str | None:
    """Return the value of `--node` from the raw arguments or the environment.

    The parser may not have reached it yet.
    """
    for place, one in enumerate(arguments):
        if one == NODE_OPTION:
            return arguments[place + 1] if place + 1 < len(arguments) else None
        if one.startswith(f"{NODE_OPTION}="):
            return one.partition("=")[2]
    return environment.get(NODE_VARIABLE) or None
