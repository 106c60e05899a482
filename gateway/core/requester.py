"""Who asks the endpoint: a person of the institution, in a session of their own, through an application."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, Protocol

from consilium.client.session import Session

TREATMENT: Final = "TREAT"


class Scopes(Protocol):
    """What an application was let do, by SMART's scopes (version 2)."""

    def may(self, interaction: str, resource_type: str) -> bool:
        """Whether it may create, read, update, delete or search (`c`, `r`, `u`, `d`, `s`) resources of this type."""
        ...


class Everything:
    """Implements `Scopes` for whoever is not limited."""

    def may(self, interaction: str, resource_type: str) -> bool:
        """See `Scopes`."""
        return True


@dataclass(frozen=True, slots=True)
class Asker:
    """`session` speaks for the practitioner at the institution's own node, with the node's token, so that the ledger
    logs the person and not this process.

    `patient` is the only one whose chart the token opens, None where it opens those of others too. `application` is
    the application's identity on the ledger, `automated` says that no hand asks.
    `name` is what the hospital calls the person. `purposes` are those that a request may state in place of `purpose`.
    """

    session: Session
    purpose: str = TREATMENT
    scopes: Scopes = field(default_factory=Everything)
    patient: bytes | None = None
    application: bytes | None = None
    automated: bool = False
    name: str = ""
    purposes: tuple[str, ...] = ()

    @property
    def whose(self) -> tuple[bytes, str, bytes | None]:
        """What an open chart belongs to: the same person, for the same purpose, through the same application."""
        return (self.session.identity, self.purpose, self.application)
