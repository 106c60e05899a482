"""What the logins are told before the endpoint starts. The node's configuration has it in its section `[login]`."""

from __future__ import annotations

from typing import Protocol


class LoginSettings(Protocol):
    """The keys that are read here; `config.sections` has their bounds and their sentences."""

    @property
    def issuer(self) -> str:
        """The hospital's OpenID Connect provider; empty: nobody logs in, only services do."""

    @property
    def client_id(self) -> str:
        """What the endpoint is called there."""

    @property
    def client_secret(self) -> str:
        """The file with its secret, of mode 0600; empty: it has none."""

    @property
    def person_claim(self) -> str:
        """The claim of an id token that names a person."""

    @property
    def enrols_staff(self) -> bool:
        """Whether somebody unknown is enrolled at their first login."""

    @property
    def demo(self) -> bool:
        """Whether the page without a password takes the provider's place."""
