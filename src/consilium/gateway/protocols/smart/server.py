"""The Authlib authorisation server, configured with Consilium's clients, grants and storage.

Authlib implements the protocol. `assertions`, `grants` and `token_endpoints` add the rules that are stricter than
OAuth. Each call is one database transaction, so a code or refresh token works once among all gateways.

Source: SMART App Launch 2.2.0, client-confidential-asymmetric.html, backend-services.html; RFC 9700.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from authlib.oauth2 import OAuth2Error
from authlib.oauth2.rfc6749 import AuthorizationServer, InvalidClientError
from authlib.oidc.core import AuthorizationSessionMixin
from joserfc.jwk import RSAKey

from consilium.gateway.protocols.smart import client_authentication, scopes
from consilium.gateway.protocols.smart.assertions import Assertion
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import (
    BASIC_METHOD,
    BEARER_METHOD,
    KEY_METHOD,
    POST_METHOD,
    PUBLIC_METHOD,
    AuthlibClient,
)
from consilium.gateway.protocols.smart.error_descriptions import sentence_of
from consilium.gateway.protocols.smart.grants import (
    ACCESS_S,
    CodeGrant,
    IdToken,
    Pkce,
    RefreshGrant,
    ServiceGrant,
)
from consilium.gateway.protocols.smart.launches import LAUNCHES_MAX, Launch, LaunchEndpoint
from consilium.gateway.protocols.smart.oauth import Code, EndpointUrls, Login, OAuthResponse, Request
from consilium.gateway.protocols.smart.offline_access import OFFLINE_GRANT_MS, OFFLINE_REFRESH_MS
from consilium.gateway.protocols.smart.store import ACCESS, REFRESH, Grant, Store, new_grant_id
from consilium.gateway.protocols.smart.token_endpoints import Introspection, Revocation
from consilium.gateway.protocols.writes.store import WriteStore
from consilium.gateway.shared.state.expiring_map import ExpiringMap

SERVICE_ACCESS_S: Final = 300
"""The token lifetime that SMART recommends for unattended backend services."""
CODES_MAX: Final = 10_000
TOKEN_BYTES: Final = 32


class _NoSession(AuthorizationSessionMixin):
    """The gateway remembers no login. Each request needs a new one, and `logins.py` checks its age."""

    def get_user(self) -> None:
        return None


class Server(AuthorizationServer):
    """The OAuth authorisation server. `signing` is the key that signs ID tokens. The constructor does blocking I/O."""

    defer_anonymous_errors = False
    """A bad request is refused immediately, and not after the user has logged in at the identity provider."""

    def __init__(
        self,
        urls: EndpointUrls,
        clients: Clients,
        store: Store,
        signing: RSAKey,
        clock_ms: Callable[[], int],
    ) -> None:
        super().__init__()
        self.place: Final = urls
        self.store: Final = store
        self.signing: Final = signing
        self.clock_ms: Final = clock_ms
        self.codes: Final = ExpiringMap(store.database, "codes", Code, CODES_MAX, clock_ms)
        self.launches: Final = ExpiringMap(store.database, "launches", Launch, LAUNCHES_MAX, clock_ms)
        self.writes: Final = WriteStore(store.database)
        self._clients = clients
        self.register_client_auth_method(KEY_METHOD, Assertion(urls, store))
        self.register_client_auth_method(BASIC_METHOD, client_authentication.by_basic_secret)
        self.register_client_auth_method(POST_METHOD, client_authentication.by_posted_secret)
        self.register_client_auth_method(BEARER_METHOD, partial(client_authentication.by_bearer_token, store))
        self.register_client_auth_method(PUBLIC_METHOD, partial(client_authentication.as_public, store))
        self.register_grant(CodeGrant, [Pkce(), IdToken(urls, signing)])
        self.register_grant(RefreshGrant)
        self.register_grant(ServiceGrant)
        self.register_endpoint(Introspection)
        self.register_endpoint(Revocation)
        self.register_endpoint(LaunchEndpoint)

    async def transact(self, call: Callable[[], OAuthResponse]) -> OAuthResponse:
        """Run one of Authlib's calls in a write transaction. Raises OAuth2Error, or Refused `database.*`."""

        def run() -> OAuthResponse:
            with self.store.database.write():
                return call()

        return await self.store.database.run(run)

    def get_consent_grant(self, request: Request) -> Any:
        """Validate an authorisation request, and return its grant. Raises OAuth2Error."""
        return super().get_consent_grant(request, session=_NoSession())

    def decide(self, grant: Any, login: Login | None) -> OAuthResponse:
        """Return the redirect with a code for this login, or with `access_denied`. Call this within `transact`."""
        grant.request.user = login
        response: OAuthResponse = self.create_authorization_response(
            grant.request, grant_user=login, grant=grant
        )
        return response

    def query_client(self, client_id: str) -> AuthlibClient | None:
        """Return a registered client, or None."""
        client = self._clients.find(client_id)
        return None if client is None else AuthlibClient(client)

    def authenticate_client(self, request: Request, methods: Sequence[str], endpoint: str = "token") -> Any:
        """Return the request's client. Raises InvalidClientError.

        The status is 401 only if the request has credentials in a header or a secret. Earlier releases sent 400 to
        all other clients, and a Basic challenge can make a browser ask for a password.
        """
        try:
            return super().authenticate_client(request, methods, endpoint)
        except InvalidClientError as error:
            if "Authorization" not in request.headers and "client_secret" not in request.form:
                error.status_code = 400
            raise

    def validate_requested_scope(self, scope: str | None) -> None:
        """Do nothing. `AuthlibClient.get_allowed_scope` validates the scope and gives a better message."""

    def generate_token(
        self,
        grant_type: str,
        client: AuthlibClient,
        user: Login | None = None,
        scope: str | None = None,
        expires_in: int | None = None,
        include_refresh_token: bool = True,
        request: object = None,
    ) -> dict[str, Any]:
        """Generate a random access token, and a refresh token if online or offline access was granted."""
        granted_scope = client.get_allowed_scope(scope)
        token: dict[str, Any] = {
            "access_token": secrets.token_urlsafe(TOKEN_BYTES),
            "token_type": "Bearer",
            "expires_in": SERVICE_ACCESS_S if user is None else ACCESS_S,
            "scope": granted_scope,
        }
        if include_refresh_token and {scopes.ONLINE, scopes.OFFLINE} & set(granted_scope.split()):
            token["refresh_token"] = secrets.token_urlsafe(TOKEN_BYTES)
        return token

    def save_token(self, token: dict[str, Any], request: Request) -> None:
        """Store the tokens, and add the launch context to the token response."""
        now_ms = self.clock_ms()
        code, used_refresh_token = request.authorization_code, request.refresh_token
        grant = (
            used_refresh_token.token.grant
            if used_refresh_token is not None
            else _new_grant(request, token["scope"], now_ms)
        )
        if code is not None:
            code.grant = grant
            self.codes.replace(request.form["code"], code)
        until_ms = min(now_ms + token["expires_in"] * 1_000, grant.until_ms)
        token["expires_in"] = max(0, until_ms - now_ms) // 1_000
        tokens_by_kind = {ACCESS: (token["access_token"], token["scope"], until_ms)}
        if "refresh_token" in token:
            refresh_until_ms = min(grant.until_ms, now_ms + OFFLINE_REFRESH_MS)
            tokens_by_kind[REFRESH] = (token["refresh_token"], grant.scope, refresh_until_ms)
        self.store.add_tokens(
            grant, tokens_by_kind, None if used_refresh_token is None else used_refresh_token.token
        )
        if code is not None and code.login.provider_token is not None:
            self.store.schedule_checks(grant, code.login.provider_token)
        token.update(self.place.launch_context(grant))

    def create_oauth2_request(self, request: Request) -> Request:
        """Return the request unchanged, because the routes have already converted it."""
        return request

    def handle_response(self, status: int, body: Any, headers: list[tuple[str, str]]) -> OAuthResponse:
        """Wrap Authlib's response in an `OAuthResponse`. A redirect stays 302, although Authlib sends 303."""
        return OAuthResponse(302 if status == 303 else status, body, tuple(headers))

    def handle_error_response(self, request: Request | None, error: OAuth2Error) -> OAuthResponse:
        """Return an error response that always has a description."""
        error.description = sentence_of(error)
        return self.handle_response(*error())

    def send_signal(self, name: str, *args: Any, **kwargs: Any) -> None:
        """Ignore Authlib's signals."""


def _new_grant(request: Request, scope: str, now_ms: int) -> Grant:
    client, login = request.client.client, request.user
    if login is None:
        until_ms = now_ms + SERVICE_ACCESS_S * 1_000
        return Grant(new_grant_id(), client.id, bytes.fromhex(client.answers), scope, None, until_ms)
    grant = Grant(
        id=new_grant_id(),
        client=client.id,
        practitioner=login.practitioner,
        scope=scope,
        patient=login.patient,
        until_ms=login.until_ms,
        subject=login.subject,
        name=login.name,
        login=login.login,
        browser=login.browser,
        guest_key=login.guest_key,
        encounter=login.encounter,
    )
    return grant._replace(until_ms=now_ms + OFFLINE_GRANT_MS) if grant.is_offline else grant
