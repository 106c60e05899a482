"""Names in the command at hand: what its arguments mean, and how its answer calls those that it is about.

Known are those of the node that `--node` names and those of the address book. On a terminal an id is shown as a name,
or by its first digits, and these are kept in the address book, so that they can be typed. Into a file or pipe ids go
whole, as they do with `--long`.

Where something is done, and not only looked up, a name alone decides nothing: `require_meant` says whom it means and
who vouches for that, and asks.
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
from consilium.runtime.display_names import Known, Names, Unresolved, cleaned, may_be_known

NODE_OPTION: Final = "--node"
NODE_VARIABLE: Final = "CONSILIUM_NODE"
LONG_OPTION: Final = "--long"
YES_OPTION: Final = "--yes"
FOUND_MAX: Final = 5
"""So many that fit are named in an error."""

_EDGE: Final = r"(?<![\w/:.-]){}(?![\w/-]|[.:]\w)"
_ID: Final = re.compile(_EDGE.format("[0-9a-f]{32}"))
_ANY_ID: Final = re.compile(_EDGE.format("(?:[0-9a-f]{32}|[0-9a-f]{64})"))


@runtime_checkable
class Acquainted(Protocol):
    """A node that can say whom it knows by name."""

    def acquaintances(self) -> Sequence[Known]:
        """Institutions, as their cards call them. Raises Refused."""
        ...


class Meant(NamedTuple):
    """What was typed, a name or first digits, and whom it means."""

    typed: str
    is_name: bool
    one: Known


class Whole(str):
    """A text that shows ids as they are: for what is proved, or compared digit by digit."""


class Naming:
    """See the module. `find` is what `--node` means to whoever runs the commands."""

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
        self._meant: list[Meant] = []
        self._check: Callable[[Meant], None] = lambda meant: None
        self._shown: dict[bytes, None] = {}

    @property
    def node(self) -> str:
        """What follows `--node` in a command that an answer proposes: the same as here."""
        return shlex.quote(_node(self._arguments, os.environ) or "DIR|URL")

    @cached_property
    def names(self) -> Names:
        """Whom the address book and the node know. Raises Refused where there is no such node."""
        names = Names(self._kept)
        node = _node(self._arguments, os.environ)
        found = None if node is None or self._find is None else self._find(node)
        for one in found.acquaintances() if isinstance(found, Acquainted) else ():
            names.add(one)
        return names

    @cached_property
    def _kept(self) -> Sequence[Known]:
        return self._book.known() if self._book is not None else ()

    def identity(self, text: str) -> bytes:
        """The identity that a name or first digits mean. Raises Refused `cli.bad_value`, `cli.ambiguous`, and what the
        node refuses."""
        if not may_be_known(text, ID_BYTES):
            raise _bad(text, ID_BYTES, "an id")
        one = self._resolve(self.names, text, ID_BYTES, "an id")
        meant = Meant(text, not one.id.hex().startswith(_digits(text)), one)
        self._meant.append(meant)
        self._check(meant)
        return one.id

    def shown(self, text: str, size: int, what: str) -> bytes:
        """What has so many bytes and no name, such as a consent, by the first digits that commands have shown. Raises
        Refused `cli.bad_value`, `cli.ambiguous`."""
        if not may_be_known(text, size):
            raise _bad(text, size, what)
        return self._resolve(Names(Known(one.id) for one in self._kept), text, size, what).id

    def _resolve(self, names: Names, text: str, size: int, what: str) -> Known:
        try:
            return names.resolve(text, size)
        except Unresolved as nobody:
            if nobody.found:
                raise Refused("cli.ambiguous", f"{text[:100]!r}: {_told(names, nobody.found)}") from None
            near = f"; known here: {', '.join(nobody.near)}" if nobody.near else ""
            raise _bad(text, size, what, near) from None

    def require_meant(self, note: Callable[[str], None]) -> None:
        """Say whom the names and digits that were typed mean, and those that are read later. Of a name that is not the
        user's own, or that another has too, ask. Raises Refused `cli.unconfirmed` where nobody is there to ask, Abort
        where somebody else is meant."""
        self._check = partial(self._require, note=note)
        for meant in self._meant:
            self._check(meant)

    def _require(self, meant: Meant, note: Callable[[str], None]) -> None:
        one, others = meant.one, self.names.namesakes(meant.one)
        told = f"{cleaned(one.name) or meant.typed.strip()} is {one.id.hex()}"
        if one.name:
            told += f", vouched for by {one.voucher or 'nobody'}"
        if others:
            told += f"; others are called that too: {_told(self.names, others)}"
        if YES_OPTION in self._arguments or not meant.is_name or (one.is_own and not others):
            note(told)
        elif not sys.stdin.isatty():
            raise Refused("cli.unconfirmed", told)
        elif not typer.confirm(f"{folded(told, columns())}\nIs that who you mean?", err=True):
            raise typer.Abort()

    def readable(self, text: str, *, is_cell: bool = False) -> str:
        """A text with names, or first digits, in place of whole ids, unless it is a `Whole`. Digests and keys stay
        whole outside the cells of a table."""
        if isinstance(text, Whole):
            return text
        return (_ANY_ID if is_cell else _ID).sub(self._short, text) if self._is_short else text

    def know(self, found: Iterable[Known]) -> None:
        """Know some more for this command's answer."""
        for one in found:
            self._acquainted.add(one)

    def called(self, identifier: bytes) -> str:
        """What somebody is called, for answers in JSON; empty where nobody here knows a name."""
        return self._acquainted.called(identifier)

    def digits(self, identifier: bytes) -> str:
        """An id without a name in its place."""
        return self._acquainted.short(identifier) if self._is_short else identifier.hex()

    def beside(self, text: str) -> str:
        """A text with names beside the whole ids."""
        return _ID.sub(self._named, text) if self._is_short else text

    def has_shown(self, identifier: bytes) -> None:
        """Note an id that a command shows whole: its first digits will do from then on, too."""
        if self._is_short:
            self._shown[identifier] = None

    def keep_shown(self) -> None:
        """Let what was shown in short be typed."""
        if self._book is not None and self._shown:
            with suppress(Refused):
                self._book.remember(self._shown)

    def _short(self, found: re.Match[str]) -> str:
        identifier, names = bytes.fromhex(found[0]), self._acquainted
        self._shown[identifier] = None
        names.add(Known(identifier))
        return names.called(identifier) or names.short(identifier)

    def _named(self, found: re.Match[str]) -> str:
        identifier = bytes.fromhex(found[0])
        self._shown[identifier] = None
        name = self._acquainted.called(identifier)
        return f"{name}, {found[0]}" if name else found[0]

    @cached_property
    def _acquainted(self) -> Names:
        """An answer does not fail because its names are not to be had."""
        try:
            return self.names
        except Refused:
            return Names()


