"""Logins, codes, tokens and requests, in the shape in which Authlib asks for them; and where the endpoint is."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from authlib.oauth2.rfc6749.requests import BasicOAuth2Payload, OAuth2Request
from joserfc.jwk import KeySet

from consilium.gateway.smart.clients import KnownClient
from consilium.gateway.smart.store import Grant, Token


@dataclass(frozen=True, slots=True)
class Login:
    """Who logged in, and for which patient: what Authlib calls a user. See `store.Grant`."""

    subject: str
    practitioner: bytes
    until_ms: int
    since_s: int
    patient: bytes | None = None
    name: str = ""
    login: str = ""
    browser: str = ""


@dataclass(frozen=True, slots=True)
class Answer:
    """What is sent back: a status, a JSON object or nothing, and headers."""

    status: int
    body: Mapping[str, Any] | str
    headers: tuple[tuple[str, str], ...]


@dataclass(slots=True)
class Code:
    """What an authorization code stands for. `grant` is set once it was exchanged."""

    client: str
    redirect: str
    scope: str
    challenge: str
    nonce: str | None
    login: Login
    is_tried: bool = False
    grant: Grant | None = None

    code_challenge_method: str = "S256"

    @property
    def code_challenge(self) -> str:
        """As Authlib asks for it."""
        return self.challenge

    def get_redirect_uri(self) -> str:
        """As Authlib asks for it."""
        return self.redirect

    def get_scope(self) -> str:
        """As Authlib asks for it."""
        return self.scope

    def get_nonce(self) -> str | None:
        """As Authlib asks for it."""
        return self.nonce

    def get_auth_time(self) -> int:
        """As Authlib asks for it."""
        return self.login.since_s

    def get_acr(self) -> None:
        """The hospital's login knows it."""

    def get_amr(self) -> None:
        """The hospital's login knows it."""


@dataclass(frozen=True, slots=True)
class KnownToken:
    """A token, as Authlib asks for it."""

    token: Token

    def check_client(self, client: KnownClient) -> bool:
        """Whether it was given to this application."""
        return self.token.grant.client == client.client_id

    def get_scope(self) -> str:
        """What it is good for."""
        return self.token.scope

    def is_expired(self) -> bool:
        """What has ended is not found at all."""
        return False

    def is_revoked(self) -> bool:
        """A refresh token that was used."""
        return self.token.used


class Request(OAuth2Request):
    """A request as Authlib reads it. `keys` are those of the application that proves itself, `patient` is the one whom
    a request names."""

    def __init__(
        self,
        method: str,
        uri: str,
        headers: Mapping[str, str],
        data: dict[str, str],
        keys: KeySet | None = None,
        patient: bytes | None = None,
    ) -> None:
        super().__init__(method, uri, headers=headers)
        self.payload = BasicOAuth2Payload(data)
        self.keys = keys
        self.patient = patient

    @property
    def form(self) -> dict[str, str]:
        """The body's parameters."""
        data: dict[str, str] = self.payload.data
        return data

    @property
    def args(self) -> dict[str, str]:
        """The address's parameters."""
        return self.form


@dataclass(frozen=True)
class Place:
    """Where the endpoint is: the address of FHIR, and beside it that of logins."""

    fhir: str

    @property
    def issuer(self) -> str:
        """`https://…/smart` where FHIR is at `https://…/fhir`."""
        return f"{self.fhir.removesuffix('/fhir')}/smart"

    @property
    def audiences(self) -> list[str]:
        """What assertions may name: the token endpoint, as SMART says, or the issuer, as many do."""
        return [f"{self.issuer}/token", self.issuer]
