"""Resolve names and id prefixes among locally known identities, with protection against impersonation.

Names are self-declared, and an attacker can imitate one with lookalike characters. Names are therefore sanitised
before display and compared by appearance, and an ambiguous name resolves to nothing. An attacker can also generate
keys until an id has a chosen prefix, so prefixes are resolved only against local entries, never against the ledger.
"""

from __future__ import annotations

import difflib
import re
import unicodedata
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

NAME_CHARS_MAX: Final = 64
RAW_NAME_CHARS_MAX: Final = 1_024
"""Characters beyond this length are ignored."""
MARKS_MAX: Final = 2
"""The most combining marks per letter. More would overlap other lines."""
TYPED_DIGITS_MIN: Final = 4
TYPED_BYTES_MIN: Final = 3
"""Shorter input is treated as a typing error rather than a name."""
SHOWN_DIGITS_MIN: Final = 8
NEAR_MAX: Final = 3

UNVOUCHED: Final = "?"
"""The suffix of a name that no other party vouches for."""

_HEX: Final = re.compile(r"[0-9a-f]+")
_UNSEEN: Final = re.compile(
    r"[\u034f\u115f\u1160\u17b4\u17b5\u2800\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]"
)
"""Invisible characters that Unicode classifies as letters, symbols or marks."""
_ALIKE: Final = str.maketrans(
    {
        ord(other): latin
        for latin, others in {
            "a": "\u0430\u03b1",
            "b": "\u0432\u03b2",
            "c": "\u0441",
            "d": "\u0501",
            "e": "\u0435\u03b5",
            "h": "\u043d\u04bb\u03b7",
            "j": "\u0458",
            "k": "\u043a\u03ba",
            "l": "1i|\u0131\u0456\u03b9\u04cf",
            "m": "\u043c\u03bc",
            "n": "\u03bd",
            "o": "0\u043e\u03bf",
            "p": "\u0440\u03c1",
            "q": "\u051b",
            "s": "\u0455",
            "t": "\u0442\u03c4",
            "w": "\u051d",
            "x": "\u0445\u03c7",
            "y": "\u0443\u03c5",
            "z": "\u03b6",
        }.items()
        for other in others
    }
)
"""Maps digits and Cyrillic and Greek letters to the Latin letter that they resemble in either case."""


@dataclass(frozen=True, slots=True)
class KnownName:
    """A locally known id with its name.

    `voucher` is the source that vouches for the name, or empty if it is self-declared. `is_own` is true if the user
    chose the name. `at` is the employer's name, which is shown with it, as is the `network` of a foreign party.
    """

    id: bytes
    name: str = ""
    voucher: str = ""
    is_own: bool = False
    at: str = ""
    network: str = ""


class UnresolvedName(Exception):
    """A name matches no identity, or several. `found` holds the matches, and `near` holds similar names."""

    def __init__(self, found: Sequence[KnownName] = (), near: Sequence[str] = ()) -> None:
        super().__init__()
        self.found = found
        self.near = near


def sanitise_name(name: str) -> str:
    """Sanitise a name for display on one line, removing invisible and control characters.

    Returns an empty string if nothing remains or the name looks like an id.
    """
    kept: list[str] = []
    marks = 0
    for character in _UNSEEN.sub("", unicodedata.normalize("NFC", name[:RAW_NAME_CHARS_MAX])):
        kind = unicodedata.category(character)
        marks = marks + 1 if kind[0] == "M" else 0
        if kind[0] == "Z" or character in "\t\n\r":
            kept.append(" ")
        elif kind[0] != "C" and marks <= MARKS_MAX:
            kept.append(character)
    shown = " ".join("".join(kept).split())[:NAME_CHARS_MAX].rstrip()
    return "" if _reads_as_id(shown) else shown


def full_name(one: KnownName) -> str:
    """Format a name with its institution, if any: `Dr. Ada Miller, West Hospital`."""
    return ", ".join(part for part in map(sanitise_name, (one.name, one.at, one.network)) if part)


def visual_skeleton(name: str) -> str:
    """Return a name's visual skeleton, which is equal for names that look alike."""
    parted = unicodedata.normalize("NFKD", sanitise_name(name)).casefold().translate(_ALIKE)
    letters = "".join(one for one in parted if one.isalnum())
    return letters or sanitise_name(name)


