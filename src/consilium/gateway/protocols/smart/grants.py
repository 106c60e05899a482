"""The supported OAuth grants: authorisation code with PKCE, refresh token and client credentials.

Source: SMART App Launch 2.2.0, app-launch.html, backend-services.html; RFC 7636; RFC 9700.
"""

from __future__ import annotations

from typing import Any, Final

from authlib.oauth2.rfc6749 import (
    InvalidGrantError,
    InvalidRequestError,
    InvalidScopeError,
)
from authlib.oauth2.rfc6749.grants import AuthorizationCodeGrant, ClientCredentialsGrant, RefreshTokenGrant
from authlib.oauth2.rfc7636 import CodeChallenge
from authlib.oidc.core.grants import OpenIDCode
from joserfc.jwk import RSAKey

from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.smart.clients import (
    CONFIDENTIAL_METHODS,
    KEY_METHOD,
    PUBLIC_METHOD,
    AuthlibClient,
)
from consilium.gateway.protocols.smart.error_descriptions import sanitise_description
from consilium.gateway.protocols.smart.oauth import AuthlibToken, Code, EndpointUrls, Login, Request
from consilium.gateway.protocols.smart.store import REFRESH
from consilium.runtime.clock import wall_s

ACCESS_S: Final = 3_600
CODE_S: Final = 60
ID_TOKEN_ALGORITHM: Final = "RS256"
METHODS: Final = (*CONFIDENTIAL_METHODS, PUBLIC_METHOD)


class Pkce(CodeChallenge):
    SUPPORTED_CODE_CHALLENGE_METHOD: Final = ["S256"]

    def validate_code_challenge(self, grant: Any, redirect_uri: Any) -> None:
        parameters = grant.request.payload.data
        if not parameters.get("code_challenge") or parameters.get("code_challenge_method") != "S256":
            raise InvalidRequestError("Send a code_challenge, with the code_challenge_method S256.")
        super().validate_code_challenge(grant, redirect_uri)


class CodeGrant(AuthorizationCodeGrant):
    TOKEN_ENDPOINT_AUTH_METHODS: Final = METHODS

    def save_authorization_code(self, code: str, request: Request) -> None:
        parameters, client = request.payload.data, request.client
        unmet_scopes = () if request.user.encounter else (scopes.LAUNCH_ENCOUNTER,)
        self.server.codes.add(
            code,
            Code(
                client=client.client_id,
                redirect=parameters.get("redirect_uri") or client.get_default_redirect_uri(),
                scope=" ".join(
                    scope_name for scope_name in request.scope.split() if scope_name not in unmet_scopes
                ),
                challenge=parameters["code_challenge"],
                nonce=parameters.get("nonce"),
                login=request.user,
            ),
            self.server.clock_ms() + CODE_S * 1_000,
            request.user.patient,
        )

    def query_authorization_code(self, code: str, client: AuthlibClient) -> Code | None:
        """Return a code on its first use only. Reuse indicates theft, so it revokes the tokens issued for the code."""
        stored_code: Code | None = self.server.codes.find(code)
        if stored_code is None:
            return None
        if stored_code.is_tried:
            if stored_code.grant is not None:
                self.server.store.end(stored_code.grant)
            return None
        stored_code.is_tried = True
        self.server.codes.replace(code, stored_code)
        return stored_code if stored_code.client == client.client_id else None

    def delete_authorization_code(self, authorization_code: Code) -> None:
        """Do nothing. A used code is kept until it expires, to detect reuse."""

    def authenticate_user(self, authorization_code: Code) -> Login:
        """Return the login, unless the operator has since removed or reassigned the staff member."""
        login = authorization_code.login
        if not login.guest_key:
            person = self.server.store.person(login.subject)
            if person is None or person.practitioner != login.practitioner:
                raise InvalidGrantError("The user is no longer a member of staff.")
        return login


