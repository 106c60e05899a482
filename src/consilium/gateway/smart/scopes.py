"""Parse and grant SMART scopes such as `patient/Observation.rs?category=laboratory` or `patient/*.read`.

Requested scopes are narrowed to the client's registration and the endpoint's capabilities. A scope that the endpoint
cannot enforce is left out of the grant, and is never granted more widely than requested.

Source: SMART App Launch 2.2.0, scopes-and-launch-context.html.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from consilium.contracts.kernel.purposes import PURPOSES
from consilium.formats.fhir.definitions import resource_types
from consilium.gateway.charts.chart import Entry
from consilium.gateway.core.requester import TREATMENT
from consilium.gateway.smart.restrictions import Restriction, criteria, matches

SCOPE_CHARS_MAX: Final = 8_192
WORDS_MAX: Final = 256

LAUNCH: Final = "launch"
LAUNCH_PATIENT: Final = "launch/patient"
LAUNCH_ENCOUNTER: Final = "launch/encounter"
OPENID: Final = "openid"
FHIR_USER: Final = "fhirUser"
ONLINE: Final = "online_access"
OFFLINE: Final = "offline_access"
PLAIN: Final = (LAUNCH, LAUNCH_PATIENT, LAUNCH_ENCOUNTER, OPENID, FHIR_USER, ONLINE, OFFLINE)
"""The supported scopes that do not name a resource."""
PURPOSE: Final = "purpose_of_use="
"""The prefix of a Consilium-specific scope, followed by an HL7 PurposeOfUse code."""
PERMISSION: Final = "__"
"""The prefix of a scope for an application's routes, such as `__claims.submit`. SMART reserves it for extensions."""

ALL: Final = "*"
PATIENT: Final = "patient"
USER: Final = "user"
SYSTEM: Final = "system"
RECORDS: Final = "cruds"
READS: Final = "rs"
SERVED: Final[Mapping[str, str]] = {"AuditEvent": "rs", "Consent": "crds", "Patient": "crus"}
"""The supported interactions by type. Other types support RECORDS."""
SERVED_TO_SYSTEMS: Final[Mapping[str, str]] = {**SERVED, "Group": "ruds", "List": "cruds"}
"""The supported interactions for `system` scopes, which can also maintain patient lists."""

_RESOURCE: Final = re.compile(r"(patient|user|system)/(\*|[A-Z][A-Za-z]{1,63})\.([^?]*)(?:\?(.*))?")
_PERMISSION: Final = re.compile(rf"{PERMISSION}[a-z][a-z0-9_]{{0,31}}\.[a-z][a-z0-9-]{{0,31}}")
_LETTERS: Final = re.compile(r"c?r?u?d?s?")
_VERSION_1: Final[Mapping[str, str]] = {"read": "rs", "write": "cud", "*": "cruds"}
"""Maps SMART v1 permissions to v2."""
_VERSION_1_NAMES: Final = {letters: name for name, letters in _VERSION_1.items()}


class BadScope(ValueError):
    """An invalid or unsupported scope. The message names it."""


@dataclass(frozen=True, slots=True)
class ResourceScope:
    """A resource scope: its context (`patient`, `user` or `system`), resource type, `cruds` letters and restriction.

    A scope that was requested in v1 syntax is reported in that syntax, if it can express the granted letters.
    """

    whose: str
    type: str
    letters: str
    restriction: Restriction = ()
    is_version_1: bool = field(default=False, compare=False)

    def includes(self, other: ResourceScope) -> bool:
        """Return whether this scope allows everything that the other allows."""
        return (
            self.whose == other.whose
            and self.type in (ALL, other.type)
            and set(other.letters) <= set(self.letters)
            and set(self.restriction) <= set(other.restriction)
        )

    def __str__(self) -> str:
        text = f"{self.whose}/{self.type}."
        if self.restriction:
            return f"{text}{self.letters}?{'&'.join(self.restriction)}"
        return text + (
            _VERSION_1_NAMES.get(self.letters, self.letters) if self.is_version_1 else self.letters
        )


