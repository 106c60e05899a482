"""Hash a patient's birth date, sex and names so that they can be compared without being stored.

The comparison detects a mistyped, reassigned or borrowed record number. Each account has its own salt. The hashes
can still be brute-forced, so they never leave the institution.

Names match regardless of order, case, accents, titles, omitted middle names and initials, and partial dates match
full ones. A different family name, or "Baby Girl", counts as a difference for an operator to review.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping, Sequence
from hashlib import blake2b
from typing import Any, Final

import msgspec

from consilium.ingest.validation.patient_identifiers import folded
from consilium.ledger.errors import Refused

BIRTH_DATE, SEX, NAME = "Patient.birthDate", "Patient.gender", "Patient.name"
SALT_BYTES: Final = 16
MARK_BYTES: Final = 8
NAMES_MAX: Final = 16
"""The maximum number of names compared per patient."""
WORDS_MAX: Final = 12

_NO_BIRTH_YEAR: Final = 1900
"""Birth years up to this one are placeholders for an unknown date."""
_SEXES: Final = frozenset({"female", "male", "other"})
_SPELLINGS: Final = (
    ("ø", "o"),
    ("œ", "o"),
    ("æ", "a"),
    ("ł", "l"),
    ("đ", "d"),
    ("ð", "d"),
    ("þ", "th"),
    ("ı", "i"),
)
_VOWELS: Final = re.compile(r"(?<=[aou])e|(?<=a)a")
"""Removes the second vowel of transliterations, so that Müller, Mueller and Muller match."""
_TITLES: Final = frozenset(
    {
        *(
            "mr",
            "mrs",
            "ms",
            "miss",
            "mx",
            "sir",
            "dr",
            "prof",
            "professor",
            "med",
            "phd",
            "herr",
            "frau",
            "mme",
        ),
        *("mlle", "sr", "sra", "srta", "sig", "dott", "dhr", "mevr"),
    }
)
_NO_NAMES: Final = frozenset(
    {
        *("unknown", "unk", "unbekannt", "inconnu", "inconnue", "desconocido", "desconocida", "sconosciuto"),
        *("sconosciuta", "onbekend", "desconhecido", "desconhecida", "noname", "anonymous"),
    }
)


class Word(msgspec.Struct, frozen=True, array_like=True):
    """One word of a name: its hash, the hash of its initial, and whether it is only an initial."""

    whole: bytes
    initial: bytes
    single: bool


class Name(msgspec.Struct, frozen=True, array_like=True):
    """A name: its words, and hashes of their concatenation, so that Mary Ann matches Maryann."""

    words: tuple[Word, ...]
    joined: tuple[bytes, ...]


class Traits(msgspec.Struct, frozen=True, array_like=True):
    """A patient's hashed demographics. `born` has a hash for each known precision: year, month and day."""

    salt: bytes
    born: tuple[bytes, ...] = ()
    sex: bytes = b""
    names: tuple[Name, ...] = ()


def read_traits(patient: Mapping[str, Any], salt: bytes) -> Traits:
    """Hash a valid Patient resource's demographics with `salt`."""
    parts = str(patient.get("birthDate", "")).split("-")
    if not parts[0] or int(parts[0]) <= _NO_BIRTH_YEAR:
        parts = []
    born = tuple(_mark(salt, "born", "-".join(parts[: end + 1])) for end in range(len(parts)))
    sex = patient.get("gender")
    return Traits(salt, born, _mark(salt, "sex", sex) if sex in _SEXES else b"", _names(patient, salt))


def differences(known: Traits, told: Traits) -> tuple[str, ...]:
    """Return the elements that conflict, ignoring unknown values. Both arguments must use the same salt."""
    found = []
    if any(one != other for one, other in zip(known.born, told.born, strict=False)):
        found.append(BIRTH_DATE)
    if known.sex and told.sex and known.sex != told.sex:
        found.append(SEX)
    if known.names and told.names and not _share_a_name(known, told):
        found.append(NAME)
    return tuple(found)


def is_another_name(known: Traits, told: Traits, *, by_given_name: bool = False) -> bool:
    """Return whether the names share no word, which suggests another person rather than a changed name.

    With `by_given_name`, only the first given name counts, so that twins differ too.
    """
    if NAME not in differences(known, told):
        return False
    words = {word.whole for name in known.names for word in name.words if not word.single}
    compared = (word for name in told.names for word in (name.words[:1] if by_given_name else name.words))
    return all(word.whole not in words for word in compared)