class RefreshGrant(RefreshTokenGrant):
    TOKEN_ENDPOINT_AUTH_METHODS: Final = METHODS
    INCLUDE_NEW_REFRESH_TOKEN: Final = True

    def authenticate_refresh_token(self, refresh_token: str) -> AuthlibToken | None:
        stored_token = self.server.store.token(refresh_token)
        if stored_token is None or stored_token.kind != REFRESH:
            return None
        if stored_token.used:
            self.server.store.end(stored_token.grant)
            return None
        return AuthlibToken(stored_token)

    def _validate_token_scope(self, token: AuthlibToken) -> None:
        """Compare the scopes by meaning, so that `patient/*.rs` can be narrowed to one type or category."""
        try:
            requested_scopes = scopes.read(self.request.payload.scope or "")
        except scopes.BadScope as error:
            raise InvalidScopeError(sanitise_description(str(error))) from None
        if requested_scopes.dropped:
            raise InvalidScopeError(sanitise_description(" ".join(requested_scopes.dropped)))
        if excess_scopes := scopes.beyond(requested_scopes, scopes.read(token.get_scope())):
            raise InvalidScopeError(
                sanitise_description(f"The original grant does not include {' '.join(excess_scopes)}")
            )

    def issue_token(self, user: Login, refresh_token: AuthlibToken) -> dict[str, Any]:
        """Issue a token that keeps the original purpose and online or offline access, even if the request omits
        them.
        """
        original_scopes = scopes.read(refresh_token.get_scope())
        requested_scopes = (
            scopes.read(self.request.payload.scope) if self.request.payload.scope else original_scopes
        )
        access_scopes = (scopes.ONLINE, scopes.OFFLINE)
        plain_scopes = tuple(
            scope_name
            for scope_name in original_scopes.plain
            if scope_name in requested_scopes.plain or scope_name in access_scopes
        )
        narrowed_scopes = scopes.ScopeSet(
            plain_scopes,
            requested_scopes.rights,
            original_scopes.purpose,
            permissions=requested_scopes.permissions,
        )
        token: dict[str, Any] = self.generate_token(user=user, scope=str(narrowed_scopes))
        return token

    def authenticate_user(self, refresh_token: AuthlibToken) -> Login:
        grant = refresh_token.token.grant
        return Login(
            grant.subject, grant.practitioner, grant.until_ms, 0, grant.patient, guest_key=grant.guest_key
        )

    def revoke_old_credential(self, refresh_token: AuthlibToken) -> None:
        """Do nothing. `save_token` has already marked the old token as used."""


class ServiceGrant(ClientCredentialsGrant):
    TOKEN_ENDPOINT_AUTH_METHODS: Final = (KEY_METHOD,)


class IdToken(OpenIDCode):
    """Issues ID tokens to applications that request `openid`."""

    def __init__(self, urls: EndpointUrls, signing_key: RSAKey) -> None:
        super().__init__()
        self._urls = urls
        self._signing_key = signing_key

    def exists_nonce(self, nonce: str, request: Request) -> bool:
        """Return False. Each nonce belongs to a single-use code."""
        return False

    def get_client_algorithm(self, client: AuthlibClient) -> str:
        return ID_TOKEN_ALGORITHM

    def get_encode_header(self, client: AuthlibClient) -> dict[str, str]:
        return {"alg": ID_TOKEN_ALGORITHM, "kid": self._signing_key.kid or ""}

    def resolve_jwks(self) -> RSAKey:
        return self._signing_key

    def validate_openid_redirect_uri(self, grant: CodeGrant, client: AuthlibClient) -> None:
        """Do nothing. As in earlier releases, an application may omit its registered redirect URI."""

    def get_compatible_claims(self, request: Request) -> dict[str, Any]:
        now_s = int(wall_s())
        return {
            "iss": self._urls.issuer,
            "aud": request.client.client_id,
            "iat": now_s,
            "exp": now_s + ACCESS_S,
        }

    def generate_user_info(self, user: Login, scope: str, claims: object) -> dict[str, str]:
        return self._urls.user_claims(user, scope)
