"""The token introspection (RFC 7662) and revocation (RFC 7009) endpoints."""

from __future__ import annotations

from typing import Any, Final

from authlib.oauth2.rfc7009 import RevocationEndpoint
from authlib.oauth2.rfc7662 import IntrospectionEndpoint

from consilium.gateway.protocols.smart.clients import (
    BEARER_METHOD,
    CONFIDENTIAL_METHODS,
    PUBLIC_METHOD,
    AuthlibClient,
)
from consilium.gateway.protocols.smart.grants import METHODS
from consilium.gateway.protocols.smart.oauth import AuthlibToken, Request
from consilium.gateway.protocols.smart.store import ACCESS


class Introspection(IntrospectionEndpoint):
    CLIENT_AUTH_METHODS: Final = (*CONFIDENTIAL_METHODS, BEARER_METHOD, PUBLIC_METHOD)

    def search_token(self, request: Request) -> AuthlibToken | None:
        """Ignore `token_type_hint`. Authlib would trust it, and omit `exp` or hide the token from other clients."""
        return self.query_token(request.form["token"], None)

    def query_token(self, token_string: str, token_type_hint: str | None) -> AuthlibToken | None:
        stored_token = self.server.store.token(token_string)
        return None if stored_token is None else AuthlibToken(stored_token)

    def check_permission(self, token: AuthlibToken, client: AuthlibClient, request: Request) -> bool:
        """Allow a client to introspect its own tokens, or any access token if it is registered for that.

        A resource server would take another client's active refresh token for an access token.
        """
        return token.check_client(client) or (client.client.checks and token.token.kind == ACCESS)

    def introspect_token(self, token: AuthlibToken) -> dict[str, Any]:
        stored_token, grant = token.token, token.token.grant
        return {
            "active": True,
            "scope": stored_token.scope,
            "client_id": grant.client,
            "token_type": "Bearer",
            "exp": stored_token.until_ms // 1_000,
            "iat": stored_token.since_ms // 1_000,
            "iss": self.server.place.issuer,
            **self.server.place.user_claims(grant, stored_token.scope),
            **self.server.place.launch_context(grant),
        }


class Revocation(RevocationEndpoint):
    CLIENT_AUTH_METHODS: Final = METHODS

    def query_token(self, token_string: str, token_type_hint: str | None) -> AuthlibToken | None:
        stored_token = self.server.store.token(token_string)
        return None if stored_token is None else AuthlibToken(stored_token)

    def revoke_token(self, token: AuthlibToken, request: Request) -> None:
        """Revoke an access token alone, or a refresh token together with its whole grant."""
        if token.token.kind == ACCESS:
            self.server.store.end_token(token.token)
        else:
            self.server.store.end(token.token.grant)
