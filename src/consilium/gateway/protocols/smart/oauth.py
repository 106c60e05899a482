"""Data types that adapt logins, codes, tokens and requests to Authlib's interfaces."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from authlib.oauth2.rfc6749.requests import BasicOAuth2Payload, OAuth2Request
from joserfc.jwk import KeySet

from consilium.gateway.protocols.smart.clients import AuthlibClient
from consilium.gateway.protocols.smart.scopes import FHIR_USER
from consilium.gateway.protocols.smart.store import Grant, ProviderToken, Token


@dataclass(frozen=True, slots=True)
class Login:
    """An authenticated user and their patient context, passed to Authlib as the user. See `store.Grant`."""

    subject: str
    practitioner: bytes
    until_ms: int
    since_s: int
    patient: bytes | None = None
    name: str = ""
    login: str = ""
    browser: str = ""
    guest_key: bytes = b""
    encounter: str = ""
    provider_token: ProviderToken | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class OAuthResponse:
    """An OAuth response: status, body and headers."""

    status: int
    body: Mapping[str, Any] | str
    headers: tuple[tuple[str, str], ...]


@dataclass(slots=True)
class Code:
    """The state behind an authorisation code. `grant` is set after the code is exchanged."""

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
        """The PKCE code challenge."""
        return self.challenge

    def get_redirect_uri(self) -> str:
        """Return the redirect URI of the authorisation request."""
        return self.redirect

    def get_scope(self) -> str:
        """Return the granted scope."""
        return self.scope

    def get_nonce(self) -> str | None:
        """Return the OpenID Connect nonce, if any."""
        return self.nonce

    def get_auth_time(self) -> int | None:
        """Return when the user authenticated, or None if the identity provider did not say."""
        return self.login.since_s or None

    def get_acr(self) -> None:
        """Return None. Only the identity provider knows the authentication context."""

    def get_amr(self) -> None:
        """Return None. Only the identity provider knows the authentication methods."""


@dataclass(frozen=True, slots=True)
class AuthlibToken:
    """Adapts a stored token to Authlib's token interface."""

    token: Token

    def check_client(self, client: AuthlibClient) -> bool:
        """Return whether the token was issued to this client."""
        return self.token.grant.client == client.client_id

    def get_scope(self) -> str:
        """Return the token's scope."""
        return self.token.scope

    def is_expired(self) -> bool:
        """Return False, because the store never returns expired tokens."""
        return False

    def is_revoked(self) -> bool:
        """Return whether this is a refresh token that has been used."""
        return self.token.used


class Request(OAuth2Request):
    """An Authlib request, with the client's `keys` and the requested `patient` already resolved."""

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
        """The form parameters."""
        parameters: dict[str, str] = self.payload.data
        return parameters

    @property
    def args(self) -> dict[str, str]:
        """The query parameters, which are the same as `form` here."""
        return self.form


@dataclass(frozen=True)
class EndpointUrls:
    """The endpoint's FHIR base URL and the OAuth URLs derived from it."""

    fhir: str

    @property
    def issuer(self) -> str:
        """The issuer URL: `https://…/smart` for `https://…/fhir`."""
        return f"{self.fhir.removesuffix('/fhir')}/smart"

    @property
    def audiences(self) -> list[str]:
        """The accepted assertion audiences: the token endpoint, as SMART requires, and the issuer, which many clients
        use.
        """
        return [f"{self.issuer}/token", self.issuer]

    def launch_context(self, grant: Grant) -> dict[str, str | bool]:
        """Return the launch context parameters, which token responses and introspection both report."""
        if grant.patient is None:
            return {}
        return {
            "patient": grant.patient.hex(),
            **({"encounter": grant.encounter} if grant.encounter else {}),
            "need_patient_banner": True,
            "smart_style_url": f"{self.issuer}/style",
        }

    def user_claims(self, user: Login | Grant, scope: str) -> dict[str, str]:
        """Return the `sub` claim, and `fhirUser` if the scope has it. The user of a patient's app is the patient."""
        resource_type, identity = "Practitioner", user.practitioner.hex()
        if user.guest_key and user.patient is not None:
            resource_type, identity = "Patient", user.patient.hex()
        fhir_user = (
            {FHIR_USER: f"{self.fhir}/{resource_type}/{identity}"} if FHIR_USER in scope.split() else {}
        )
        return {"sub": identity, **fhir_user}
