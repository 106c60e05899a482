"""Authenticate clients by short-lived, single-use JWT assertions.

Source: SMART App Launch 2.2.0, client-confidential-asymmetric.html; RFC 7523.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from authlib.oauth2.rfc6749 import (
    InvalidClientError,
)
from authlib.oauth2.rfc7523 import JWTBearerClientAssertion
from joserfc.errors import JoseError

from consilium.formats import signed_tokens
from consilium.gateway.protocols.smart.clients import KEY_METHOD, AuthlibClient
from consilium.gateway.protocols.smart.error_descriptions import sanitise_description
from consilium.gateway.protocols.smart.oauth import EndpointUrls, Request
from consilium.gateway.protocols.smart.store import Store
from consilium.runtime.clock import wall_s

ASSERTION_S_MAX: Final = 300
LEEWAY_S: Final = 60
JTI_CHARS_MAX: Final = 256
ALGORITHMS: Final = ("RS384", "ES384")


class Assertion(JWTBearerClientAssertion):
    """The `private_key_jwt` client authentication method, restricted as SMART requires."""

    CLIENT_AUTH_METHOD = KEY_METHOD

    def __init__(self, urls: EndpointUrls, store: Store) -> None:
        super().__init__(leeway=LEEWAY_S)
        self._urls = urls
        self._store = store

    def __call__(
        self, query_client: Callable[[str], AuthlibClient | None], request: Request
    ) -> AuthlibClient | None:
        """Return the client that signed the request's assertion. Raises InvalidClientError."""
        self._keys = request.keys
        try:
            client: AuthlibClient | None = super().__call__(query_client, request)
        except JoseError as error:
            raise InvalidClientError(sanitise_description(error.description or str(error))) from None
        return client

    def process_assertion_claims(self, assertion: str, resolve_key: object) -> Any:
        """Verify the assertion with RS384 or ES384 and return its claims.

        This uses the keys that were fetched before Authlib was called, because Authlib's resolver also accepts secrets.
        """
        if self._keys is None:
            raise InvalidClientError("The application is registered without a key.")
        try:
            token = signed_tokens.verify(assertion, self._keys, ALGORITHMS)
        except signed_tokens.INVALID as error:
            message = (
                f"The assertion is not signed with {' or '.join(ALGORITHMS)} by a registered key: {error}"
            )
            raise InvalidClientError(sanitise_description(message)) from None
        self.verify_claims(token.claims)
        return token.claims

    def get_audiences(self) -> list[str]:
        """Return the accepted values of `aud`."""
        return self._urls.audiences

    def validate_jti(self, claims: Mapping[str, Any], jti: Any) -> bool:
        """Check the assertion's lifetime, and return whether its `jti` is unused."""
        if not isinstance(jti, str) or not 0 < len(jti) <= JTI_CHARS_MAX:
            raise InvalidClientError(f"The claim jti must have 1 to {JTI_CHARS_MAX} characters.")
        if claims["exp"] > wall_s() + ASSERTION_S_MAX + LEEWAY_S:
            raise InvalidClientError(f"An assertion must expire within {ASSERTION_S_MAX} seconds.")
        until_ms = int((claims["exp"] + LEEWAY_S + 1) * 1_000)
        return self._store.see(claims["iss"], jti, until_ms)
