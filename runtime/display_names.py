"""Who is meant by a name or by the first digits of an id, among those that are known here, and nobody else.

A name is somebody's own text. Anybody may call themselves what another is called, in letters that look the same. So a
name is cleaned before it is shown, names are compared by what they look like, and where two fit, nobody is chosen.

Digits of an id are no safer by themselves: keys can be made until an id begins as somebody else's does. They are looked
up among what is known here, never on the ledger.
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
"""More of a name is not even looked at."""
MARKS_MAX: Final = 2
"""Accents on one letter: more of them reach into other lines."""
TYPED_DIGITS_MIN: Final = 4
TYPED_BYTES_MIN: Final = 3
"""What is shorter is a slip, and nobody's name."""
SHOWN_DIGITS_MIN: Final = 8
NEAR_MAX: Final = 3

UNVOUCHED: Final = "?"
"""Stands behind a name that only its bearer says."""

_HEX: Final = re.compile(r"[0-9a-f]+")
_UNSEEN: Final = re.compile(
    r"[\u034f\u115f\u1160\u17b4\u17b5\u2800\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]"
)
"""What is drawn as nothing though it counts as a letter, sign or accent."""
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
"""Digits, and letters of Cyrillic and Greek, by the Latin letter that they look like, small or large."""


@dataclass(frozen=True, slots=True)
class Known:
    """Somebody or something that is known here: its id, what it is called, and who says so. Without `voucher` only its
    bearer does. `is_own` where whoever runs the command chose the name. `at` is what the institution is called that
    they work for, shown with the name."""

    id: bytes
    name: str = ""
    voucher: str = ""
    is_own: bool = False
    at: str = ""


class Unresolved(Exception):
    """Nobody, or more than one, is meant. `found` are those that fit, `near` names that are nearly what was typed."""

    def __init__(self, found: Sequence[Known] = (), near: Sequence[str] = ()) -> None:
        super().__init__()
        self.found = found
        self.near = near


def cleaned(name: str) -> str:
    """A name as it can be shown: on one line, without what is not seen or turns the text around it; empty where nothing
    is left, and where it reads as an id."""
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


def full_name(one: Known) -> str:
    """`Dr. Ada Miller, West Hospital`; without an institution the name alone."""
    return ", ".join(part for part in (cleaned(one.name), cleaned(one.at)) if part)


def likeness(name: str) -> str:
    """What a name looks like: the same for two that people take for one."""
    parted = unicodedata.normalize("NFKD", cleaned(name)).casefold().translate(_ALIKE)
    letters = "".join(one for one in parted if one.isalnum())
    return letters or cleaned(name)


class Names:
    """Those that are known here. Who comes first names an id, where several do."""

    def __init__(self, known: Iterable[Known] = ()) -> None:
        self._ids: dict[int, list[str]] = {}
        self._called: dict[bytes, Known] = {}
        self._alike: dict[str, dict[bytes, Known]] = {}
        for one in known:
            self.add(one)

    def add(self, one: Known) -> None:
        """Know one more."""
        digits, ids = one.id.hex(), self._ids.setdefault(len(one.id), [])
        place = bisect_left(ids, digits)
        if ids[place : place + 1] != [digits]:
            ids.insert(place, digits)
        if not cleaned(one.name):
            return
        self._called.setdefault(one.id, one)
        # Also by the name that is not shown: an impostor is found under the one that it gives itself.
        self._alike.setdefault(likeness(one.name), {}).setdefault(one.id, one)

    def named(self) -> list[Known]:
        """All that have a name, in its order."""
        return sorted(self._called.values(), key=lambda one: (cleaned(one.name).casefold(), one.id))

    def resolve(self, text: str, size: int) -> Known:
        """Whom a name or the first digits of an id of `size` bytes mean. Raises Unresolved."""
        by_name = {id_: one for id_, one in self._namesakes(text).items() if len(id_) == size}
        own = [one for one in by_name.values() if one.is_own]
        found = {one.id: one for one in own} if len(own) == 1 else by_name
        found |= {one.id: one for one in self._beginning(text, size)}
        if len(found) != 1:
            raise Unresolved(list(found.values()), [] if found else self._near(text))
        return next(iter(found.values()))

    def namesakes(self, one: Known) -> list[Known]:
        """Others that are called what looks the same."""
        return [other for other in self._namesakes(one.name).values() if other.id != one.id]

    def called(self, identifier: bytes) -> str:
        """The name, for people; empty where there is none. Where another looks the same the id stands with it."""
        one = self._called.get(identifier)
        if one is None:
            return ""
        mark = "" if one.voucher else UNVOUCHED
        shown = f"{full_name(one)}{mark}"
        return f"{shown} ({self.short(identifier)})" if self.namesakes(one) else shown

    def short(self, identifier: bytes) -> str:
        """As many first digits as tell it from all of its size that are known here."""
        digits, ids = identifier.hex(), self._ids.get(len(identifier), [])
        place = bisect_left(ids, digits)
        neighbours = (one for one in ids[max(0, place - 1) : place + 2] if one != digits)
        length = SHOWN_DIGITS_MIN
        for one in neighbours:
            while one[:length] == digits[:length]:
                length += 1
        return digits[:length]

    def _namesakes(self, text: str) -> dict[bytes, Known]:
        return self._alike.get(likeness(text), {}) if cleaned(text) else {}

    def _beginning(self, text: str, size: int) -> list[Known]:
        digits = text.strip().rstrip("…").lower()
        if len(digits) < TYPED_DIGITS_MIN or not _HEX.fullmatch(digits):
            return []
        ids, found = self._ids.get(size, []), []
        for known in islice(ids, bisect_left(ids, digits), None):
            if not known.startswith(digits):
                break
            identifier = bytes.fromhex(known)
            found.append(self._called.get(identifier, Known(identifier)))
        return found

    def _near(self, text: str) -> list[str]:
        near = difflib.get_close_matches(likeness(text), self._alike, NEAR_MAX)
        return [cleaned(next(iter(self._alike[one].values())).name) for one in near]


def may_be_known(text: str, size: int) -> bool:
    """Whether it can be a name or first digits at all: for what cannot, nobody is asked."""
    digits = text.strip().rstrip("…").lower()
    if _HEX.fullmatch(digits) and any(one.isdigit() for one in digits):
        return TYPED_DIGITS_MIN <= len(digits) < 2 * size
    return len(text.strip().encode("utf-8", "replace")) >= TYPED_BYTES_MIN and bool(cleaned(text))


def _reads_as_id(name: str) -> bool:
    """A name such as `9f3e4c21` would pass for somebody else's id. `Ada` and `Cafe` are names."""
    digits = name.casefold().rstrip("…. ")
    is_hex = len(digits) >= TYPED_DIGITS_MIN and _HEX.fullmatch(digits) is not None
    is_long = len(digits) >= SHOWN_DIGITS_MIN or any(one.isdigit() for one in digits)
    return name.casefold().startswith("did:") or (is_hex and is_long)
