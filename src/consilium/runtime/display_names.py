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
"""The maximum number of combining marks per letter. More would overlap neighbouring lines of text."""
TYPED_DIGITS_MIN: Final = 4
TYPED_BYTES_MIN: Final = 3
"""The minimum length of a name or id prefix. Shorter input is treated as a typing error."""
SHOWN_DIGITS_MIN: Final = 8
NEAR_MAX: Final = 3

UNVOUCHED: Final = "?"
"""The suffix of a name that no other party vouches for."""

_HEX: Final = re.compile(r"[0-9a-f]+")
_INVISIBLE: Final = re.compile(
    r"[\u034f\u115f\u1160\u17b4\u17b5\u2800\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]"
)
"""Invisible characters that Unicode classifies as letters, symbols or marks."""
_LOOKALIKES: Final = str.maketrans(
    {
        ord(lookalike): latin
        for latin, lookalikes in {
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
        for lookalike in lookalikes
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
    """A name matches no identity, or several. `matches` holds the matches, and `similar_names` holds similar names."""

    def __init__(self, matches: Sequence[KnownName] = (), similar_names: Sequence[str] = ()) -> None:
        super().__init__()
        self.matches = matches
        self.similar_names = similar_names


def sanitise_name(name: str) -> str:
    """Sanitise a name for display on one line, removing invisible and control characters.

    Returns an empty string if nothing remains or the name looks like an id.
    """
    visible_chars: list[str] = []
    mark_count = 0
    for character in _INVISIBLE.sub("", unicodedata.normalize("NFC", name[:RAW_NAME_CHARS_MAX])):
        category = unicodedata.category(character)
        mark_count = mark_count + 1 if category[0] == "M" else 0
        if category[0] == "Z" or character in "\t\n\r":
            visible_chars.append(" ")
        elif category[0] != "C" and mark_count <= MARKS_MAX:
            visible_chars.append(character)
    display_name = " ".join("".join(visible_chars).split())[:NAME_CHARS_MAX].rstrip()
    return "" if _looks_like_id(display_name) else display_name


def full_name(known_name: KnownName) -> str:
    """Format a name with its institution, if any: `Dr. Ada Miller, West Hospital`."""
    return ", ".join(
        part for part in map(sanitise_name, (known_name.name, known_name.at, known_name.network)) if part
    )


def visual_skeleton(name: str) -> str:
    """Return a name's visual skeleton, which is equal for names that look alike."""
    decomposed_name = unicodedata.normalize("NFKD", sanitise_name(name)).casefold().translate(_LOOKALIKES)
    letters = "".join(character for character in decomposed_name if character.isalnum())
    return letters or sanitise_name(name)


class NameIndex:
    """An index of the locally known ids and names. If an id has several names, the first one added is shown."""

    def __init__(self, known_names: Iterable[KnownName] = ()) -> None:
        self._hex_ids_by_size: dict[int, list[str]] = {}
        self._names_by_id: dict[bytes, KnownName] = {}
        self._names_by_skeleton: dict[str, dict[bytes, KnownName]] = {}
        for known_name in known_names:
            self.add(known_name)

    def add(self, known_name: KnownName) -> None:
        """Index an identity, so that it can be found by a prefix of its id and, if it has one, by its name."""
        hex_id, hex_ids = known_name.id.hex(), self._hex_ids_by_size.setdefault(len(known_name.id), [])
        index = bisect_left(hex_ids, hex_id)
        if hex_ids[index : index + 1] != [hex_id]:
            hex_ids.insert(index, hex_id)
        if not sanitise_name(known_name.name):
            return
        self._names_by_id.setdefault(known_name.id, known_name)
        # Index additional names too, so that an impostor is detected under the name that it claims.
        self._names_by_skeleton.setdefault(visual_skeleton(known_name.name), {}).setdefault(
            known_name.id, known_name
        )

    def named_entries(self) -> list[KnownName]:
        """Return all entries that have a name, sorted by name."""
        return sorted(
            self._names_by_id.values(),
            key=lambda known_name: (sanitise_name(known_name.name).casefold(), known_name.id),
        )

    def resolve(self, text: str, id_bytes: int) -> KnownName:
        """Resolve a name or the prefix of an id that is `id_bytes` long.

        Raises `UnresolvedName` unless exactly one entry matches.
        """
        name_matches = {id_: match for id_, match in self._namesakes(text).items() if len(id_) == id_bytes}
        user_chosen = [match for match in name_matches.values() if match.is_own]
        matches_by_id = {match.id: match for match in user_chosen} if len(user_chosen) == 1 else name_matches
        matches_by_id |= {match.id: match for match in self._match_id_prefix(text, id_bytes)}
        if len(matches_by_id) != 1:
            raise UnresolvedName(
                list(matches_by_id.values()), [] if matches_by_id else self._similar_names(text)
            )
        return next(iter(matches_by_id.values()))

    def namesakes(self, known_name: KnownName) -> list[KnownName]:
        """Return the other entries whose names look the same as this one's."""
        return [
            namesake for namesake in self._namesakes(known_name.name).values() if namesake.id != known_name.id
        ]

    def called(self, identifier: bytes) -> str:
        """Return an id's display name, or an empty string. An ambiguous name is followed by the id's prefix."""
        known_name = self._names_by_id.get(identifier)
        if known_name is None:
            return ""
        suffix = "" if known_name.voucher else UNVOUCHED
        display_name = f"{full_name(known_name)}{suffix}"
        return f"{display_name} ({self.short(identifier)})" if self.namesakes(known_name) else display_name

    def short(self, identifier: bytes) -> str:
        """Return the shortest prefix, of at least SHOWN_DIGITS_MIN digits, that is unique among known ids of the same
        size.
        """
        hex_id, hex_ids = identifier.hex(), self._hex_ids_by_size.get(len(identifier), [])
        index = bisect_left(hex_ids, hex_id)
        neighbours = (
            neighbour for neighbour in hex_ids[max(0, index - 1) : index + 2] if neighbour != hex_id
        )
        length = SHOWN_DIGITS_MIN
        for neighbour in neighbours:
            while neighbour[:length] == hex_id[:length]:
                length += 1
        return hex_id[:length]

    def _namesakes(self, text: str) -> dict[bytes, KnownName]:
        return self._names_by_skeleton.get(visual_skeleton(text), {}) if sanitise_name(text) else {}

    def _match_id_prefix(self, text: str, id_bytes: int) -> list[KnownName]:
        digits = text.strip().rstrip("…").lower()
        if len(digits) < TYPED_DIGITS_MIN or not _HEX.fullmatch(digits):
            return []
        hex_ids, matches = self._hex_ids_by_size.get(id_bytes, []), []
        for hex_id in islice(hex_ids, bisect_left(hex_ids, digits), None):
            if not hex_id.startswith(digits):
                break
            identifier = bytes.fromhex(hex_id)
            matches.append(self._names_by_id.get(identifier, KnownName(identifier)))
        return matches

    def _similar_names(self, text: str) -> list[str]:
        skeletons = difflib.get_close_matches(visual_skeleton(text), self._names_by_skeleton, NEAR_MAX)
        return [
            sanitise_name(next(iter(self._names_by_skeleton[skeleton].values())).name)
            for skeleton in skeletons
        ]


def may_be_known(text: str, id_bytes: int) -> bool:
    """Return whether the text could be a name or id prefix, so that invalid input causes no lookup."""
    digits = text.strip().rstrip("…").lower()
    if _HEX.fullmatch(digits) and (
        len(digits) >= SHOWN_DIGITS_MIN or any(character.isdigit() for character in digits)
    ):
        return TYPED_DIGITS_MIN <= len(digits) < 2 * id_bytes
    return len(text.strip().encode("utf-8", "replace")) >= TYPED_BYTES_MIN and bool(sanitise_name(text))


def _looks_like_id(name: str) -> bool:
    """Return whether a name, such as `9f3e4c21`, could be mistaken for an id. `Ada` and `Cafe` are valid names."""
    digits = name.casefold().rstrip("…. ")
    is_hex = len(digits) >= TYPED_DIGITS_MIN and _HEX.fullmatch(digits) is not None
    is_long = len(digits) >= SHOWN_DIGITS_MIN or any(character.isdigit() for character in digits)
    return name.casefold().startswith("did:") or (is_hex and is_long)