@dataclass(frozen=True, slots=True)
class ScopeSet:
    """A parsed set of scopes, which implements `Scopes`.

    `plain` holds those that name no resource, and `dropped` says why each unsupported scope was left out.
    `permissions` holds the scopes for applications' routes, which no resource scope implies.
    """

    plain: tuple[str, ...] = ()
    rights: tuple[ResourceScope, ...] = ()
    purpose: str | None = None
    dropped: tuple[str, ...] = ()
    permissions: tuple[str, ...] = ()

    @property
    def restrictions(self) -> tuple[str, ...]:
        """The scopes for each resource type that has a granular scope, in a fixed order."""
        restricted = {one.type for one in self.rights if one.restriction}
        if not restricted:
            return ()
        return tuple(sorted(str(one) for one in self.rights if one.type in (ALL, *restricted)))

    def restricts(self, resource_type: str) -> bool:
        """Return whether granular scopes limit reading or searching to some resources of a type."""
        return any(one and all(one) for one in self._alternatives(resource_type))

    def covers(self, entry: Entry) -> bool:
        """Return whether the granular scopes allow a resource.

        Reads and searches share one view of a chart. If their restrictions differ, a resource must match both.
        """
        return all(
            not alternatives or any(matches(entry, one) for one in alternatives)
            for alternatives in self._alternatives(entry.type)
        )

    def _alternatives(self, resource_type: str) -> set[frozenset[Restriction]]:
        """Return the restrictions of a type's read scopes, and those of its search scopes."""
        rights = [one for one in self.rights if one.type in (ALL, resource_type)]
        return {frozenset(one.restriction for one in rights if letter in one.letters) for letter in READS}

    def may(self, interaction: str, resource_type: str) -> bool:
        """Return whether an interaction is both supported for the type and covered by a scope."""
        if interaction not in SERVED_TO_SYSTEMS.get(resource_type, RECORDS):
            return False
        # Only a service may change a patient list, although a user's `*.ud` covers every type.
        needs_system = interaction in "ud" and resource_type in SERVED_TO_SYSTEMS.keys() - SERVED.keys()
        rights = [one for one in self.rights if one.whose == SYSTEM or not needs_system]
        return any(interaction in one.letters and one.type in (ALL, resource_type) for one in rights)

    def narrowed_to(self, scope: str) -> ScopeSet | None:
        """Return the scopes in a text, or None if they allow reading anything that this set does not.

        An empty text stands for unknown scopes, which only granular scopes fail to include.
        """
        if not scope:
            return None if self.restrictions else self
        narrower = read(scope)
        is_included = all(
            any(given.includes(replace(one, whose=given.whose, letters=letter)) for given in self.rights)
            for one in narrower.rights
            for letter in one.letters
            if letter in READS
        )
        return narrower if is_included else None

    def concerns(self, whose: str) -> bool:
        """Return whether any resource scope has this context: `patient`, `user` or `system`."""
        return any(one.whose == whose for one in self.rights)

    def asked_by(self, *, is_service: bool) -> ScopeSet:
        """Return only the scopes that apply to a backend service, or only those that apply to a user."""
        rights = tuple(one for one in self.rights if (one.whose == SYSTEM) is is_service)
        return ScopeSet(() if is_service else self.plain, rights, self.purpose, permissions=self.permissions)

    def __str__(self) -> str:
        purpose = [] if self.purpose is None else [f"{PURPOSE}{self.purpose}"]
        return " ".join([*self.plain, *map(str, self.rights), *self.permissions, *purpose])


def read(text: str) -> ScopeSet:
    """Parse a scope string, and leave out the unsupported scopes.

    Raises:
        BadScope: If the text is too long or has an invalid purpose. Dropping a purpose would select another one.
    """
    if len(text) > SCOPE_CHARS_MAX or len(words := text.split()) > WORDS_MAX:
        raise BadScope(f"The limit is {WORDS_MAX} scopes and {SCOPE_CHARS_MAX} characters.")
    plain: dict[str, None] = {}
    rights: dict[ResourceScope, None] = {}
    dropped: list[str] = []
    purpose: str | None = None
    for word in words:
        if word in PLAIN:
            plain[word] = None
        elif word.startswith(PURPOSE):
            if purpose is not None:
                raise BadScope(f"{word}: a token can have only one purpose.")
            purpose = _purpose(word)
        elif "/" in word and word.partition("/")[0] in (PATIENT, USER, SYSTEM):
            try:
                rights[_right(word)] = None
            except ValueError as error:
                dropped.append(f"{word}: {error}.")
    permissions = tuple(dict.fromkeys(filter(_PERMISSION.fullmatch, words)))
    return ScopeSet(tuple(plain), tuple(rights), purpose, tuple(dropped), permissions)


