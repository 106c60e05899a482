"""Role definitions: the shipped ones in `roles.toml`, and an operator's, which have the same format."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Collection, Mapping
from functools import cache
from importlib.resources import files
from typing import Annotated, Any, Final

import msgspec

from consilium.appkit.policy.operations import ACTIONS
from consilium.contracts.kernel import classes
from consilium.contracts.kernel.purposes import PURPOSES, covers
from consilium.formats.fhir.definitions import resource_types
from consilium.ledger.errors import Refused

ANY: Final = "*"
CLINICIAN: Final = "clinician"
PRIVACY_OFFICER: Final = "privacy-officer"
REVIEWER: Final = "console.reviewer"
UNASSIGNED: Final = "unassigned"
"""The acting role of a person who never had a role or a licence. It cannot be assigned."""
ROLES_MAX: Final = 256

_NAME: Final = re.compile(r"[a-z][a-z0-9-]{0,31}")

Names = Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]


class Rule(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Allows actions on resource types in sensitivity categories. `*` stands for all."""

    actions: Names
    types: Names = (ANY,)
    categories: Names = (classes.NAMES[classes.GENERAL],)

    def allows(self, action: str, resource_type: str | None, category: int | None) -> bool:
        """Return whether the rule allows an action. A type or category of None means at least one."""
        return (
            (ANY in self.actions or action in self.actions)
            and (resource_type is None or ANY in self.types or resource_type in self.types)
            and (category is None or ANY in self.categories or classes.NAMES.get(category) in self.categories)
        )


class RoleDefinition(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a role allows.

    Attributes:
        purposes: The purposes of use for which the rules apply, each with its descendants. The first is the default.
        profession: Whether the role says what its holder's licence is for, so that the licence makes no clinician.
        application_categories: The sensitivity categories of applications' own data, such as bills or messages, that
            the role's pages show. They open nothing in the chart.
        includes: Applications' roles, such as `claims.billing-clerk`, that the holder also has.
    """

    title: Annotated[str, msgspec.Meta(min_length=1, max_length=80)]
    purposes: Names
    allow: tuple[Rule, ...] = ()
    profession: bool = False
    application_categories: tuple[str, ...] = (classes.NAMES[classes.GENERAL],)
    includes: tuple[str, ...] = ()

    def serves(self, purpose: str) -> bool:
        """Return whether the role applies to a purpose of use."""
        return any(allowed == ANY or covers(allowed, purpose) for allowed in self.purposes)


@cache
def shipped_roles() -> Mapping[str, RoleDefinition]:
    """Return the roles that every institution has."""
    document = tomllib.loads(files(__package__).joinpath("roles.toml").read_text(encoding="utf-8"))
    return msgspec.convert(document, dict[str, RoleDefinition])


def parse_roles(document: Mapping[str, Any], application_roles: Collection[str]) -> dict[str, RoleDefinition]:
    """Validate an operator's roles. `application_roles` are the names that a role may include.

    Raises:
        Refused: `config.invalid_value`.
    """
    if len(document) > ROLES_MAX:
        raise Refused("config.invalid_value", f"an institution can define at most {ROLES_MAX} roles")
    definitions = {}
    for name, table in document.items():
        try:
            if name in shipped_roles() or name == UNASSIGNED:
                raise ValueError("a shipped role has this name; choose another")
            if not _NAME.fullmatch(name):
                raise ValueError("use at most 32 lowercase letters, digits and hyphens in a role's name")
            definitions[name] = msgspec.convert(table, RoleDefinition)
            require_known_names(definitions[name], application_roles)
        except (ValueError, msgspec.ValidationError) as error:
            raise Refused("config.invalid_value", f"[{name}]: {error}") from None
    return definitions


def require_known_names(definition: RoleDefinition, application_roles: Collection[str]) -> None:
    """Check that a definition names only what exists. Raises ValueError."""
    _require_known(definition.purposes, (ANY, *PURPOSES), "an HL7 PurposeOfUse code, such as TREAT or HPAYMT")
    _require_known(definition.includes, application_roles, f"one of {', '.join(application_roles)}")
    categories = classes.NAMES.values()
    _require_known(definition.application_categories, (ANY, *categories), f"one of {', '.join(categories)}")
    for rule in definition.allow:
        _require_known(rule.actions, (ANY, *ACTIONS), f"one of {', '.join(ACTIONS)}")
        _require_known(rule.types, (ANY, *resource_types()), "a FHIR R4 resource type")
        _require_known(rule.categories, (ANY, *categories), f"one of {', '.join(categories)}")


def _require_known(names: Collection[str], known_names: Collection[str], expectation: str) -> None:
    for name in names:
        if name not in known_names:
            raise ValueError(f"{name!r} is not {expectation}")
