"""Decide what a staff member may do, from their roles and their licence. Everything here is pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from consilium.appkit.policy.licences import Licence
from consilium.appkit.policy.operations import ACTIONS, OperationClass
from consilium.appkit.policy.roles import (
    ANY,
    CLINICIAN,
    PRIVACY_OFFICER,
    REVIEWER,
    UNASSIGNED,
    RoleDefinition,
    Rule,
    shipped_roles,
)
from consilium.contracts.kernel import classes
from consilium.ledger.errors import Refused

DENIED: Final = "policy.denied"

_EVERYTHING: Final = Rule((ANY,), (ANY,), (ANY,))


@dataclass(frozen=True, slots=True)
class Assignment:
    """A person's roles, as the operator has assigned them.

    Attributes:
        has_had_role: Whether the person has a role or had one.
        has_had_profession: Whether one of their former roles was a profession.
        definitions: The roles that the operator has defined.
    """

    roles: tuple[str, ...] = ()
    has_had_role: bool = False
    has_had_profession: bool = False
    definitions: Mapping[str, RoleDefinition] = field(default_factory=dict)

    def definition(self, role: str) -> RoleDefinition:
        """Return a role's definition. A role that has none, such as one of a third party's application, allows
        nothing outside that application.
        """
        if definition := shipped_roles().get(role) or self.definitions.get(role):
            return definition
        return RoleDefinition(role, ("TREAT",), application_categories=(ANY,) if "." in role else ())

    @property
    def with_included(self) -> tuple[str, ...]:
        """The assigned roles, followed by the applications' roles that they include."""
        included_roles = (included for role in self.roles for included in self.definition(role).includes)
        return tuple(dict.fromkeys((*self.roles, *included_roles)))

    @property
    def has_profession(self) -> bool:
        """Whether a present or former role says what the person's licence is for."""
        return self.has_had_profession or any(self.definition(role).profession for role in self.with_included)


@dataclass(frozen=True, slots=True)
class Access:
    """The roles in which a person acts, by name, and the purpose of use for which they act.

    Attributes:
        roles: All of the person's roles. Only those that serve `purpose` allow anything.
        purpose: The purpose of use, or empty for any.
        reason: A sentence that says why the person is or is not a clinician.
    """

    roles: tuple[tuple[str, RoleDefinition], ...]
    purpose: str = ""
    reason: str = ""
    rules: tuple[Rule, ...] = field(init=False, compare=False)
    """The rules of the roles that serve the purpose."""

    def __post_init__(self) -> None:
        rules = tuple(rule for _, definition in self._serving for rule in definition.allow)
        object.__setattr__(self, "rules", rules)

    @property
    def _serving(self) -> list[tuple[str, RoleDefinition]]:
        return [role for role in self.roles if not self.purpose or role[1].serves(self.purpose)]

    @property
    def role(self) -> str:
        """The name of the acting role, for the logs. It is empty for software and for a person without a role."""
        return next((name for name, _ in self._serving), "")

    @property
    def title(self) -> str:
        """The acting role's title, such as `Billing clerk`."""
        return next((definition.title for _, definition in self._serving), "")

    @property
    def is_unlimited(self) -> bool:
        """Whether the roles allow everything."""
        return _EVERYTHING in self.rules

    @property
    def may_read_everything(self) -> bool:
        """Whether the roles allow reading every resource type in every category."""
        return self.allows(OperationClass.READ, ANY, classes.CLASSES)

    @property
    def reads_sensitive_records(self) -> bool:
        """Whether the roles allow reading some record outside the general category."""
        return self.is_unlimited or any(
            self.allows(OperationClass.READ, None, [category]) for category in classes.SENSITIVE
        )

    def for_purpose(self, purpose: str) -> Access:
        """Return the same roles for another purpose of use."""
        return replace(self, purpose=purpose)

    def allows(self, action: str, resource_type: str | None = None, categories: Collection[int] = ()) -> bool:
        """Return whether the roles allow an action on a resource type in all of these sensitivity categories.

        Without a type or without categories, it is enough that they allow the action on any. The type `*` asks for
        all types.
        """
        if action not in ACTIONS:
            return True
        return all(
            any(rule.allows(action, resource_type, category) for rule in self.rules)
            for category in categories or (None,)
        )

    def may_read(self, resource_type: str, categories: Collection[int] | None) -> bool:
        """Return whether an application may show its own data of a type, such as a bill. `categories` is None for
        unclassified data, which could be in any category.
        """
        shown_names = {name for _, definition in self._serving for name in definition.application_categories}
        return ANY in shown_names or all(
            classes.NAMES.get(category) in shown_names
            or self.allows(OperationClass.READ, resource_type, [category])
            for category in categories or classes.CLASSES
        )

    def require(
        self, action: str, resource_type: str | None = None, categories: Collection[int] = ()
    ) -> None:
        """Check that the roles allow an action. Raises Refused `policy.denied`."""
        if not self.allows(action, resource_type, categories):
            raise Refused(DENIED, self.explain(action, resource_type, categories))

    def explain(self, action: str, resource_type: str | None = None, categories: Collection[int] = ()) -> str:
        """Return one sentence that says which role allows an action, or that none does."""
        request = f"the action `{action}`"
        if resource_type:
            request += f" on {'every resource type' if resource_type == ANY else resource_type}"
        if categories:
            request += f" in {', '.join(classes.NAMES[category] for category in sorted(categories))}"
        if self.purpose:
            request += f" for the purpose {self.purpose}"
        if not self.allows(action, resource_type, categories):
            held_roles = ", ".join(name for name, _ in self.roles)
            return (
                f"none of the roles ({held_roles}) allows {request}"
                if held_roles
                else f"no role allows {request}"
            )
        allowing_roles = [
            name for name, role in self._serving if Access(((name, role),)).allows(action, resource_type)
        ]
        return f"the role {' or '.join(allowing_roles)} allows {request}"


