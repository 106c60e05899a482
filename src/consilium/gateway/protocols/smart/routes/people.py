"""Routes for the browser login flow. Errors that cannot be sent to the application are shown as pages.

Source: SMART App Launch 2.2.0, app-launch.html; OpenID Connect Back-Channel Logout 1.0.
"""

from __future__ import annotations

import math
import secrets
from typing import Final
from urllib.parse import urlencode, urlsplit

from aiohttp import hdrs, web
from authlib.oauth2 import OAuth2Error

from consilium.config.layout import DEMO_NETWORK
from consilium.gateway.protocols.rest.outcomes import RETRY_AFTER_S, is_store_unusable, public_refusal
from consilium.gateway.protocols.rest.values import private_json_response
from consilium.gateway.protocols.smart import demo, pages
from consilium.gateway.protocols.smart.error_descriptions import sanitise_description, sentence_of
from consilium.gateway.protocols.smart.logins import BROWSER_BYTES, LOGIN_S, Logins, PatientPrompt
from consilium.gateway.protocols.smart.oauth import OAuthResponse
from consilium.gateway.protocols.smart.patients import PatientSearch
from consilium.gateway.protocols.smart.routes.http_adapters import (
    Handler,
    form_parameters,
    parameters,
    to_http_response,
    unavailable,
)
from consilium.gateway.protocols.smart.server import Server
from consilium.ledger.errors import Refused
from consilium.runtime.rate_limit import RateLimiter

LOGINS_PER_MINUTE_MAX: Final = 600
"""The rate limit per IP address. It is high because a whole hospital may share one proxy."""
COOKIE: Final = "consilium-login"
PATIENT_SEARCH: Final = web.AppKey[PatientSearch]("patient search")


def routes(server: Server, logins: Logins, *, is_demo: bool, network: str = "") -> list[web.RouteDef]:
    """Return the login routes, including the passwordless login if `is_demo` is set.

    If `network` is the demo network and a request has a `login_hint`, the demo login skips its selection page.
    """
    browsers = _Browsers(server, logins, follows_hints=is_demo and network == DEMO_NETWORK)
    login_routes = [
        web.get("/smart/authorize", with_error_page(browsers.authorize)),
        web.post("/smart/authorize", with_error_page(browsers.authorize)),
        web.get("/smart/callback", with_error_page(browsers.callback)),
        web.post("/smart/patient", with_error_page(browsers.patient)),
        web.post("/smart/logout", browsers.logout),
    ]
    if is_demo:
        login_routes.append(web.get(f"/smart/{demo.PATH}", with_error_page(browsers.demo_login)))
    return login_routes


class _Browsers:
    def __init__(self, server: Server, logins: Logins, *, follows_hints: bool) -> None:
        self._follows_hints = follows_hints
        self._server = server
        self._logins = logins
        self._rate_limiter = RateLimiter(LOGINS_PER_MINUTE_MAX, name="logins", clock_ms=server.clock_ms)

    async def authorize(self, request: web.Request) -> web.Response:
        wait_s = math.ceil(self._rate_limiter.take(request.remote))
        if wait_s:
            return pages.failed(
                "There have been too many login attempts from this address.",
                f"Try again in {wait_s} seconds.",
                429,
            )
        request_parameters = (
            await form_parameters(request) if request.method == hdrs.METH_POST else parameters(request.query)
        )
        cookie_value = browser_cookie(request) or secrets.token_urlsafe(BROWSER_BYTES)
        response = to_http_response(await self._logins.begin(request_parameters, cookie_value))
        location = response.headers.get(hdrs.LOCATION, "")
        is_demo_page = location.startswith(f"{self._server.place.issuer}/{demo.PATH}?")
        if self._follows_hints and is_demo_page and (login_hint := request_parameters.get("login_hint")):
            response.headers[hdrs.LOCATION] = f"{location}&{urlencode({'subject': login_hint})}"
        response.set_cookie(
            COOKIE,
            cookie_value,
            max_age=LOGIN_S,
            path=urlsplit(self._server.place.issuer).path,
            httponly=True,
            secure=self._server.place.issuer.startswith("https:"),
            samesite="Lax",
        )
        return response

    async def callback(self, request: web.Request) -> web.Response:
        request_parameters = parameters(request.query)
        return _step_response(await self._logins.handle_callback(request_parameters, browser_cookie(request)))

    async def patient(self, request: web.Request) -> web.Response:
        form = await form_parameters(request)
        search = request.app.get(PATIENT_SEARCH)
        return _step_response(await self._logins.select_patient(form, browser_cookie(request), search))

    async def logout(self, request: web.Request) -> web.Response:
        """Handle the identity provider's back-channel logout request (`backchannel_logout_uri`)."""
        try:
            form = await form_parameters(request)
            await self._logins.handle_logout(form.get("logout_token", ""))
        except OAuth2Error as error:
            return to_http_response(self._server.handle_error_response(None, error))
        except Refused as refusal:
            if is_store_unusable(refusal):
                return unavailable(refusal)
            error_body = {
                "error": "invalid_request",
                "error_description": sanitise_description(refusal.words),
            }
            return private_json_response(error_body, 400)
        return private_json_response({})

    async def demo_login(self, request: web.Request) -> web.Response:
        demo.require_loopback_request(request)
        if self._follows_hints and "subject" in request.query:
            query_string = urlencode(parameters(request.query))
            return web.Response(status=302, headers={hdrs.LOCATION: f"callback?{query_string}"})
        people = await self._server.store.database.query(self._server.store.people)
        return pages.demo_login_page(
            request.query.get("state", ""),
            [(person.subject, person.name or person.subject) for person in people],
        )


def browser_cookie(request: web.Request) -> str:
    """Return the login cookie, or an empty string if it is missing or is not ASCII."""
    cookie = request.cookies.get(COOKIE, "")
    return cookie if cookie.isascii() else ""


def _step_response(next_step: OAuthResponse | PatientPrompt) -> web.Response:
    if isinstance(next_step, PatientPrompt):
        return pages.patient_selection_page(next_step)
    return to_http_response(next_step)


def with_error_page(handler: Handler) -> Handler:
    """Wrap a handler so that the browser shows its errors as pages."""

    async def handle(request: web.Request) -> web.StreamResponse:
        try:
            return await handler(request)
        except OAuth2Error as error:
            return pages.failed(sentence_of(error))
        except Refused as refusal:
            if not is_store_unusable(refusal):
                return pages.failed(refusal.words, refusal.entry.remedy)
            page = pages.failed(public_refusal(refusal).words, "Try again later.", 503)
            page.headers[hdrs.RETRY_AFTER] = str(RETRY_AFTER_S)
            return page

    return handle
