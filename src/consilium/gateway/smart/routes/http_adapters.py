"""Convert between aiohttp's requests and responses and the authorisation server's types."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import hdrs, web
from authlib.oauth2.rfc6749 import InvalidRequestError

from consilium.gateway.rest.outcomes import RETRY_AFTER_S, public_refusal
from consilium.gateway.rest.values import private_json_response
from consilium.gateway.smart.oauth import OAuthResponse
from consilium.ledger.errors import Refused

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def parameters(found: Any) -> dict[str, str]:
    """Return a request's parameters as a dictionary. Raises InvalidRequestError for duplicates and file uploads."""
    data: dict[str, str] = {}
    for name, value in found.items():
        if name in data or not isinstance(value, str):
            raise InvalidRequestError("A parameter is repeated or is a file upload.")
        data[name] = value
    return data


def unavailable(refusal: Refused) -> web.Response:
    """Return the OAuth error that tells a client to retry later."""
    body = {"error": "temporarily_unavailable", "error_description": public_refusal(refusal).words}
    return private_json_response(body, 503, {hdrs.RETRY_AFTER: str(RETRY_AFTER_S)})


def to_http_response(answer: OAuthResponse) -> web.Response:
    """Convert an authorisation server response to an HTTP response."""
    if isinstance(answer.body, str):
        return web.Response(status=answer.status, text=answer.body, headers=dict(answer.headers))
    kept = {name: value for name, value in answer.headers if name.lower() != "content-type"}
    return private_json_response(answer.body, answer.status, kept)
