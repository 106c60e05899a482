"""Text as people search it: from its start, whatever its case and accents.

Source: FHIR R4 search.html#string.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Iterator
from typing import Any, Final

from consilium.gateway.search.wanting import Wanted, equal_to, plain

_PARTS: Final = {
    "HumanName": ("text", "family", "given", "prefix", "suffix"),
    "Address": ("text", "line", "city", "district", "state", "postalCode", "country"),
}
_WHOLE_LETTERS: Final = str.maketrans(
    {
        "ø": "o",
        "Ø": "O",
        "ł": "l",
        "Ł": "L",
        "đ": "d",
        "Đ": "D",
        "æ": "ae",
        "Æ": "AE",
        "œ": "oe",
        "Œ": "OE",
        "ı": "i",
    }
)
"""Letters that Unicode does not take apart into one without its stroke."""


def read(value: Any, data_type: str) -> Iterator[str]:
    """The texts of an element, as they are written."""
    if data_type not in _PARTS:
        yield value
        return
    for name in _PARTS[data_type]:
        part = value.get(name, ())
        yield from (one for one in ([part] if isinstance(part, str) else part) if one is not None)


def folded(text: str) -> str:
    """Without case, accents, and white space that means nothing."""
    apart = unicodedata.normalize("NFKD", text.translate(_WHOLE_LETTERS).casefold())
    return " ".join("".join(one for one in apart if not unicodedata.combining(one)).split())


def starting(text: str) -> Wanted:
    """What begins like this. Of folded text."""
    start = folded(plain(text))
    return Wanted(lambda one: one.startswith(start))


def containing(text: str) -> Wanted:
    """What has this anywhere. Of folded text."""
    part = folded(plain(text))
    return Wanted(lambda one: part in one)


def exactly(text: str) -> Wanted:
    """What is written like this."""
    return equal_to(plain(text))


def below(text: str) -> Wanted:
    """Addresses that begin with this one, as parts of what it names."""
    start = plain(text)
    return Wanted(lambda one: one == start or one.startswith(start.rstrip("/") + "/"))


def above(text: str) -> Wanted:
    """Addresses of which this one is a part."""
    whole = plain(text)
    return Wanted(lambda one: whole == one or whole.startswith(one.rstrip("/") + "/"))
