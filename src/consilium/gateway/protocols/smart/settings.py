"""The login settings, from the `[login]` section of the node configuration."""

from __future__ import annotations

from typing import Protocol


class LoginSettings(Protocol):
    """The configuration keys for logins. `config.sections` defines their limits and help texts."""

    @property
    def issuer(self) -> str:
        """The OpenID Connect issuer URL. If empty, only backend services can authenticate."""

    @property
    def client_id(self) -> str:
        """The endpoint's client id at the identity provider."""

    @property
    def client_secret(self) -> str:
        """The path of the client secret file (mode 0600), or empty for a public client."""

    @property
    def person_claim(self) -> str:
        """The ID token claim that identifies a user."""

    @property
    def enrols_staff(self) -> bool:
        """Whether unknown users are enrolled as practitioners at their first login."""

    @property
    def group_roles(self) -> list[str]:
        """The `GROUP=ROLE` entries. If there are any, only members of these groups can log in."""

    @property
    def groups_claim(self) -> str:
        """The claim that lists a user's groups."""

    @property
    def extra_scopes(self) -> list[str]:
        """Further scopes to request from the identity provider."""

    @property
    def check_with_provider(self) -> bool:
        """Whether the gateway keeps checking active logins with the identity provider."""

    @property
    def demo(self) -> bool:
        """Whether the passwordless demo login replaces the identity provider."""
