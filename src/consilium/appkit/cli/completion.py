"""Shell completion for option values: purposes of use, sensitivity categories and names.

Each function takes the prefix typed so far and imports its dependencies only when the shell calls it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

CONFIG_FILE: Final = "consilium.toml"
PEERS_FILE: Final = "peers.toml"
FILE_BYTES_MAX: Final = 256 * 1024

_SPECIAL: Final = re.compile(r"[^\w.,-]")
_HARMLESS: Final = re.compile(r"\w[\w .,-]*")
"""The pattern of names that are safe to complete. Other people choose the names, so it excludes shell metacharacters.
"""


def purposes(prefix: str) -> list[str]:
    """Complete an HL7 PurposeOfUse code."""
    from consilium.contracts.kernel.purposes import PURPOSES

    return _starting_with(PURPOSES, prefix)


def classes(prefix: str) -> list[str]:
    """Complete a sensitivity category, or `all`."""
    from consilium.contracts.kernel.classes import NAMES

    return _starting_with((*NAMES.values(), "all"), prefix)


def names(typed: str) -> list[str]:
    """Complete a name from the address book, or an institution's name from the files of the `--node` folder."""
    from consilium.client.address_book import AddressBook, book_path
    from consilium.runtime.display_names import NameIndex, sanitise_name

    contact_names = [
        sanitise_name(contact.name)
        for contact in NameIndex(AddressBook(book_path()).entries()).named_entries()
    ]
    institution_names = sorted(
        {name for name in map(sanitise_name, _configured_names()) if _HARMLESS.fullmatch(name)}
        - {*contact_names}
    )
    matches = _starting_with((*contact_names, *institution_names), typed)
    return [_SPECIAL.sub(r"\\\g<0>", name) for name in matches] if _is_bash() else matches


def _configured_names() -> Iterator[str]:
    """Yield the names of the node and its peers from its configuration files, ignoring all errors."""
    from consilium.ledger.errors import Refused
    from consilium.runtime.edited_files import read_toml

    node = _node()
    for file in (CONFIG_FILE, PEERS_FILE) if node is not None else ():
        with suppress(Refused, OSError, ValueError, AttributeError):
            document = read_toml(Path(node or "", file).expanduser(), FILE_BYTES_MAX).document
            for node_table in (document.get("node", {}), *document.get("peers", ())):
                yield str(node_table.get("name", ""))


def _node() -> str | None:
    """Return the value of `--node` on the command line being completed, or else CONSILIUM_NODE."""
    command_line = os.environ.get("COMP_WORDS") or os.environ.get("_TYPER_COMPLETE_ARGS") or ""
    match = re.search(r"\s--node[\s=]+(\S+)", command_line)
    return match[1] if match else os.environ.get("CONSILIUM_NODE")


def _is_bash() -> bool:
    """Return whether the shell is Bash, which inserts completions verbatim. Other shells quote them."""
    return "COMP_WORDS" in os.environ


def _starting_with(words: Iterable[str], prefix: str) -> list[str]:
    return [word for word in words if word.lower().startswith(prefix.lower())]
