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

    text: str
    is_name: bool
    identity: KnownName


class Whole(str):
    """Text whose ids are never abbreviated, for values that are verified or compared digit by digit."""


class NameResolver:
    """The name resolver of one command run. `find` turns the value of `--node` into a node."""

    def __init__(
        self,
        arguments: Sequence[str] = (),
        find: Callable[[str], Any] | None = None,
        address_book: AddressBook | None = None,
        *,
        is_short: bool = False,
    ) -> None:
        self._arguments = arguments
        self._find = find
        self._address_book = address_book
        self._is_short = is_short
        self._resolved_names: list[ResolvedName] = []
        self._check: Callable[[ResolvedName], None] = lambda resolved_name: None
        self._shown_ids: dict[bytes, None] = {}

    @property
    def node(self) -> str:
        """The shell-quoted `--node` value of this run, for use in suggested commands."""
        return shlex.quote(_node(self._arguments, os.environ) or "DIR|URL")

    @cached_property
    def names(self) -> NameIndex:
        """The names known to the address book and the node. Raises `Refused` if the node does not exist."""
        names = NameIndex(self._saved_names)
        node_option = _node(self._arguments, os.environ)
        node = None if node_option is None or self._find is None else self._find(node_option)
        for known_name in node.acquaintances() if isinstance(node, NameSource) else ():
            names.add(known_name)
        return names

    @cached_property
    def _saved_names(self) -> Sequence[KnownName]:
        return self._address_book.entries() if self._address_book is not None else ()

    def identity(self, text: str) -> bytes:
        """Resolve a name or id prefix to an identity id.

        Raises:
            Refused: `cli.bad_value`, `cli.ambiguous`, or an error from the node.
        """
        if not may_be_known(text, ID_BYTES):
            raise _bad_value(text, ID_BYTES, "an id")
        known_name = self._resolve(self.names, text, ID_BYTES, "an id")
        resolved_name = ResolvedName(text, not known_name.id.hex().startswith(_digits(text)), known_name)
        self._resolved_names.append(resolved_name)
        self._check(resolved_name)
        return known_name.id

    def resolve_prefix(self, text: str, size_bytes: int, value_label: str) -> bytes:
        """Resolve the prefix of an unnamed id, such as a consent's, among the ids that earlier commands have shown.

        Raises:
            Refused: `cli.bad_value` or `cli.ambiguous`.
        """
        if not may_be_known(text, size_bytes):
            raise _bad_value(text, size_bytes, value_label)
        return self._resolve(
            NameIndex(KnownName(known_name.id) for known_name in self._saved_names),
            text,
            size_bytes,
            value_label,
        ).id

    def _resolve(self, names: NameIndex, text: str, size_bytes: int, value_label: str) -> KnownName:
        try:
            return names.resolve(text, size_bytes)
        except UnresolvedName as error:
            if error.matches:
                raise Refused(
                    "cli.ambiguous", f"{text[:100]!r}: {_describe_matches(names, error.matches)}"
                ) from None
            suggestions_text = (
                f"; similar names: {', '.join(error.similar_names)}" if error.similar_names else ""
            )
            raise _bad_value(text, size_bytes, value_label, suggestions_text) from None

    def require_meant(self, print_note: Callable[[str], None]) -> None:
        """Report the identity behind each typed name or prefix, including those parsed later.

        Asks for confirmation if a name is ambiguous or is not one that the user assigned.

        Raises:
            Refused: `cli.unconfirmed` if confirmation is needed and there is no terminal.
            typer.Abort: If the user declines.
        """
        self._check = partial(self._confirm, print_note=print_note)
        for resolved_name in self._resolved_names:
            self._check(resolved_name)

    def _confirm(self, resolved_name: ResolvedName, print_note: Callable[[str], None]) -> None:
        identity, namesakes = resolved_name.identity, self.names.namesakes(resolved_name.identity)
        message = f"{sanitise_name(identity.name) or resolved_name.text.strip()} is {identity.id.hex()}"
        if identity.name:
            message += f", vouched for by {identity.voucher or 'nobody'}"
        if namesakes:
            message += f"; others have the same name: {_describe_matches(self.names, namesakes)}"
        if YES_OPTION in self._arguments or not resolved_name.is_name or (identity.is_own and not namesakes):
            print_note(message)
        elif not sys.stdin.isatty():
            raise Refused("cli.unconfirmed", message)
        elif not typer.confirm(f"{folded(message, columns())}\nIs that who you mean?", err=True):
            raise typer.Abort()

    def readable(self, text: str, *, is_cell: bool = False) -> str:
        """Replace full ids in the text with names or prefixes, unless it is a `Whole`.

        Digests and keys are shortened only in table cells.
        """
        if isinstance(text, Whole):
            return text
        return (_ANY_ID if is_cell else _ID).sub(self._abbreviate, text) if self._is_short else text

    def know(self, known_names: Iterable[KnownName]) -> None:
        """Add names for use in this command's output."""
        for known_name in known_names:
            self._display_names.add(known_name)

    def called(self, identifier: bytes) -> str:
        """Return an identity's name for JSON output, or an empty string if none is known."""
        return self._display_names.called(identifier)

    def name_and_id(self, identifier: bytes) -> str:
        """Format an identity for a table that a patient may save or print, where an id alone would tell her nothing.

        On a terminal, the table itself replaces the id with the name.
        """
        name = "" if self._is_short else self.called(identifier)
        return f"{name}, {identifier.hex()}" if name else identifier.hex()

    def digits(self, identifier: bytes) -> str:
        """Format an id as hexadecimal (a prefix on a terminal), never as a name."""
        return self._display_names.short(identifier) if self._is_short else identifier.hex()

    def with_names(self, text: str) -> str:
        """Insert the known name before each full id in the text."""
        return _ID.sub(self._prepend_name, text) if self._is_short else text

    def has_shown(self, identifier: bytes) -> None:
        """Record an id that the command printed in full, so that later commands accept its prefix."""
        if self._is_short:
            self._shown_ids[identifier] = None

    def keep_shown(self) -> None:
        """Save the ids that this command showed to the address book, so that later commands accept their prefixes."""
        if self._address_book is not None and self._shown_ids:
            with suppress(Refused):
                self._address_book.remember(self._shown_ids)

    def _abbreviate(self, match: re.Match[str]) -> str:
        identifier, names = bytes.fromhex(match[0]), self._display_names
        self._shown_ids[identifier] = None
        names.add(KnownName(identifier))
        return names.called(identifier) or names.short(identifier)

    def _prepend_name(self, match: re.Match[str]) -> str:
        identifier = bytes.fromhex(match[0])
        self._shown_ids[identifier] = None
        name = self._display_names.called(identifier)
        return f"{name}, {match[0]}" if name else match[0]

    @cached_property
    def _display_names(self) -> NameIndex:
        """The known names, or none if loading fails: output must not fail because names are unavailable."""
        try:
            return self.names
        except Refused:
            return NameIndex()


