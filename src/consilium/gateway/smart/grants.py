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

from consilium.gateway.smart import scopes
from consilium.gateway.smart.clients import CONFIDENTIAL_METHODS, KEY_METHOD, PUBLIC_METHOD, AuthlibClient
from consilium.gateway.smart.error_descriptions import sanitise_description
from consilium.gateway.smart.oauth import AuthlibToken, Code, EndpointUrls, Login, Request
from consilium.gateway.smart.store import REFRESH
from consilium.runtime.clock import wall_s

ACCESS_S: Final = 3_600
CODE_S: Final = 60
ID_TOKEN_ALGORITHM: Final = "RS256"
METHODS: Final = (*CONFIDENTIAL_METHODS, PUBLIC_METHOD)


class Pkce(CodeChallenge):
    SUPPORTED_CODE_CHALLENGE_METHOD: Final = ["S256"]

    def validate_code_challenge(self, grant: Any, redirect_uri: Any) -> None:
        data = grant.request.payload.data
        if not data.get("code_challenge") or data.get("code_challenge_method") != "S256":
            raise InvalidRequestError("Send a code_challenge, with the code_challenge_method S256.")
        super().validate_code_challenge(grant, redirect_uri)


class CodeGrant(AuthorizationCodeGrant):
    TOKEN_ENDPOINT_AUTH_METHODS: Final = METHODS

    def save_authorization_code(self, code: str, request: Request) -> None:
        data, client = request.payload.data, request.client
        unmet = () if request.user.encounter else (scopes.LAUNCH_ENCOUNTER,)
        self.server.codes.add(
            code,
            Code(
                client=client.client_id,
                redirect=data.get("redirect_uri") or client.get_default_redirect_uri(),
                scope=" ".join(one for one in request.scope.split() if one not in unmet),
                challenge=data["code_challenge"],
                nonce=data.get("nonce"),
                login=request.user,
            ),
            self.server.clock_ms() + CODE_S * 1_000,
            request.user.patient,
        )

    def query_authorization_code(self, code: str, client: AuthlibClient) -> Code | None:
        """Return a code on its first use only. Reuse indicates theft, so it revokes the tokens issued for the code."""
        found: Code | None = self.server.codes.find(code)
        if found is None:
            return None
        if found.is_tried:
            if found.grant is not None:
                self.server.store.end(found.grant)
            return None
        found.is_tried = True
        self.server.codes.replace(code, found)
        return found if found.client == client.client_id else None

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
        found = self.server.store.token(refresh_token)
        if found is None or found.kind != REFRESH:
            return None
        if found.used:
            self.server.store.end(found.grant)
            return None
        return AuthlibToken(found)

    def _validate_token_scope(self, token: AuthlibToken) -> None:
        """Compare the scopes by meaning, so that `patient/*.rs` can be narrowed to one type or category."""
        try:
            asked = scopes.read(self.request.payload.scope or "")
        except scopes.BadScope as error:
            raise InvalidScopeError(sanitise_description(str(error))) from None
        if asked.dropped:
            raise InvalidScopeError(sanitise_description(" ".join(asked.dropped)))
        if wider := scopes.beyond(asked, scopes.read(token.get_scope())):
            raise InvalidScopeError(
                sanitise_description(f"The original grant does not include {' '.join(wider)}")
            )

    def issue_token(self, user: Login, refresh_token: AuthlibToken) -> dict[str, Any]:
        """Issue a token with the original purpose and kind of access, which a narrower request need not repeat."""
        original = scopes.read(refresh_token.get_scope())
        asked = scopes.read(self.request.payload.scope) if self.request.payload.scope else original
        lasting = (scopes.ONLINE, scopes.OFFLINE)
        plain = tuple(one for one in original.plain if one in asked.plain or one in lasting)
        narrowed = scopes.ScopeSet(plain, asked.rights, original.purpose, permissions=asked.permissions)
        token: dict[str, Any] = self.generate_token(user=user, scope=str(narrowed))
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

    def __init__(self, place: EndpointUrls, signing: RSAKey) -> None:
        super().__init__()
        self._place = place
        self._signing = signing

    def exists_nonce(self, nonce: str, request: Request) -> bool:
        """Return False. Each nonce belongs to a single-use code."""
        return False

    def get_client_algorithm(self, client: AuthlibClient) -> str:
        return ID_TOKEN_ALGORITHM

    def get_encode_header(self, client: AuthlibClient) -> dict[str, str]:
        return {"alg": ID_TOKEN_ALGORITHM, "kid": self._signing.kid or ""}

    def resolve_client_private_key(self, client: AuthlibClient) -> RSAKey:
        return self._signing

    def get_compatible_claims(self, request: Request) -> dict[str, Any]:
        now_s = int(wall_s())
        return {
            "iss": self._place.issuer,
            "aud": request.client.client_id,
            "iat": now_s,
            "exp": now_s + ACCESS_S,
        }

    def generate_user_info(self, user: Login, scope: str) -> dict[str, str]:
        return self._place.user_claims(user, scope)
