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
from consilium.gateway.protocols.smart.restrictions import Restriction, criteria, matches
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core.requester import TREATMENT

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

    def includes(self, other_scope: ResourceScope) -> bool:
        """Return whether this scope allows everything that the other allows."""
        return (
            self.whose == other_scope.whose
            and self.type in (ALL, other_scope.type)
            and set(other_scope.letters) <= set(self.letters)
            and set(self.restriction) <= set(other_scope.restriction)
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
        """The sorted scopes that apply to any resource type that a granular scope (one with search parameters)
        restricts.
        """
        restricted_types = {right.type for right in self.rights if right.restriction}
        if not restricted_types:
            return ()
        return tuple(sorted(str(right) for right in self.rights if right.type in (ALL, *restricted_types)))

    def restricts(self, resource_type: str) -> bool:
        """Return whether granular scopes limit reading or searching to some resources of a type."""
        return any(alternatives and all(alternatives) for alternatives in self._alternatives(resource_type))

    def covers(self, entry: Entry) -> bool:
        """Return whether the granular scopes allow a resource.

        Reads and searches share one view of a chart. If their restrictions differ, a resource must match both.
        """
        return all(
            not alternatives or any(matches(entry, restriction) for restriction in alternatives)
            for alternatives in self._alternatives(entry.type)
        )

    def _alternatives(self, resource_type: str) -> set[frozenset[Restriction]]:
        """Return the search-parameter restrictions on a resource type: one set from its read scopes and one from its
        search scopes.
        """
        rights = [right for right in self.rights if right.type in (ALL, resource_type)]
        return {
            frozenset(right.restriction for right in rights if letter in right.letters) for letter in READS
        }

    def may(self, interaction: str, resource_type: str) -> bool:
        """Return whether an interaction is both supported for the type and covered by a scope."""
        if interaction not in SERVED_TO_SYSTEMS.get(resource_type, RECORDS):
            return False
        # Only a service may change a patient list, although a user's `*.ud` covers every type.
        needs_system = interaction in "ud" and resource_type in SERVED_TO_SYSTEMS.keys() - SERVED.keys()
        rights = [right for right in self.rights if right.whose == SYSTEM or not needs_system]
        return any(interaction in right.letters and right.type in (ALL, resource_type) for right in rights)

    def narrowed_to(self, scope: str) -> ScopeSet | None:
        """Parse `scope` and return it, or return None if it allows reading anything that this set does not.

        An empty `scope` means that the scopes are unknown. The result is then this set, or None if this set has
        granular scopes.
        """
        if not scope:
            return None if self.restrictions else self
        narrower_scopes = read(scope)
        is_included = all(
            any(
                held_right.includes(replace(requested_right, whose=held_right.whose, letters=letter))
                for held_right in self.rights
            )
            for requested_right in narrower_scopes.rights
            for letter in requested_right.letters
            if letter in READS
        )
        return narrower_scopes if is_included else None

    def has_context(self, context: str) -> bool:
        """Return whether any resource scope has this context: `patient`, `user` or `system`."""
        return any(right.whose == context for right in self.rights)

    def for_client_type(self, *, is_service: bool) -> ScopeSet:
        """Return only the scopes that apply to a backend service, or only those that apply to a user."""
        rights = tuple(right for right in self.rights if (right.whose == SYSTEM) is is_service)
        return ScopeSet(() if is_service else self.plain, rights, self.purpose, permissions=self.permissions)

    def __str__(self) -> str:
        purpose = [] if self.purpose is None else [f"{PURPOSE}{self.purpose}"]
        return " ".join([*self.plain, *map(str, self.rights), *self.permissions, *purpose])


def read(scope_text: str) -> ScopeSet:
    """Parse a scope string, and leave out the unsupported scopes.

    Raises:
        BadScope: If the text is too long or has an invalid purpose. Dropping a purpose would select another one.
    """
    if len(scope_text) > SCOPE_CHARS_MAX or len(scope_names := scope_text.split()) > WORDS_MAX:
        raise BadScope(f"The limit is {WORDS_MAX} scopes and {SCOPE_CHARS_MAX} characters.")
    plain_scopes: dict[str, None] = {}
    rights: dict[ResourceScope, None] = {}
    drop_reasons: list[str] = []
    purpose: str | None = None
    for scope in scope_names:
        if scope in PLAIN:
            plain_scopes[scope] = None
        elif scope.startswith(PURPOSE):
            if purpose is not None:
                raise BadScope(f"{scope}: a token can have only one purpose.")
            purpose = _purpose(scope)
        elif "/" in scope and scope.partition("/")[0] in (PATIENT, USER, SYSTEM):
            try:
                rights[_parse_resource_scope(scope)] = None
            except ValueError as error:
                drop_reasons.append(f"{scope}: {error}.")
    permissions = tuple(dict.fromkeys(filter(_PERMISSION.fullmatch, scope_names)))
    return ScopeSet(tuple(plain_scopes), tuple(rights), purpose, tuple(drop_reasons), permissions)


def grant(
    requested_scopes: ScopeSet, allowed_scopes: ScopeSet, purposes: Iterable[str] = (TREATMENT,)
) -> ScopeSet:
    """Narrow the requested scopes to the allowed ones. The first of `purposes` is the default. Raises BadScope.

    If offline access is requested and not allowed, online access is granted instead.
    """
    default_purpose, *other_purposes = purposes
    purpose = requested_scopes.purpose or default_purpose
    if purpose not in (default_purpose, *other_purposes):
        raise BadScope(f"{PURPOSE}{purpose}: the application is not registered for this purpose.")
    requested_plain = (
        ONLINE if scope == OFFLINE and scope not in allowed_scopes.plain else scope
        for scope in requested_scopes.plain
    )
    plain_scopes = tuple(scope for scope in dict.fromkeys(requested_plain) if scope in allowed_scopes.plain)
    rights = (
        right
        for requested_right in requested_scopes.rights
        for allowed_right in allowed_scopes.rights
        for right in _intersect(requested_right, allowed_right)
    )
    permissions = tuple(
        permission for permission in requested_scopes.permissions if permission in allowed_scopes.permissions
    )
    return ScopeSet(plain_scopes, _without_redundant(rights), purpose, permissions=permissions)


def beyond(requested_scopes: ScopeSet, granted_scopes: ScopeSet) -> list[str]:
    """Return the requested scopes that an earlier grant does not include."""
    granted_plain = {*granted_scopes.plain, *((OFFLINE,) if ONLINE in granted_scopes.plain else ())}
    return [
        *(scope for scope in requested_scopes.plain if scope not in granted_plain),
        *(
            str(right)
            for right in requested_scopes.rights
            if not any(granted_right.includes(right) for granted_right in granted_scopes.rights)
        ),
        *(
            permission
            for permission in requested_scopes.permissions
            if permission not in granted_scopes.permissions
        ),
        *(
            [f"{PURPOSE}{requested_scopes.purpose}"]
            if requested_scopes.purpose not in (None, granted_scopes.purpose)
            else []
        ),
    ]


def _without_redundant(rights: Iterable[ResourceScope]) -> tuple[ResourceScope, ...]:
    """Leave out each scope that another scope for the same type includes. Raises BadScope if too many remain."""
    distinct_rights: list[ResourceScope] = []
    for right in rights:
        if not any(
            earlier_right.type == right.type and earlier_right.includes(right)
            for earlier_right in distinct_rights
        ):
            distinct_rights = [
                *(
                    earlier_right
                    for earlier_right in distinct_rights
                    if not (earlier_right.type == right.type and right.includes(earlier_right))
                ),
                right,
            ]
        if len(distinct_rights) > WORDS_MAX:
            raise BadScope(f"The request would be granted as more than {WORDS_MAX} scopes.")
    return tuple(distinct_rights)


def _intersect(first_scope: ResourceScope, second_scope: ResourceScope) -> list[ResourceScope]:
    """Return the intersection of two scopes, limited to supported interactions."""
    if first_scope.whose != second_scope.whose or (
        ALL not in (first_scope.type, second_scope.type) and first_scope.type != second_scope.type
    ):
        return []
    resource_type = second_scope.type if first_scope.type == ALL else first_scope.type
    restriction = tuple(dict.fromkeys((*first_scope.restriction, *second_scope.restriction)))
    supported_letters = (
        READS
        if restriction
        else (SERVED_TO_SYSTEMS if first_scope.whose == SYSTEM else SERVED).get(resource_type, RECORDS)
    )
    common_letters = "".join(
        letter
        for letter in first_scope.letters
        if letter in second_scope.letters and letter in supported_letters
    )
    return (
        [
            ResourceScope(
                first_scope.whose, resource_type, common_letters, restriction, first_scope.is_version_1
            )
        ]
        if common_letters
        else []
    )


def _parse_resource_scope(scope: str) -> ResourceScope:
    """Parse a resource scope. A granular scope keeps only `r` and `s`. Raises ValueError."""
    match = _RESOURCE.fullmatch(scope)
    if match is None:
        raise ValueError("expected a scope such as patient/Observation.rs")
    context, resource_type, permissions, query = match.groups()
    if resource_type != ALL and resource_type not in resource_types():
        raise ValueError(f"FHIR R4 has no resource type {resource_type}")
    letters = _VERSION_1.get(permissions, permissions)
    if not letters or not _LETTERS.fullmatch(letters):
        raise ValueError("the permissions after the dot must be letters of cruds, in that order")
    if query is None:
        return ResourceScope(context, resource_type, letters, is_version_1=permissions in _VERSION_1)
    restriction = tuple(query.split("&"))
    criteria(resource_type, restriction)
    if not (read_letters := "".join(letter for letter in letters if letter in READS)):
        raise ValueError("search parameters can restrict only reading and searching")
    return ResourceScope(context, resource_type, read_letters, restriction)


def _purpose(scope: str) -> str:
    code = scope.removeprefix(PURPOSE).rpartition("|")[2]
    if code not in PURPOSES:
        raise BadScope(f"{scope}: not an HL7 PurposeOfUse code.")
    return code
