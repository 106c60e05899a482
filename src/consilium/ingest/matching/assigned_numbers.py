"""Find the order numbers that HL7 v2 status messages tie together.

For example, `ORC|SC|P1001|F2002||IP` says that the order P1001 also has the number F2002. No resource keeps that fact,
so it is read from the stored message if the order arrives, or becomes sensitive, afterwards.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from consilium.ingest.classification.links import ORDER_NUMBER
from consilium.ingest.validation.source_versions import SourceVersion
from consilium.ledger.errors import Refused

_POSSIBLE_STATUS: Final = re.compile(rb"[\r\n]ORC.(?!NW)")
"""Spares the conversion of messages that only place orders."""
_RESULT_TYPE: Final = re.compile(rb"\|O(?:RU|UL)\^")


def number_pairs_of(versions: Iterable[SourceVersion | None]) -> set[tuple[str, ...]]:
    """Return the names of both numbers of each order whose status message states two."""
    return {
        tuple(f"{ORDER_NUMBER}|{number}" for number in change.numbers)
        for version in versions
        for change in (version.statuses if version else ())
        if change.numbers
    }


def number_pairs_in(original: bytes) -> set[tuple[str, ...]]:
    """Return `number_pairs_of` for a stored original, which may have any format. This is CPU-heavy."""
    from consilium.ingest.readers.input_files import read_chart  # The readers are slow to import.

    message = original.lstrip(b"\xef\xbb\xbf\x0b\r\n")
    if (
        not message.startswith(b"MSH")
        or _RESULT_TYPE.search(message.splitlines()[0])
        or not _POSSIBLE_STATUS.search(message)
    ):
        return set()
    try:
        return number_pairs_of(entry.version for entry in read_chart(original).entries)
    except Refused:
        return set()  # The message needs a sender's profile.
