"""Extract secret codes from a text file, such as a saved printout or text recognised from a photo."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from consilium.client.user_files import read_given
from consilium.formats import secret_codes
from consilium.ledger.errors import Refused

PAGE_BYTES_MAX: Final = 1024 * 1024


def codes_in[T](path: Path, read: Callable[[str], T]) -> list[T]:
    """Return the secret codes in a text file, such as voucher or prescription codes, each parsed with `read`.

    This function skips a code if `read` rejects it.

    Raises:
        Refused: `cli.unreadable`, or `cli.bad_value` if the file is too large.
    """
    codes = []
    for code in secret_codes.in_text(read_given(path, PAGE_BYTES_MAX).decode("utf-8", "replace")):
        with suppress(Refused):
            codes.append(read(code))
    return codes
