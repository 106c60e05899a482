"""Parse and grant SMART v2 scopes such as `patient/Observation.rs`.

Requested scopes are narrowed to the client's registration and the endpoint's capabilities. A scope that could only
be granted more widely than requested, such as one with a search restriction, is rejected.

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
"""The supported scopes that do not name a resource."""
PURPOSE: Final = "purpose_of_use="
"""The prefix of a Consilium-specific scope, followed by an HL7 PurposeOfUse code."""

ALL: Final = "*"
PATIENT: Final = "patient"
USER: Final = "user"
SYSTEM: Final = "system"
RECORDS: Final = "cruds"
SERVED: Final[Mapping[str, str]] = {"AuditEvent": "rs", "Consent": "crds", "Patient": "crus"}
"""The supported interactions by type. Other types support RECORDS."""
SERVED_TO_SYSTEMS: Final[Mapping[str, str]] = {**SERVED, "Group": "ruds", "List": "ruds"}
"""The supported interactions for `system` scopes, which can also maintain patient lists."""

_RESOURCE: Final = re.compile(r"(patient|user|system)/(\*|[A-Z][A-Za-z]{1,63})\.([^?]*)(\?.*)?")
_LETTERS: Final = re.compile(r"c?r?u?d?s?")
_VERSION_1: Final[Mapping[str, str]] = {"read": "rs", "write": "cud", "*": "cruds"}
"""Maps SMART v1 permissions to v2. Granted scopes are always reported in v2 form."""


class BadScope(ValueError):
    """An invalid or unsupported scope. The message names it."""


@dataclass(frozen=True, slots=True)
class ResourceScope:
    """A resource scope: its context (`patient`, `user` or `system`), resource type and `cruds` letters."""

    whose: str
    type: str
    letters: str

    def __str__(self) -> str:
        return f"{self.whose}/{self.type}.{self.letters}"


@dataclass(frozen=True, slots=True)
class ScopeSet:
    """A parsed set of scopes, which implements `Scopes`. `plain` holds those that name no resource."""

    plain: tuple[str, ...] = ()
    rights: tuple[ResourceScope, ...] = ()
    purpose: str | None = None

    def may(self, interaction: str, resource_type: str) -> bool:
        """Return whether an interaction is both supported for the type and covered by a scope."""
        if interaction not in SERVED_TO_SYSTEMS.get(resource_type, RECORDS):
            return False
        # Only a service may change a patient list, although a user's `*.ud` covers every type.
        needs_system = interaction in "ud" and resource_type in SERVED_TO_SYSTEMS.keys() - SERVED.keys()
        rights = [one for one in self.rights if one.whose == SYSTEM or not needs_system]
        return any(interaction in one.letters and one.type in (ALL, resource_type) for one in rights)

    def concerns(self, whose: str) -> bool:
        """Return whether any resource scope has this context: `patient`, `user` or `system`."""
        return any(one.whose == whose for one in self.rights)

    def asked_by(self, *, is_service: bool) -> ScopeSet:
        """Return only the scopes that apply to a backend service, or only those that apply to a user."""
        rights = tuple(one for one in self.rights if (one.whose == SYSTEM) is is_service)
        return ScopeSet(() if is_service else self.plain, rights, self.purpose)

    def __str__(self) -> str:
        purpose = [] if self.purpose is None else [f"{PURPOSE}{self.purpose}"]
        return " ".join([*self.plain, *map(str, self.rights), *purpose])


def read(text: str) -> ScopeSet:
    """Parse a scope string, ignoring unknown non-resource scopes. Raises BadScope."""
    if len(text) > SCOPE_CHARS_MAX or len(words := text.split()) > WORDS_MAX:
        raise BadScope(f"The limit is {WORDS_MAX} scopes and {SCOPE_CHARS_MAX} characters.")
    plain: dict[str, None] = {}
    rights: dict[ResourceScope, None] = {}
    purpose: str | None = None
    for word in words:
        if word == OFFLINE:
            # Access must end when the user's session ends, so offline access is downgraded.
            plain[ONLINE] = None
        elif word in PLAIN:
            plain[word] = None
        elif word.startswith(PURPOSE):
            if purpose is not None:
                raise BadScope(f"{word}: a token can have only one purpose.")
            purpose = _purpose(word)
        elif "/" in word and word.partition("/")[0] in (PATIENT, USER, SYSTEM):
            rights[_right(word)] = None
    return ScopeSet(tuple(plain), tuple(rights), purpose)


def grant(asked: ScopeSet, allowed: ScopeSet, purposes: Iterable[str] = (TREATMENT,)) -> ScopeSet:
    """Narrow the requested scopes to the allowed ones. The first of `purposes` is the default. Raises BadScope."""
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
    return ScopeSet(plain, tuple(one for one in rights if not _is_covered(one, rights)), purpose)


def _is_covered(right: ResourceScope, rights: Iterable[ResourceScope]) -> bool:
    """Return whether another scope on the same resources is strictly broader."""
    return any(
        (one.whose, one.type) == (right.whose, right.type) and set(right.letters) < set(one.letters)
        for one in rights
    )


def _common(one: ResourceScope, other: ResourceScope) -> list[ResourceScope]:
    """Return the intersection of two scopes, limited to supported interactions."""
    if ALL not in (one.type, other.type) and one.type != other.type:
        return []
    kind = other.type if one.type == ALL else one.type
    letters = [letter for letter in one.letters if letter in other.letters]
    special = SERVED_TO_SYSTEMS if one.whose == SYSTEM else SERVED
    kept = "".join(letter for letter in letters if letter in special.get(kind, RECORDS))
    return [ResourceScope(one.whose, kind, kept)] if kept else []


def _right(word: str) -> ResourceScope:
    found = _RESOURCE.fullmatch(word)
    if found is None:
        raise BadScope(f"{word}: expected a scope such as patient/Observation.rs")
    whose, kind, letters, restriction = found.groups()
    letters = _VERSION_1.get(letters, letters)
    if not letters or not _LETTERS.fullmatch(letters):
        raise BadScope(f"{word}: the permissions after the dot must be letters of cruds, in that order.")
    if restriction:
        raise BadScope(
            f"{word}: the restriction {restriction} is not supported. Request {whose}/{kind}.{letters}"
        )
    return ResourceScope(whose, kind, letters)


def _purpose(word: str) -> str:
    code = word.removeprefix(PURPOSE).rpartition("|")[2]
    if code not in PURPOSES:
        raise BadScope(f"{word}: not an HL7 PurposeOfUse code.")
    return code
