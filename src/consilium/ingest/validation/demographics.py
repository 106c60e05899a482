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
DIFFERENCES_MAX: Final = 1
"""The number of demographic fields that may differ under one record number, to allow for name changes and typos."""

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
_NO_MIDDLE_NAME: Final = frozenset({"nmi", "nmn"})
"""The abbreviations that some registration systems put in place of a missing middle name or initial."""
_NEWBORN_WORDS: Final = ("baby", "babyboy", "babygirl", "boy", "girl", "infant", "newborn")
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
    birth_hashes = tuple(_salted_hash(salt, "born", "-".join(parts[: end + 1])) for end in range(len(parts)))
    sex = patient.get("gender")
    return Traits(
        salt, birth_hashes, _salted_hash(salt, "sex", sex) if sex in _SEXES else b"", _names(patient, salt)
    )


def differences(stored_traits: Traits, incoming_traits: Traits) -> tuple[str, ...]:
    """Return the elements that conflict, ignoring unknown values. Both arguments must use the same salt."""
    differing_elements = []
    if any(
        stored_hash != incoming_hash
        for stored_hash, incoming_hash in zip(stored_traits.born, incoming_traits.born, strict=False)
    ):
        differing_elements.append(BIRTH_DATE)
    if stored_traits.sex and incoming_traits.sex and stored_traits.sex != incoming_traits.sex:
        differing_elements.append(SEX)
    if stored_traits.names and incoming_traits.names and not _share_a_name(stored_traits, incoming_traits):
        differing_elements.append(NAME)
    return tuple(differing_elements)


def is_another_person(stored_traits: Traits, incoming_traits: Traits, *, may_rename: bool) -> bool:
    """Return whether demographics under a known record number may be someone else's, so that a person must decide.

    Twins differ only in their given names. Those may therefore change only if the source `may_rename` the patient, as
    an ADT message and an update of the source's own Patient do. Even then, one word of the name must stay.
    """
    differing_elements = differences(stored_traits, incoming_traits)
    if len(differing_elements) > DIFFERENCES_MAX:
        return True
    if NAME not in differing_elements:
        return False
    stored_words = {word.whole for name in stored_traits.names for word in name.words if not word.single}
    if may_rename:
        return all(word.whole not in stored_words for name in incoming_traits.names for word in name.words)
    # Only a new family name is accepted. Under a known one, the difference is in the given names, as in "Baby B".
    return all(
        name.words[0].whole not in stored_words or name.words[-1].whole in stored_words
        for name in incoming_traits.names
    )


def names_a_newborn(stored_traits: Traits, incoming_traits: Traits) -> bool:
    """Return whether a patient who has only had a placeholder such as "Baby Girl" now gets a real name."""
    placeholders = {_salted_hash(stored_traits.salt, "word", word) for word in _NEWBORN_WORDS}

    def is_placeholder(name: Name) -> bool:
        return any(word.whole in placeholders for word in name.words)

    return all(map(is_placeholder, stored_traits.names)) and not any(
        map(is_placeholder, incoming_traits.names)
    )


def agree(stored_traits: Traits, incoming_traits: Traits) -> bool:
    """Return whether name and full birth date are both known and match, and nothing conflicts."""
    has_full_dates = len(stored_traits.born) == len(incoming_traits.born) == 3
    return (
        has_full_dates
        and bool(stored_traits.names and incoming_traits.names)
        and not differences(stored_traits, incoming_traits)
    )


def something_agrees(stored_traits: Traits, incoming_traits: Traits) -> bool:
    """Return whether the name or the full birth date matches, regardless of conflicts."""
    return (len(stored_traits.born) == 3 and stored_traits.born == incoming_traits.born) or (
        bool(stored_traits.names and incoming_traits.names) and _share_a_name(stored_traits, incoming_traits)
    )


