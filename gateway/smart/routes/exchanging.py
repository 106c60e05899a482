"""OAuth's parameters as HTTP brings them, and its answers as HTTP takes them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web
from authlib.oauth2.rfc6749 import InvalidRequestError

from consilium.gateway.rest.values import answered
from consilium.gateway.smart.oauth import Answer

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def parameters(found: Any) -> dict[str, str]:
    """A request's parameters, each once. Raises InvalidRequestError."""
    data: dict[str, str] = {}
    for name, value in found.items():
        if name in data or not isinstance(value, str):
            raise InvalidRequestError("A parameter is there twice, or is a file.")
        data[name] = value
    return data


def sent(answer: Answer) -> web.Response:
    """An answer of the authorization server."""
    if isinstance(answer.body, str):
        return web.Response(status=answer.status, text=answer.body, headers=dict(answer.headers))
    kept = {name: value for name, value in answer.headers if name.lower() != "content-type"}
    return answered(answer.body, answer.status, kept)
