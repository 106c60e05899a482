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
"""Other people choose these names, so they must contain no shell metacharacters."""


def purposes(typed: str) -> list[str]:
    """Complete an HL7 PurposeOfUse code."""
    from consilium.contracts.kernel.purposes import PURPOSES

    return _beginning(PURPOSES, typed)


def classes(typed: str) -> list[str]:
    """Complete a sensitivity category, or `all`."""
    from consilium.contracts.kernel.classes import NAMES

    return _beginning((*NAMES.values(), "all"), typed)


def names(typed: str) -> list[str]:
    """Complete a name from the address book, or an institution's name from the files of the `--node` folder."""
    from consilium.client.address_book import AddressBook, book_path
    from consilium.runtime.display_names import NameIndex, sanitise_name

    own = [sanitise_name(one.name) for one in NameIndex(AddressBook(book_path()).known()).named()]
    others = sorted({one for one in map(sanitise_name, _in_files()) if _HARMLESS.fullmatch(one)} - {*own})
    found = _beginning((*own, *others), typed)
    return [_SPECIAL.sub(r"\\\g<0>", one) for one in found] if _is_bash() else found


def _in_files() -> Iterator[str]:
    """Yield the names of the node and its peers from its configuration files, ignoring all errors."""
    from consilium.ledger.errors import Refused
    from consilium.runtime.edited_files import read_toml

    node = _node()
    for file in (CONFIG_FILE, PEERS_FILE) if node is not None else ():
        with suppress(Refused, OSError, ValueError, AttributeError):
            told = read_toml(Path(node or "", file).expanduser(), FILE_BYTES_MAX).document
            for one in (told.get("node", {}), *told.get("peers", ())):
                yield str(one.get("name", ""))


def _node() -> str | None:
    """Return the value of `--node` on the command line being completed, or else CONSILIUM_NODE."""
    line = os.environ.get("COMP_WORDS") or os.environ.get("_TYPER_COMPLETE_ARGS") or ""
    given = re.search(r"\s--node[\s=]+(\S+)", line)
    return given[1] if given else os.environ.get("CONSILIUM_NODE")


def _is_bash() -> bool:
    """Return whether the shell is Bash, which inserts completions verbatim. Other shells quote them."""
    return "COMP_WORDS" in os.environ


def _beginning(words: Iterable[str], typed: str) -> list[str]:
    return [word for word in words if word.lower().startswith(typed.lower())]