def _digits(text: str) -> str:
    return text.strip().rstrip("…").lower()


def _bad(text: str, size: int, what: str, near: str = "") -> Refused:
    if near:
        return Refused("cli.bad_value", f"{text[:100]!r}: nobody known here is called so{near}")
    unknown = "not known here; in full, " if may_be_known(text, size) else ""
    return Refused("cli.bad_value", f"{text[:100]!r}: {unknown}{what} has {2 * size} hexadecimal digits")


def _told(names: Names, found: Sequence[Known]) -> str:
    """Those that fit, as they can be typed."""
    told = []
    for one in found[:FOUND_MAX]:
        called = f" ({cleaned(one.name)}, vouched for by {one.voucher or 'nobody'})" if one.name else ""
        told.append(names.short(one.id) + called)
    return ", ".join(told) + (f", and {len(found) - FOUND_MAX} more" if len(found) > FOUND_MAX else "")


_CURRENT: ContextVar[Naming] = ContextVar("naming", default=Naming())  # noqa: B039  it knows nobody, and stays so


def current() -> Naming:
    """That of the command at hand; outside of commands nobody is known, and nothing is made short."""
    return _CURRENT.get()


@contextmanager
def naming(arguments: Sequence[str], find: Callable[[str], Any] | None) -> Iterator[Naming]:
    """Stand around a command."""
    book = AddressBook(book_path())
    to_people = sys.stdout.isatty() and not {LONG_OPTION, "--json"} & set(arguments)
    made = Naming(arguments, find, book, is_short=to_people and book.is_kept())
    token = _CURRENT.set(made)
    try:
        yield made
    finally:
        _CURRENT.reset(token)
        made.keep_shown()


def _node(arguments: Sequence[str], environment: Mapping[str, str]) -> str | None:
    """What `--node` gives. It may stand behind what is read now."""
    for place, one in enumerate(arguments):
        if one == NODE_OPTION:
            return arguments[place + 1] if place + 1 < len(arguments) else None
        if one.startswith(f"{NODE_OPTION}="):
            return one.partition("=")[2]
    return environment.get(NODE_VARIABLE) or None