def agree(known: Traits, told: Traits) -> bool:
    """Return whether name and full birth date are both known and match, and nothing conflicts."""
    days = len(known.born) == len(told.born) == 3
    return days and bool(known.names and told.names) and not differences(known, told)


def something_agrees(known: Traits, told: Traits) -> bool:
    """Return whether the name or the full birth date matches, regardless of conflicts."""
    return (len(known.born) == 3 and known.born == told.born) or (
        bool(known.names and told.names) and _share_a_name(known, told)
    )


def joined(known: Traits, told: Traits) -> Traits:
    """Merge two sets of demographics. Both sets of names are kept, and `told` wins other conflicts."""
    names = [*known.names]
    for name in told.names:
        if not any(_covers(other, name) for other in names):
            names = [other for other in names if not _covers(name, other)] + [name]
    contradicts = BIRTH_DATE in differences(known, told)
    born = told.born if contradicts or len(told.born) > len(known.born) else known.born
    return Traits(known.salt, born, told.sex or known.sex, tuple(names[-NAMES_MAX:]))


def encode(traits: Traits) -> bytes:
    """Encode demographics as MessagePack."""
    return msgspec.msgpack.encode(traits)


def decode(raw: bytes) -> Traits:
    """Decode stored demographics. Raises Refused `records.journal_unusable`."""
    try:
        return msgspec.msgpack.decode(raw, type=Traits)
    except msgspec.DecodeError as error:
        raise Refused("records.journal_unusable", f"the stored demographics are damaged: {error}") from None


def _names(patient: Mapping[str, Any], salt: bytes) -> tuple[Name, ...]:
    told: Sequence[Mapping[str, Any]] = patient.get("name", [])
    # Ignore nicknames if a full name exists, because they match too many people.
    whole = [one for one in told if one.get("family") or one.get("text")] or told
    found: dict[Name, None] = {}
    for one in whole[:NAMES_MAX]:
        given = [text for text in one.get("given", []) if text]
        for parts in ([*given, one.get("family") or ""], [one.get("text") or ""]):
            name = _name(parts, salt)
            if name is not None:
                found[name] = None
    return tuple(found)[:NAMES_MAX]


def _name(parts: Sequence[str], salt: bytes) -> Name | None:
    split = [_words(part) for part in parts]
    words = [word for part in split for word in part]
    if not words or any(word in _NO_NAMES for word in words):
        return None
    turned = [
        *(split[-1] if len(split) > 1 else words[-1:]),
        *(words[: -len(split[-1])] if len(split) > 1 else words[:-1]),
    ]
    return Name(
        tuple(
            Word(_mark(salt, "word", word), _mark(salt, "initial", word[0]), len(word) == 1)
            for word in words[:WORDS_MAX]
        ),
        tuple(_mark(salt, "joined", "".join(order)) for order in (words, turned)),
    )


def _words(text: str) -> list[str]:
    plain = folded(text)
    for written, meant in _SPELLINGS:
        plain = plain.replace(written, meant)
    plain = re.sub(r"['’`ʼ´]", "", plain)
    apart = "".join(one if unicodedata.category(one)[0] in "LNM" else " " for one in plain).split()
    words = [_VOWELS.sub("", word) for word in apart]
    return [word for word in words if word not in _TITLES] or words


def _share_a_name(known: Traits, told: Traits) -> bool:
    return any(
        set(one.joined) & set(other.joined) or _covers(one, other) or _covers(other, one)
        for one in known.names
        for other in told.names
    )


def _covers(whole: Name, part: Name) -> bool:
    """Return whether each word of `part` matches a word of `whole`, in full or by initial."""
    left = list(whole.words)
    for word in sorted(part.words, key=lambda one: one.single):
        match = next((one for one in left if one.whole == word.whole), None) or next(
            (one for one in left if (one.single or word.single) and one.initial == word.initial), None
        )
        if match is None:
            return False
        left.remove(match)
    return True


def _mark(salt: bytes, kind: str, text: str) -> bytes:
    return blake2b(text.encode(), key=salt, digest_size=MARK_BYTES, person=kind.encode()).digest()