class NameIndex:
    """An index of the locally known ids and names. If an id has several names, the first one added is shown."""

    def __init__(self, known: Iterable[KnownName] = ()) -> None:
        self._ids: dict[int, list[str]] = {}
        self._called: dict[bytes, KnownName] = {}
        self._alike: dict[str, dict[bytes, KnownName]] = {}
        for one in known:
            self.add(one)

    def add(self, one: KnownName) -> None:
        """Index an identity, so that it can be found by a prefix of its id and, if it has one, by its name."""
        digits, ids = one.id.hex(), self._ids.setdefault(len(one.id), [])
        place = bisect_left(ids, digits)
        if ids[place : place + 1] != [digits]:
            ids.insert(place, digits)
        if not sanitise_name(one.name):
            return
        self._called.setdefault(one.id, one)
        # Index additional names too, so that an impostor is detected under the name that it claims.
        self._alike.setdefault(visual_skeleton(one.name), {}).setdefault(one.id, one)

    def named(self) -> list[KnownName]:
        """Return all entries that have a name, sorted by name."""
        return sorted(self._called.values(), key=lambda one: (sanitise_name(one.name).casefold(), one.id))

    def resolve(self, text: str, size: int) -> KnownName:
        """Resolve a name or the prefix of an id of `size` bytes.

        Raises `UnresolvedName` unless exactly one entry matches.
        """
        by_name = {id_: one for id_, one in self._namesakes(text).items() if len(id_) == size}
        own = [one for one in by_name.values() if one.is_own]
        found = {one.id: one for one in own} if len(own) == 1 else by_name
        found |= {one.id: one for one in self._beginning(text, size)}
        if len(found) != 1:
            raise UnresolvedName(list(found.values()), [] if found else self._near(text))
        return next(iter(found.values()))

    def namesakes(self, one: KnownName) -> list[KnownName]:
        """Return the other entries whose names look the same as this one's."""
        return [other for other in self._namesakes(one.name).values() if other.id != one.id]

    def called(self, identifier: bytes) -> str:
        """Return an id's display name, or an empty string. An ambiguous name is followed by the id's prefix."""
        one = self._called.get(identifier)
        if one is None:
            return ""
        mark = "" if one.voucher else UNVOUCHED
        shown = f"{full_name(one)}{mark}"
        return f"{shown} ({self.short(identifier)})" if self.namesakes(one) else shown

    def short(self, identifier: bytes) -> str:
        """Return the shortest prefix, of at least SHOWN_DIGITS_MIN digits, that is unique among known ids of the same
        size.
        """
        digits, ids = identifier.hex(), self._ids.get(len(identifier), [])
        place = bisect_left(ids, digits)
        neighbours = (one for one in ids[max(0, place - 1) : place + 2] if one != digits)
        length = SHOWN_DIGITS_MIN
        for one in neighbours:
            while one[:length] == digits[:length]:
                length += 1
        return digits[:length]

    def _namesakes(self, text: str) -> dict[bytes, KnownName]:
        return self._alike.get(visual_skeleton(text), {}) if sanitise_name(text) else {}

    def _beginning(self, text: str, size: int) -> list[KnownName]:
        digits = text.strip().rstrip("…").lower()
        if len(digits) < TYPED_DIGITS_MIN or not _HEX.fullmatch(digits):
            return []
        ids, found = self._ids.get(size, []), []
        for known in islice(ids, bisect_left(ids, digits), None):
            if not known.startswith(digits):
                break
            identifier = bytes.fromhex(known)
            found.append(self._called.get(identifier, KnownName(identifier)))
        return found

    def _near(self, text: str) -> list[str]:
        near = difflib.get_close_matches(visual_skeleton(text), self._alike, NEAR_MAX)
        return [sanitise_name(next(iter(self._alike[one].values())).name) for one in near]


def may_be_known(text: str, size: int) -> bool:
    """Return whether the text could be a name or id prefix, so that invalid input causes no lookup."""
    digits = text.strip().rstrip("…").lower()
    if _HEX.fullmatch(digits) and (len(digits) >= SHOWN_DIGITS_MIN or any(one.isdigit() for one in digits)):
        return TYPED_DIGITS_MIN <= len(digits) < 2 * size
    return len(text.strip().encode("utf-8", "replace")) >= TYPED_BYTES_MIN and bool(sanitise_name(text))


def _reads_as_id(name: str) -> bool:
    """Return whether a name, such as `9f3e4c21`, could be mistaken for an id. `Ada` and `Cafe` are valid names."""
    digits = name.casefold().rstrip("…. ")
    is_hex = len(digits) >= TYPED_DIGITS_MIN and _HEX.fullmatch(digits) is not None
    is_long = len(digits) >= SHOWN_DIGITS_MIN or any(one.isdigit() for one in digits)
    return name.casefold().startswith("did:") or (is_hex and is_long)
