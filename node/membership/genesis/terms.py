"""The founders' terms: credential issuers, authorities and network settings.

Break-glass access needs an issuer, and mandates need an authority. Founders choose them at genesis and can change
them by vote (`ballot.ChangeRoles`, `ballot.ChangeSettings`). `local_terms` enables every feature for a local test
cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.contracts.kernel.settings import (
    DEFAULTS,
    Settings,
    require_sound,
)
from consilium.contracts.people import choices, identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.ledger.transaction import OPERATION_BODY_BYTES_MAX, identity_of
from consilium.runtime.edited_files import read_toml

ROLES: Final[list[identity.Role]] = ["author", "custodian", "manager"]
"""The roles of every founder. The terms can add more."""
SETTINGS_BYTES_MAX: Final = 16 * 1024
NO_CHANGES: Final[Mapping[str, Any]] = {}


@dataclass(frozen=True, slots=True)
class Terms:
    """The founders' terms. `issuers` and `authorities` are 16-byte institution ids.

    If `settings` is None, the defaults apply, with a custodian threshold of 1 for a single founder. `versions`
    replaces the default versions of contracts by name, and 0 leaves an application off. `sharing` is the default for
    patients who have not been asked, or None to leave it to a vote. Without `providers`, every founder that is not an
    authority is a provider.
    """

    issuers: tuple[bytes, ...] = ()
    authorities: tuple[bytes, ...] = ()
    settings: Settings | None = None
    versions: Mapping[str, int] = field(default_factory=dict)
    sharing: choices.Default | None = None
    providers: tuple[bytes, ...] | None = None

    def sharing_rule(self, founders: Iterable[bytes]) -> choices.ChangeSharing | None:
        """Return the default for sharing with its providers, or None if the founders have not chosen one."""
        if self.sharing is None:
            return None
        providers = set(founders) - set(self.authorities) if self.providers is None else set(self.providers)
        return choices.ChangeSharing(self.sharing, sorted(providers))

    def roles(self, institution: bytes) -> list[identity.Role]:
        """Return an institution's roles in alphabetical order."""
        extra_roles: list[identity.Role] = []
        if institution in self.authorities:
            extra_roles.append("authority")
        if institution in self.issuers:
            extra_roles.append("issuer")
        return sorted([*ROLES, *extra_roles])


NO_TERMS: Final = Terms()


def local_terms(
    institutions: Sequence[bytes],
    changes: Mapping[str, Any] = NO_CHANGES,
    sharing: choices.Default | None = None,
) -> Terms:
    """Return the terms for a local cluster, with the settings in `changes` applied.

    The last founder is an authority, the last two issue credentials (so that each has an independent issuer), and
    emergency summaries are enabled. With `sharing`, every founder is a provider, even the authority.

    Raises Refused `founding.bad_terms`, `settings.bad_policy`.
    """
    threshold_min = min(DEFAULTS.sensitive_threshold_min, len(institutions))
    local_defaults = {"emergency_summaries": True, "sensitive_threshold_min": threshold_min}
    return Terms(
        issuers=tuple(institutions[-2:]),
        authorities=tuple(institutions[-1:]),
        settings=settings_from({**local_defaults, **changes}),
        sharing=sharing,
        providers=None if sharing is None else tuple(institutions),
    )


def settings_from(changes: Mapping[str, Any], base: Settings = DEFAULTS) -> Settings:
    """Return `base` with the named settings changed. Raises Refused `founding.bad_terms`, `settings.bad_policy`."""
    unknown_names = [name for name in changes if name not in Settings.__struct_fields__]
    if unknown_names:
        valid_names = ", ".join(Settings.__struct_fields__)
        raise Refused(
            "founding.bad_terms", f"{unknown_names[0][:64]!r}: a network's settings are {valid_names}"
        )
    values = {name: getattr(base, name) for name in Settings.__struct_fields__} | dict(changes)
    try:
        new_settings = msgspec.convert([values[name] for name in Settings.__struct_fields__], Settings)
    except msgspec.ValidationError as error:
        message, _, location = str(error).partition(" - at `$[")
        field_index = location.partition("]")[0]
        field_prefix = f"{list(values)[int(field_index)]}: " if field_index.isdigit() else ""
        raise Refused("founding.bad_terms", f"{field_prefix}{message}") from None
    require_sound(new_settings)
    return new_settings


def changes_from(path: Path) -> dict[str, Any]:
    """Read setting changes from a TOML file.

    Raises Refused `config.*` (the file), or `founding.bad_terms` with the line number.
    """
    try:
        file = read_toml(path, SETTINGS_BYTES_MAX)
    except Refused as refusal:
        if refusal.code != "config.malformed":
            raise
        raise Refused("founding.bad_terms", refusal.detail) from None
    for name, value in file.document.items():
        try:
            settings_from({name: value})
        except Refused as refusal:
            # Conflicts between settings are checked later, on the full set.
            if refusal.code == "founding.bad_terms":
                raise Refused(refusal.code, f"{file.place(name)}: {refusal.detail}") from None
    return file.document


def roles_in(genesis: Genesis) -> dict[bytes, list[str]]:
    """Return each founder's roles by institution id. Raises Refused `codec.*` for a malformed operation."""
    roles_by_institution: dict[bytes, list[str]] = {}
    for operation in genesis.operations:
        if operation.name == "identity.found":
            body = codec.decode(operation.body, identity.FoundInstitution, OPERATION_BODY_BYTES_MAX)
            roles_by_institution[identity_of(body.key)] = list(body.roles)
    return roles_by_institution


def sharing_in(genesis: Genesis) -> choices.ChangeSharing | None:
    """Return the default for sharing and the providers in a genesis, or None. Raises Refused `codec.*`."""
    for operation in genesis.operations:
        if operation.name == "sharing.found":
            return codec.decode(operation.body, choices.ChangeSharing, OPERATION_BODY_BYTES_MAX)
    return None


def settings_in(genesis: Genesis) -> Settings:
    """Return the settings in a genesis, or the defaults. Raises Refused `codec.*`."""
    for operation in genesis.operations:
        if operation.name == "settings.found":
            return codec.decode(operation.body, Settings, OPERATION_BODY_BYTES_MAX)
    return DEFAULTS
