"""What an application was let do, in SMART's words (version 2): `patient/Observation.rs`.

What somebody asks for is cut to what their application is registered for, and to what the endpoint does at all: a token
never promises more than it opens. What would be granted more widely than it was asked, such as a search restriction
that nobody enforces, is refused by its name.

Source: SMART App Launch 2.2.0, scopes-and-launch-context.html.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from consilium.contracts.kernel.purposes import PURPOSES
from consilium.gateway.core.requester import TREATMENT

SCOPE_CHARS_MAX: Final = 8_192
WORDS_MAX: Final = 256

LAUNCH: Final = "launch"
LAUNCH_PATIENT: Final = "launch/patient"
OPENID: Final = "openid"
FHIR_USER: Final = "fhirUser"
ONLINE: Final = "online_access"
OFFLINE: Final = "offline_access"
PLAIN: Final = (LAUNCH, LAUNCH_PATIENT, OPENID, FHIR_USER, ONLINE)
"""Scopes that name no resource, as they are granted."""
PURPOSE: Final = "purpose_of_use="
"""With a code of HL7's PurposeOfUse behind it. It is no scope of SMART, which has none for this."""

ALL: Final = "*"
PATIENT: Final = "patient"
USER: Final = "user"
SYSTEM: Final = "system"
RECORDS: Final = "crus"
SERVED: Final[Mapping[str, str]] = {"AuditEvent": "rs", "Consent": "crds"}
"""What the endpoint does with resources of a type; with all others, RECORDS."""
SERVED_TO_SYSTEMS: Final[Mapping[str, str]] = {**SERVED, "Group": "ruds", "List": "ruds"}
"""The same for a `system`, which keeps the hospital's lists."""

_RESOURCE: Final = re.compile(r"(patient|user|system)/(\*|[A-Z][A-Za-z]{1,63})\.([^?]*)(\?.*)?")
_LETTERS: Final = re.compile(r"c?r?u?d?s?")
_VERSION_1: Final[Mapping[str, str]] = {"read": "rs", "write": "cud", "*": "cruds"}
"""What older applications ask for, and what that means in version 2, in which they are told what they got."""


class BadScope(ValueError):
    """A scope that is refused, with a sentence that names it."""


@dataclass(frozen=True, slots=True)
class Right:
    """One scope on resources: whose (`patient`, `user`, `system`), of which type, and the letters of `cruds`."""

    whose: str
    type: str
    letters: str

    def __str__(self) -> str:
        return f"{self.whose}/{self.type}.{self.letters}"


@dataclass(frozen=True, slots=True)
class Granted:
    """Implements `asking.Scopes`. `plain` are the scopes that name no resource."""

    plain: tuple[str, ...] = ()
    rights: tuple[Right, ...] = ()
    purpose: str | None = None

    def may(self, interaction: str, resource_type: str) -> bool:
        """See `asking.Scopes`. A scope on all types is one on what is done with each of them."""
        if interaction not in SERVED_TO_SYSTEMS.get(resource_type, RECORDS):
            return False
        return any(interaction in one.letters and one.type in (ALL, resource_type) for one in self.rights)

    def concerns(self, whose: str) -> bool:
        """Whether a scope is about the resources of a `patient`, a `user` or a `system`."""
        return any(one.whose == whose for one in self.rights)

    def asked_by(self, *, is_service: bool) -> Granted:
        """Without what a service has no use for, or a person."""
        rights = tuple(one for one in self.rights if (one.whose == SYSTEM) is is_service)
        return Granted(() if is_service else self.plain, rights, self.purpose)

    def __str__(self) -> str:
        purpose = [] if self.purpose is None else [f"{PURPOSE}{self.purpose}"]
        return " ".join([*self.plain, *map(str, self.rights), *purpose])


def read(text: str) -> Granted:
    """Scopes as they were asked for, or as an application is registered. What no server need know is left out. Raises
    BadScope."""
    if len(text) > SCOPE_CHARS_MAX or len(words := text.split()) > WORDS_MAX:
        raise BadScope(f"At most {WORDS_MAX} scopes of together {SCOPE_CHARS_MAX} characters are read.")
    plain: dict[str, None] = {}
    rights: dict[Right, None] = {}
    purpose: str | None = None
    for word in words:
        if word == OFFLINE:
            # nobody reads in the name of a person who has left: access lasts as long as the person is there
            plain[ONLINE] = None
        elif word in PLAIN:
            plain[word] = None
        elif word.startswith(PURPOSE):
            if purpose is not None:
                raise BadScope(f"{word}: a token has one purpose.")
            purpose = _purpose(word)
        elif "/" in word and word.partition("/")[0] in (PATIENT, USER, SYSTEM):
            rights[_right(word)] = None
    return Granted(tuple(plain), tuple(rights), purpose)


def grant(asked: Granted, allowed: Granted, purposes: Iterable[str] = (TREATMENT,)) -> Granted:
    """What is asked for, as far as the registration allows it. `purposes` are those that the application may name, its
    usual one first. Raises BadScope."""
    usual, *others = purposes
    purpose = asked.purpose or usual
    if purpose not in (usual, *others):
        raise BadScope(f"{PURPOSE}{purpose}: the application is not registered for this purpose.")
    rights = {
        right: None
        for one in asked.rights
        for given in allowed.rights
        if one.whose == given.whose
        for right in _common(one, given)
    }
    plain = tuple(one for one in asked.plain if one in allowed.plain)
    return Granted(plain, tuple(one for one in rights if not _is_covered(one, rights)), purpose)


def _is_covered(right: Right, rights: Iterable[Right]) -> bool:
    """Whether another one on the same resources says this and more."""
    return any(
        (one.whose, one.type) == (right.whose, right.type) and set(right.letters) < set(one.letters)
        for one in rights
    )


def _common(one: Right, other: Right) -> list[Right]:
    """What two scopes have in common, as far as it is served."""
    if ALL not in (one.type, other.type) and one.type != other.type:
        return []
    kind = other.type if one.type == ALL else one.type
    letters = [letter for letter in one.letters if letter in other.letters]
    special = SERVED_TO_SYSTEMS if one.whose == SYSTEM else SERVED
    found = [(kind, special.get(kind, RECORDS))]
    if kind == ALL:
        found += [
            (name, "".join(one for one in more if one not in RECORDS)) for name, more in special.items()
        ]
    cut = [(name, "".join(letter for letter in letters if letter in served)) for name, served in found]
    return [Right(one.whose, name, kept) for name, kept in cut if kept]


def _right(word: str) -> Right:
    found = _RESOURCE.fullmatch(word)
    if found is None:
        raise BadScope(f"{word}: expected such as patient/Observation.rs")
    whose, kind, letters, restriction = found.groups()
    letters = _VERSION_1.get(letters, letters)
    if not letters or not _LETTERS.fullmatch(letters):
        raise BadScope(f"{word}: behind the dot stand letters of cruds, in this order.")
    if restriction:
        raise BadScope(
            f"{word}: the restriction {restriction} is not served. Ask for {whose}/{kind}.{letters}"
        )
    return Right(whose, kind, letters)


def _purpose(word: str) -> str:
    code = word.removeprefix(PURPOSE).rpartition("|")[2]
    if code not in PURPOSES:
        raise BadScope(f"{word}: no code of PurposeOfUse of HL7.")
    return code
