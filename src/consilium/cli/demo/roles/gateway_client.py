"""Send requests to a demo gateway as a staff member, after the same login that the portal performs."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import parse_qsl, quote, urlsplit

import aiohttp
import msgspec
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from consilium.appkit import errors  # noqa: F401 (declares `demo.failed`)
from consilium.gateway.protocols.smart.clients import PORTAL, PORTAL_SCOPE
from consilium.gateway.shared.core.purpose import REASON_HEADER
from consilium.ledger.errors import Refused
from consilium.runtime.clock import stopwatch_s
from consilium.runtime.retry import Retry

REQUEST_TIMEOUT: Final = aiohttp.ClientTimeout(total=120)
TOKEN_MARGIN_S: Final = 60
"""The client logs in again this long before its token expires."""
WHILE_BUSY: Final = Retry(first_s=1.0, max_s=5.0, within_s=300.0)
"""On a busy computer, a gateway asks its client to repeat a request, sometimes only after a minute."""
ERROR_BYTES_MAX: Final = 600

_encode = msgspec.json.Encoder(decimal_format="number").encode


class GatewayClient:
    """One person's client. `gateway` is the gateway's origin, and `portal` is the URL of its node's portal."""

    def __init__(self, http: aiohttp.ClientSession, gateway: str, portal: str, subject: str) -> None:
        self._http, self._gateway, self._portal, self._subject = http, gateway, portal, subject
        self._token, self._renew_at_s = "", 0.0
        self._login_lock = asyncio.Lock()

    async def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        content_type: str = "application/json",
        *,
        reason: str = "",
    ) -> Any:
        """Return the response's JSON, or else its bytes. Raises Refused `demo.failed` for an error status.

        `reason` says why the user opens the chart of a patient who is not in the hospital's care.
        """
        async with self._login_lock:
            if stopwatch_s() >= self._renew_at_s or not self._token:
                await self._log_in()
        headers = {"Authorization": f"Bearer {self._token}"}
        if reason:
            headers[REASON_HEADER] = quote(reason)
        if body is not None:
            headers["Content-Type"] = content_type
        data = body if body is None or isinstance(body, bytes) else _encode(body)

        async def send() -> aiohttp.ClientResponse:
            response = await self._http.request(method, self._gateway + path, data=data, headers=headers)
            await response.read()
            return response

        response = await WHILE_BUSY.poll(send, lambda reply: reply.status != HTTPStatus.SERVICE_UNAVAILABLE)
        content = await _read_or_raise(response)
        return msgspec.json.decode(content) if content and "json" in response.content_type else content

    async def _log_in(self) -> None:
        verifier = secrets.token_urlsafe(48)
        client_parameters = {"client_id": PORTAL, "redirect_uri": self._portal}
        authorization_parameters = {
            "response_type": "code",
            "scope": PORTAL_SCOPE,
            "state": "demo",
            "aud": f"{self._gateway}/fhir",
        }
        challenge = {"code_challenge": create_s256_code_challenge(verifier), "code_challenge_method": "S256"}
        async with aiohttp.ClientSession(timeout=REQUEST_TIMEOUT) as browser:
            login_parameters = await self._redirect(
                browser, "authorize", client_parameters | authorization_parameters | challenge
            )
            login_choice = {"state": login_parameters["state"], "subject": self._subject}
            code = (await self._redirect(browser, "callback", login_choice))["code"]
        grant = {"grant_type": "authorization_code", "code": code, "code_verifier": verifier}
        async with self._http.post(
            f"{self._gateway}/smart/token", data=client_parameters | grant
        ) as response:
            token_response = msgspec.json.decode(await _read_or_raise(response))
        self._token = token_response["access_token"]
        self._renew_at_s = stopwatch_s() + token_response["expires_in"] - TOKEN_MARGIN_S

    async def _redirect(
        self, browser: aiohttp.ClientSession, step: str, query: Mapping[str, str]
    ) -> dict[str, str]:
        """Return the query parameters of the address to which a step of the login redirects."""
        async with browser.get(
            f"{self._gateway}/smart/{step}", params=query, allow_redirects=False
        ) as response:
            await _read_or_raise(response)
            parameters = dict(parse_qsl(urlsplit(response.headers["Location"]).query))
        if "error" in parameters:
            reason = parameters.get("error_description", parameters["error"])
            raise Refused("demo.failed", f"{self._subject} cannot log in: {reason}")
        return parameters


async def _read_or_raise(response: aiohttp.ClientResponse) -> bytes:
    content = await response.read()
    if not response.ok:
        reason = content[:ERROR_BYTES_MAX].decode(errors="replace")
        raise Refused("demo.failed", f"{response.method} {response.url.path}: {response.status} {reason}")
    return content
