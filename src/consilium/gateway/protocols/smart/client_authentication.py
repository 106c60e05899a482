"""Authenticate clients by a secret or by a bearer token, and identify public clients.

Source: RFC 6749, sections 2.3.1 and 6; SMART App Launch 2.2.0, client-confidential-symmetric.html and
token-introspection.html.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Mapping
from urllib.parse import unquote, unquote_plus

from authlib.oauth2.rfc6749 import InvalidClientError, InvalidGrantError, InvalidRequestError
from authlib.oauth2.rfc6749.authenticate_client import authenticate_none

from consilium.gateway.protocols.smart.clients import AuthlibClient
from consilium.gateway.protocols.smart.oauth import Request
from consilium.gateway.protocols.smart.store import ACCESS, REFRESH, Store

FindClient = Callable[[str], AuthlibClient | None]


def basic_credentials(headers: Mapping[str, str]) -> tuple[str, list[str]] | None:
    """Return the client id and the possible decodings of its secret, or None if there is no HTTP Basic header.

    OAuth requires form encoding, but many clients send the secret as it is.

    Raises:
        InvalidClientError: If the credentials are malformed.
    """
    if (encoded_credentials := _authorization(headers, "basic")) is None:
        return None
    try:
        raw = base64.b64decode(encoded_credentials, validate=True)
    except ValueError:
        raise InvalidClientError("The Basic credentials are not valid base64.", status_code=401) from None
    try:
        credentials = raw.decode()
    except UnicodeDecodeError:
        credentials = raw.decode("latin-1")  # A browser's `btoa` produces this encoding.
    client_id, _, secret = credentials.partition(":")
    return unquote(client_id), [secret, unquote(secret), unquote_plus(secret)]


def require_one_method(headers: Mapping[str, str], form: Mapping[str, str]) -> None:
    """Raise InvalidRequestError if a request has several credentials, or names two clients."""
    client_id, secrets = basic_credentials(headers) or ("", [])
    if sum(map(bool, (any(secrets), form.get("client_secret"), "client_assertion" in form))) > 1:
        raise InvalidRequestError("Use only one of Basic authentication, client_secret and client_assertion.")
    if client_id and form.get("client_id", client_id) != client_id:
        raise InvalidRequestError("The client_id differs from the one in the Basic credentials.")


def by_basic_secret(find_client: FindClient, request: Request) -> AuthlibClient | None:
    """Implement `client_secret_basic`. Raises InvalidClientError.

    A public client that sends its `client_id` may add a placeholder secret, which earlier releases ignored too.
    """
    client_id, secrets = basic_credentials(request.headers) or ("", [])
    if not any(secrets):
        return None
    client = find_client(client_id)
    is_placeholder = client is not None and client.client.is_public and "client_id" in request.form
    return None if is_placeholder else _with_secret(client, secrets)


def by_posted_secret(find_client: FindClient, request: Request) -> AuthlibClient | None:
    """Implement `client_secret_post`. Raises InvalidClientError."""
    secret = request.form.get("client_secret")
    return _with_secret(find_client(request.form.get("client_id", "")), [secret]) if secret else None


def by_bearer_token(store: Store, find_client: FindClient, request: Request) -> AuthlibClient | None:
    """Return the client to which the request's access token was issued. Raises InvalidClientError."""
    if (token := _authorization(request.headers, "bearer")) is None:
        return None
    if (stored_token := store.token(token)) is None or stored_token.kind != ACCESS:
        raise InvalidClientError("The bearer token is unknown or has expired.", status_code=401)
    return find_client(stored_token.grant.client)


def as_public(store: Store, find_client: FindClient, request: Request) -> AuthlibClient | None:
    """Implement the `none` authentication method, for public clients.

    A refresh request may omit `client_id`, because the token identifies the client. Authlib then rejects any client
    that has a key or a secret.
    """
    form = request.form
    if form.get("client_id"):
        client: AuthlibClient | None = authenticate_none(find_client, request)
        return client
    if (credentials := basic_credentials(request.headers)) is not None:
        return find_client(credentials[0])
    if form.get("grant_type") != "refresh_token":
        return None
    if (stored_token := store.token(form.get("refresh_token", ""))) is None or stored_token.kind != REFRESH:
        raise InvalidGrantError
    return find_client(stored_token.grant.client)


def _with_secret(client: AuthlibClient | None, secrets: list[str]) -> AuthlibClient:
    if client is None or not any(client.check_client_secret(secret) for secret in secrets):
        raise InvalidClientError("The client id or the client secret is wrong.", status_code=401)
    return client


def _authorization(headers: Mapping[str, str], scheme: str) -> str | None:
    header_scheme, _, credentials = headers.get("Authorization", "").partition(" ")
    return credentials.strip() if header_scheme.lower() == scheme else None
