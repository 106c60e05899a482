"""Birth date, sex and name of a patient, as marks that can be compared and not read.

A number can be mistyped, given anew or borrowed; then these three tell that it is another person. Of each only a hash
is kept, under a salt that no two accounts share. Whoever has the hashes and the salt can still try all birth dates and
common names, so they stay where the keys of patients stay: with the institution.

People write the same name in many ways. Its order, capitals, accents, titles, missing middle names and initials make no
difference; nor does a date that is known to the year only. Another family name does, and so does "Baby Girl": that is
for a person to judge.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping, Sequence
from hashlib import blake2b
from typing import Any, Final

import msgspec

from consilium.ingest.validation.patient_identifiers import folded
from consilium.ledger import codec
from consilium.ledger.errors import Refused

BIRTH_DATE, SEX, NAME = "Patient.birthDate", "Patient.gender", "Patient.name"
SALT_BYTES: Final = 16
MARK_BYTES: Final = 8
NAMES_MAX: Final = 16
"""Of one patient: names beyond these are not looked at."""
WORDS_MAX: Final = 12

_NO_BIRTH_YEAR: Final = 1900
"""This year and earlier ones stand in charts of people whose birth date nobody knows."""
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
"""Müller is written Mueller, and Muller: without the second letter all are alike."""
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
    """One word of a name: its mark, that of its first letter, and whether it is no more than that."""

    whole: bytes
    initial: bytes
    single: bool


class Name(msgspec.Struct, frozen=True, array_like=True):
    """A name: its words, and marks of all of them as one: Mary Ann is Maryann."""

    words: tuple[Word, ...]
    joined: tuple[bytes, ...]


class Traits(msgspec.Struct, frozen=True, array_like=True):
    """What is known of a person. `born` are marks of the year, the month and the day, as far as they are known."""

    salt: bytes
    born: tuple[bytes, ...] = ()
    sex: bytes = b""
    names: tuple[Name, ...] = ()


def read_traits(patient: Mapping[str, Any], salt: bytes) -> Traits:
    """The traits that a valid Patient resource tells."""
    parts = str(patient.get("birthDate", "")).split("-")
    if not parts[0] or int(parts[0]) <= _NO_BIRTH_YEAR:
        parts = []
    born = tuple(_mark(salt, "born", "-".join(parts[: end + 1])) for end in range(len(parts)))
    sex = patient.get("gender")
    return Traits(salt, born, _mark(salt, "sex", sex) if sex in _SEXES else b"", _names(patient, salt))


def differences(known: Traits, told: Traits) -> tuple[str, ...]:
    """Which elements of a person differ; what either does not know is no difference. Both have one salt."""
    found = []
    if any(one != other for one, other in zip(known.born, told.born, strict=False)):
        found.append(BIRTH_DATE)
    if known.sex and told.sex and known.sex != told.sex:
        found.append(SEX)
    if known.names and told.names and not _share_a_name(known, told):
        found.append(NAME)
    return tuple(found)


def agree(known: Traits, told: Traits) -> bool:
    """Whether it is known to be the same name and the same day of birth, and nothing differs."""
    days = len(known.born) == len(told.born) == 3
    return days and bool(known.names and told.names) and not differences(known, told)


def something_agrees(known: Traits, told: Traits) -> bool:
    """Whether name or day of birth are known to be the same, whatever else differs."""
    return (len(known.born) == 3 and known.born == told.born) or (
        bool(known.names and told.names) and _share_a_name(known, told)
    )


def joined(known: Traits, told: Traits) -> Traits:
    """What is known of a person of whom both are told. Where they differ, both names count, and the later rest."""
    names = [*known.names]
    for name in told.names:
        if not any(_covers(other, name) for other in names):
            names = [other for other in names if not _covers(name, other)] + [name]
    contradicts = BIRTH_DATE in differences(known, told)
    born = told.born if contradicts or len(told.born) > len(known.born) else known.born
    return Traits(known.salt, born, told.sex or known.sex, tuple(names[-NAMES_MAX:]))


def encode(traits: Traits) -> bytes:
    """The bytes that `decode` reads."""
    return msgspec.msgpack.encode(traits)


def decode(raw: bytes) -> Traits:
    """Read what `encode` wrote. Raises Refused `records.journal_unusable`."""
    try:
        with codec.reading_types:
            return msgspec.msgpack.decode(raw, type=Traits)
    except msgspec.DecodeError as error:
        raise Refused("records.journal_unusable", f"what it knows of a person: {error}") from None


def _names(patient: Mapping[str, Any], salt: bytes) -> tuple[Name, ...]:
    told: Sequence[Mapping[str, Any]] = patient.get("name", [])
    # A name by which somebody is called says little beside a whole one: half the town is called Jo.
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
    """Whether each word of `part` is one of `whole`, or the initial of one, or one is its initial."""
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
