"""Whose charts a command reads: a file with an id in each line, or the folder of their wallets."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from consilium.client.user_files import read_given
from consilium.contracts.kernel.operation import ID_BYTES
from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8

LIST_BYTES_MAX: Final = 64 * 1024 * 1024


def patients_in(path: Path) -> list[bytes]:
    """Ids, each in a line; or the names of wallets, which begin with them; each once. Raises Refused `cli.*`."""
    if path.is_dir():
        names = sorted({one.name[: 2 * ID_BYTES] for one in path.iterdir()})
    else:
        names = as_utf8(read_given(path, LIST_BYTES_MAX)).decode(errors="replace").split()
    found = []
    for name in names:
        try:
            found.append(bytes.fromhex(name))
        except ValueError:
            if not path.is_dir():
                raise Refused("cli.bad_value", f"{name[:100]!r} in {path} is no patient's id") from None
    return [one for one in dict.fromkeys(found) if len(one) == ID_BYTES]
