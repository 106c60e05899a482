"""Convert between aiohttp's requests and responses and the authorisation server's types."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import hdrs, web
from aiohttp.http import HttpProcessingError
from authlib.oauth2.rfc6749 import InvalidRequestError

from consilium.gateway.protocols.rest.outcomes import RETRY_AFTER_S, public_refusal
from consilium.gateway.protocols.rest.request_limits import check_texts
from consilium.gateway.protocols.rest.values import private_json_response
from consilium.gateway.protocols.smart.oauth import OAuthResponse
from consilium.ledger.errors import Refused

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


def parameters(multidict: Any) -> dict[str, str]:
    """Return a request's parameters as a dictionary. Raises InvalidRequestError for duplicates and file uploads."""
    values_by_name: dict[str, str] = {}
    for name, value in multidict.items():
        if name in values_by_name or not isinstance(value, str):
            raise InvalidRequestError("A parameter is repeated or is a file upload.")
        values_by_name[name] = value
    return values_by_name


async def form_parameters(request: web.Request) -> dict[str, str]:
    """Return the parameters in a request's form. Raises InvalidRequestError if the form is unreadable or invalid."""
    try:
        form = parameters(await request.post())
        check_texts(form.items())
    except ValueError, LookupError, RuntimeError, HttpProcessingError, Refused:
        raise InvalidRequestError("The body is not a form with valid text.") from None
    return form


def unavailable(refusal: Refused) -> web.Response:
    """Return the OAuth error that tells a client to retry later."""
    body = {"error": "temporarily_unavailable", "error_description": public_refusal(refusal).words}
    return private_json_response(body, 503, {hdrs.RETRY_AFTER: str(RETRY_AFTER_S)})


def to_http_response(response: OAuthResponse) -> web.Response:
    """Convert an authorisation server response to an HTTP response."""
    if isinstance(response.body, str):
        return web.Response(status=response.status, text=response.body, headers=dict(response.headers))
    headers = {name: value for name, value in response.headers if name.lower() != "content-type"}
    return private_json_response(response.body, response.status, headers)
