"""Hash a patient's birth date, sex and names so that they can be compared without being stored.

The comparison detects a mistyped, reassigned or borrowed record number. Each account has its own salt. The hashes
can still be brute-forced, so they never leave the institution.

Names match regardless of order, case, accents, titles, omitted middle names and initials, and partial dates match
full ones. `check.py` decides what a difference means.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from hashlib import blake2b
from typing import Any, Final

import msgspec

from consilium.formats.person_matching.names import NAMES_MAX, NO_NAMES, WORDS_MAX, generation_of, words_of
from consilium.formats.person_matching.scoring import birth_date_of, birth_order_of, sex_of

BIRTH_DATE, SEX, NAME = "Patient.birthDate", "Patient.gender", "Patient.name"
SALT_BYTES: Final = 16
MARK_BYTES: Final = 8
FORMER_BIRTH_DATES_MAX: Final = 4

_NO_MIDDLE_NAME: Final = frozenset({"nmi", "nmn"})
"""The abbreviations that some registration systems put in place of a missing middle name or initial."""


class HashedWord(msgspec.Struct, frozen=True, array_like=True):
    """One word of a name: its hash, the hash of its initial, and whether it is only an initial."""

    whole: bytes
    initial: bytes
    single: bool


class Name(msgspec.Struct, frozen=True, array_like=True):
    """A name: its words, and hashes of their concatenation, so that Mary Ann matches Maryann."""

    words: tuple[HashedWord, ...]
    joined: tuple[bytes, ...]


class Traits(msgspec.Struct, frozen=True, array_like=True):
    """A patient's hashed demographics. `born` has a hash for each known precision: year, month and day.

    The fields after `names` are optional in the stored form. Earlier releases did not write them, and ignore them.
    """

    salt: bytes
    born: tuple[bytes, ...] = ()
    sex: bytes = b""
    names: tuple[Name, ...] = ()
    generation: bytes = b""
    """The hash of a suffix such as Jr or III."""
    birth_order: bytes = b""
    is_multiple: bool = False
    """Whether the patient is known to be a twin or another child of a multiple birth."""
    former_born: tuple[bytes, ...] = ()
    """The hashes of other full birth dates that a registration or a reviewer gave for this patient."""


def read_traits(patient: Mapping[str, Any], salt: bytes) -> Traits:
    """Hash a valid Patient resource's demographics with `salt`."""
    parts = birth_date_of(patient)
    sex, generation, birth_order = sex_of(patient), generation_of(patient), birth_order_of(patient)
    return Traits(
        salt,
        tuple(salted_hash(salt, "born", "-".join(parts[: end + 1])) for end in range(len(parts))),
        salted_hash(salt, "sex", sex) if sex else b"",
        _names(patient, salt),
        salted_hash(salt, "generation", str(generation)) if generation else b"",
        salted_hash(salt, "order", str(birth_order)) if birth_order else b"",
        birth_order > 1 or patient.get("multipleBirthBoolean") is True,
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


def joined(stored_traits: Traits, incoming_traits: Traits) -> Traits:
    """Merge two sets of demographics. Both sets of names are kept, and `incoming_traits` wins other conflicts."""
    names = [*stored_traits.names]
    for name in incoming_traits.names:
        if not any(covers(existing_name, name) for existing_name in names):
            names = [existing_name for existing_name in names if not covers(name, existing_name)] + [name]
    contradicts = BIRTH_DATE in differences(stored_traits, incoming_traits)
    birth_hashes = (
        incoming_traits.born
        if contradicts or len(incoming_traits.born) > len(stored_traits.born)
        else stored_traits.born
    )
    former_born = dict.fromkeys((*stored_traits.former_born, *stored_traits.born[2:]))
    return Traits(
        stored_traits.salt,
        birth_hashes,
        incoming_traits.sex or stored_traits.sex,
        tuple(names[-NAMES_MAX:]),
        incoming_traits.generation or stored_traits.generation,
        incoming_traits.birth_order or stored_traits.birth_order,
        incoming_traits.is_multiple or stored_traits.is_multiple,
        tuple(born for born in former_born if born not in birth_hashes)[-FORMER_BIRTH_DATES_MAX:],
    )


def _names(patient: Mapping[str, Any], salt: bytes) -> tuple[Name, ...]:
    all_names: Sequence[Mapping[str, Any]] = patient.get("name", [])
    # A given name alone matches too many people, so a registered nickname counts only with the family name.
    full_names = [
        human_name for human_name in all_names if human_name.get("family") or human_name.get("text")
    ] or all_names
    if family := full_names and full_names[0].get("family"):
        full_names = [
            *full_names,
            *({"family": family, **name} for name in all_names if name.get("use") in ("nickname", "usual")),
        ]
    hashed_names: dict[Name, None] = {}
    for human_name in full_names[:NAMES_MAX]:
        given = [text for text in human_name.get("given", []) if text]
        given[1:] = [text for text in given[1:] if text.casefold() not in _NO_MIDDLE_NAME]
        for parts in ([*given, human_name.get("family") or ""], [human_name.get("text") or ""]):
            name = hashed_name(parts, salt)
            if name is not None:
                hashed_names[name] = None
    return tuple(hashed_names)[:NAMES_MAX]


def hashed_name(parts: Sequence[str], salt: bytes) -> Name | None:
    """Hash the parts of one name, with the family name last. Return None for an empty or unknown name."""
    words_by_part = [words_of(part) for part in parts]
    words = [word for part in words_by_part for word in part]
    if not words or any(word in NO_NAMES for word in words):
        return None
    rotated_words = [
        *(words_by_part[-1] if len(words_by_part) > 1 else words[-1:]),
        *(words[: -len(words_by_part[-1])] if len(words_by_part) > 1 else words[:-1]),
    ]
    return Name(
        tuple(
            HashedWord(salted_hash(salt, "word", word), salted_hash(salt, "initial", word[0]), len(word) == 1)
            for word in words[:WORDS_MAX]
        ),
        tuple(salted_hash(salt, "joined", "".join(order)) for order in (words, rotated_words)),
    )


def _share_a_name(stored_traits: Traits, incoming_traits: Traits) -> bool:
    return any(
        is_same_spelling(stored_name, incoming_name)
        for stored_name in stored_traits.names
        for incoming_name in incoming_traits.names
    )


def is_same_spelling(name: Name, other_name: Name) -> bool:
    """Return whether two names differ at most in order, spacing, initials and omitted words."""
    return (
        not set(name.joined).isdisjoint(other_name.joined)
        or covers(name, other_name)
        or covers(other_name, name)
    )


def covers(full_name: Name, partial_name: Name) -> bool:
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


def salted_hash(salt: bytes, domain: str, text: str) -> bytes:
    """Hash one value of a kind that `domain` names."""
    return blake2b(text.encode(), key=salt, digest_size=MARK_BYTES, person=domain.encode()).digest()