def joined(stored_traits: Traits, incoming_traits: Traits) -> Traits:
    """Merge two sets of demographics. Both sets of names are kept, and `incoming_traits` wins other conflicts."""
    names = [*stored_traits.names]
    for name in incoming_traits.names:
        if not any(_covers(existing_name, name) for existing_name in names):
            names = [existing_name for existing_name in names if not _covers(name, existing_name)] + [name]
    contradicts = BIRTH_DATE in differences(stored_traits, incoming_traits)
    birth_hashes = (
        incoming_traits.born
        if contradicts or len(incoming_traits.born) > len(stored_traits.born)
        else stored_traits.born
    )
    return Traits(
        stored_traits.salt, birth_hashes, incoming_traits.sex or stored_traits.sex, tuple(names[-NAMES_MAX:])
    )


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
    all_names: Sequence[Mapping[str, Any]] = patient.get("name", [])
    # Ignore nicknames if a full name exists, because they match too many people.
    full_names = [
        human_name for human_name in all_names if human_name.get("family") or human_name.get("text")
    ] or all_names
    hashed_names: dict[Name, None] = {}
    for human_name in full_names[:NAMES_MAX]:
        given = [text for text in human_name.get("given", []) if text]
        given[1:] = [text for text in given[1:] if text.casefold() not in _NO_MIDDLE_NAME]
        for parts in ([*given, human_name.get("family") or ""], [human_name.get("text") or ""]):
            name = _name(parts, salt)
            if name is not None:
                hashed_names[name] = None
    return tuple(hashed_names)[:NAMES_MAX]


def _name(parts: Sequence[str], salt: bytes) -> Name | None:
    words_by_part = [_words(part) for part in parts]
    words = [word for part in words_by_part for word in part]
    if not words or any(word in _NO_NAMES for word in words):
        return None
    rotated_words = [
        *(words_by_part[-1] if len(words_by_part) > 1 else words[-1:]),
        *(words[: -len(words_by_part[-1])] if len(words_by_part) > 1 else words[:-1]),
    ]
    return Name(
        tuple(
            Word(_salted_hash(salt, "word", word), _salted_hash(salt, "initial", word[0]), len(word) == 1)
            for word in words[:WORDS_MAX]
        ),
        tuple(_salted_hash(salt, "joined", "".join(order)) for order in (words, rotated_words)),
    )


def _words(text: str) -> list[str]:
    folded_text = folded(text)
    for letter, replacement in _SPELLINGS:
        folded_text = folded_text.replace(letter, replacement)
    folded_text = re.sub(r"['’`ʼ´]", "", folded_text)
    raw_words = "".join(
        character if unicodedata.category(character)[0] in "LNM" else " " for character in folded_text
    ).split()
    words = [_VOWELS.sub("", word) for word in raw_words]
    return [word for word in words if word not in _TITLES] or words


def _share_a_name(stored_traits: Traits, incoming_traits: Traits) -> bool:
    return any(
        set(stored_name.joined) & set(incoming_name.joined)
        or _covers(stored_name, incoming_name)
        or _covers(incoming_name, stored_name)
        for stored_name in stored_traits.names
        for incoming_name in incoming_traits.names
    )


def _covers(full_name: Name, partial_name: Name) -> bool:
    """Return whether each word of `partial_name` matches a word of `full_name`, in full or by initial."""
    if _leads_with_own_word(full_name, partial_name) and _leads_with_own_word(partial_name, full_name):
        return False  # A middle initial must not match a twin's given name, as in Ava E. Lund and Eva Lund.
    unmatched_words = list(full_name.words)
    for word in sorted(partial_name.words, key=lambda name_word: name_word.single):
        match = next(
            (name_word for name_word in unmatched_words if name_word.whole == word.whole), None
        ) or next(
            (
                name_word
                for name_word in unmatched_words
                if (name_word.single or word.single) and name_word.initial == word.initial
            ),
            None,
        )
        if match is None:
            return False
        unmatched_words.remove(match)
    return True


def _leads_with_own_word(name: Name, other_name: Name) -> bool:
    """Return whether a name begins with a full word that the other name lacks."""
    first_word = name.words[0]
    return not first_word.single and all(word.whole != first_word.whole for word in other_name.words)


def _salted_hash(salt: bytes, domain: str, text: str) -> bytes:
    return blake2b(text.encode(), key=salt, digest_size=MARK_BYTES, person=domain.encode()).digest()