def grant(asked: ScopeSet, allowed: ScopeSet, purposes: Iterable[str] = (TREATMENT,)) -> ScopeSet:
    """Narrow the requested scopes to the allowed ones. The first of `purposes` is the default. Raises BadScope.

    If offline access is requested and not allowed, online access takes its place.
    """
    usual, *others = purposes
    purpose = asked.purpose or usual
    if purpose not in (usual, *others):
        raise BadScope(f"{PURPOSE}{purpose}: the application is not registered for this purpose.")
    wanted = (ONLINE if one == OFFLINE and one not in allowed.plain else one for one in asked.plain)
    plain = tuple(one for one in dict.fromkeys(wanted) if one in allowed.plain)
    rights = (right for one in asked.rights for given in allowed.rights for right in _common(one, given))
    permissions = tuple(one for one in asked.permissions if one in allowed.permissions)
    return ScopeSet(plain, _without_redundant(rights), purpose, permissions=permissions)


def beyond(asked: ScopeSet, granted: ScopeSet) -> list[str]:
    """Return the requested scopes that an earlier grant does not include."""
    plain = {*granted.plain, *((OFFLINE,) if ONLINE in granted.plain else ())}
    return [
        *(one for one in asked.plain if one not in plain),
        *(str(one) for one in asked.rights if not any(given.includes(one) for given in granted.rights)),
        *(one for one in asked.permissions if one not in granted.permissions),
        *([f"{PURPOSE}{asked.purpose}"] if asked.purpose not in (None, granted.purpose) else []),
    ]


def _without_redundant(rights: Iterable[ResourceScope]) -> tuple[ResourceScope, ...]:
    """Leave out each scope that another scope for the same type includes. Raises BadScope if too many remain."""
    kept: list[ResourceScope] = []
    for right in rights:
        if not any(one.type == right.type and one.includes(right) for one in kept):
            kept = [*(one for one in kept if not (one.type == right.type and right.includes(one))), right]
        if len(kept) > WORDS_MAX:
            raise BadScope(f"The request would be granted as more than {WORDS_MAX} scopes.")
    return tuple(kept)


def _common(one: ResourceScope, other: ResourceScope) -> list[ResourceScope]:
    """Return the intersection of two scopes, limited to supported interactions."""
    if one.whose != other.whose or (ALL not in (one.type, other.type) and one.type != other.type):
        return []
    kind = other.type if one.type == ALL else one.type
    restriction = tuple(dict.fromkeys((*one.restriction, *other.restriction)))
    served = (
        READS if restriction else (SERVED_TO_SYSTEMS if one.whose == SYSTEM else SERVED).get(kind, RECORDS)
    )
    kept = "".join(letter for letter in one.letters if letter in other.letters and letter in served)
    return [ResourceScope(one.whose, kind, kept, restriction, one.is_version_1)] if kept else []


def _right(word: str) -> ResourceScope:
    """Parse a resource scope. A granular scope keeps only `r` and `s`. Raises ValueError."""
    found = _RESOURCE.fullmatch(word)
    if found is None:
        raise ValueError("expected a scope such as patient/Observation.rs")
    whose, kind, permissions, query = found.groups()
    if kind != ALL and kind not in resource_types():
        raise ValueError(f"FHIR R4 has no resource type {kind}")
    letters = _VERSION_1.get(permissions, permissions)
    if not letters or not _LETTERS.fullmatch(letters):
        raise ValueError("the permissions after the dot must be letters of cruds, in that order")
    if query is None:
        return ResourceScope(whose, kind, letters, is_version_1=permissions in _VERSION_1)
    restriction = tuple(query.split("&"))
    criteria(kind, restriction)
    if not (reads := "".join(letter for letter in letters if letter in READS)):
        raise ValueError("search parameters can restrict only reading and searching")
    return ResourceScope(whose, kind, reads, restriction)


def _purpose(word: str) -> str:
    code = word.removeprefix(PURPOSE).rpartition("|")[2]
    if code not in PURPOSES:
        raise BadScope(f"{word}: not an HL7 PurposeOfUse code.")
    return code