def _digits(text: str) -> str:
    return text.strip().rstrip("…").lower()


def _bad_value(text: str, size_bytes: int, value_label: str, suggestions_text: str = "") -> Refused:
    if suggestions_text:
        return Refused("cli.bad_value", f"{text[:100]!r}: unknown name{suggestions_text}")
    preamble = "unknown name or id prefix; in full, " if may_be_known(text, size_bytes) else ""
    if preamble and size_bytes != ID_BYTES:
        preamble = "a prefix works only if a table in a terminal has shown its id; in full, "
    return Refused(
        "cli.bad_value", f"{text[:100]!r}: {preamble}{value_label} has {2 * size_bytes} hexadecimal digits"
    )


def _describe_matches(names: NameIndex, matches: Sequence[KnownName]) -> str:
    """Describe the matching identities, each with a prefix that the user can type."""
    descriptions = []
    for known_name in matches[:FOUND_MAX]:
        name_suffix = (
            f" ({sanitise_name(known_name.name)}, vouched for by {known_name.voucher or 'nobody'})"
            if known_name.name
            else ""
        )
        descriptions.append(names.short(known_name.id) + name_suffix)
    return ", ".join(descriptions) + (
        f", and {len(matches) - FOUND_MAX} more" if len(matches) > FOUND_MAX else ""
    )


_CURRENT: ContextVar[NameResolver] = ContextVar("naming", default=NameResolver())  # noqa: B039  it knows nobody, and stays so


def current() -> NameResolver:
    """Return the running command's name resolver. Outside a command, it knows no names and abbreviates nothing."""
    return _CURRENT.get()


@contextmanager
def naming(arguments: Sequence[str], find: Callable[[str], Any] | None) -> Iterator[NameResolver]:
    """Install a name resolver for the duration of a command."""
    address_book = AddressBook(book_path())
    is_interactive = sys.stdout.isatty() and not {LONG_OPTION, "--json"} & set(arguments)
    resolver = NameResolver(
        arguments, find, address_book, is_short=is_interactive and address_book.is_writable()
    )
    token = _CURRENT.set(resolver)
    try:
        yield resolver
    finally:
        _CURRENT.reset(token)
        resolver.keep_shown()


def _node(arguments: Sequence[str], environment: Mapping[str, str]) -> str | None:
    """Return the value of `--node` from the raw arguments or the environment.

    The parser may not have reached it yet.
    """
    for index, argument in enumerate(arguments):
        if argument == NODE_OPTION:
            return arguments[index + 1] if index + 1 < len(arguments) else None
        if argument.startswith(f"{NODE_OPTION}="):
            return argument.partition("=")[2]
    return environment.get(NODE_VARIABLE) or None