UNLIMITED: Final = Access((("", RoleDefinition("", (ANY,), (_EVERYTHING,))),))
"""The access of a requester whom no role limits: a backend service, a patient's application or a development token."""


def configured_roles(reviewers: Collection[str], privacy_officers: Collection[str]) -> dict[bytes, list[str]]:
    """Return the roles of the practitioners whose hexadecimal ids the configuration lists."""
    roles: dict[bytes, list[str]] = {}
    for role, practitioners in ((REVIEWER, reviewers), (PRIVACY_OFFICER, privacy_officers)):
        for practitioner in practitioners:
            roles.setdefault(bytes.fromhex(practitioner), []).append(role)
    return roles


def access_of(
    assignment: Assignment, licence: Licence, *, denies_unassigned: bool, listed_roles: Collection[str] = ()
) -> Access:
    """Return a person's access.

    Args:
        denies_unassigned: Whether a person who never had a role or a licence is denied.
        listed_roles: The person's entry in `configured_roles`.
    """
    roles = {role: assignment.definition(role) for role in (*assignment.with_included, *listed_roles)}
    clinician = shipped_roles()[CLINICIAN]
    if CLINICIAN in roles:
        reason, roles = "The operator has assigned the role clinician.", {CLINICIAN: clinician, **roles}
    elif licence == Licence.VALID and assignment.has_profession:
        reason = "The licence is valid, but the person has or had a profession other than clinician."
    elif licence == Licence.VALID:
        reason, roles = "A valid licence makes the person a clinician.", {CLINICIAN: clinician, **roles}
    elif licence == Licence.ENDED:
        reason = "The person's licence is no longer valid."
    elif assignment.has_had_role:
        reason = "The person has no licence."
    elif denies_unassigned:
        reason = "The person never had a role or a licence, and `[gateway] deny_unassigned` is set."
    else:
        reason = "The person never had a role or a licence, and keeps the access that earlier releases gave."
        roles = {UNASSIGNED: RoleDefinition("Staff member", (ANY,), clinician.allow), **roles}
    return Access(tuple(roles.items()), reason=reason)
