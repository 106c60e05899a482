"""Convert between aiohttp's requests and responses and the authorisation server's types."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web
from authlib.oauth2.rfc6749 import InvalidRequestError

from consilium.gateway.rest.values import private_json_response
from consilium.gateway.smart.oauth import OAuthResponse

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def parameters(found: Any) -> dict[str, str]:
    """Return a request's parameters as a dictionary. Raises InvalidRequestError for duplicates and file uploads."""
    data: dict[str, str] = {}
    for name, value in found.items():
        if name in data or not isinstance(value, str):
            raise InvalidRequestError("A parameter is repeated or is a file upload.")
        data[name] = value
    return data


def to_http_response(answer: OAuthResponse) -> web.Response:
    """Convert an authorisation server response to an HTTP response."""
    if isinstance(answer.body, str):
        return web.Response(status=answer.status, text=answer.body, headers=dict(answer.headers))
    kept = {name: value for name, value in answer.headers if name.lower() != "content-type"}
    return private_json_response(answer.body, answer.status, kept)
