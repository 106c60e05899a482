"""HTTP clients of a simulated gateway. Each response is scanned before the action sees it."""

from __future__ import annotations

import io
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import parse_qsl, urlsplit

import aiohttp
import msgspec
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from consilium.config.portal_address import addresses
from consilium.gateway.protocols.smart.clients import PORTAL, PORTAL_SCOPE
from consilium.testkit.simulation.declarations import NO_ERRORS, Violation
from consilium.testkit.simulation.loop import simulated_loop
from consilium.testkit.simulation.network import Institution

_encode: Final = msgspec.json.Encoder(decimal_format="number").encode


@dataclass(frozen=True)
class Reply:
    """An HTTP response. `route` is the request's method and path."""

    route: str
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def text(self) -> str:
        """The body as text."""
        return self.body.decode(errors="replace")

    @property
    def json(self) -> Any:
        """The decoded body. Raises WithheldReply if there is none."""
        if not self.body:
            raise WithheldReply(f"{self.route} returned {self.status} without a body")
        return msgspec.json.decode(self.body)

    def accepted(self) -> Reply:
        """Return this reply. Raises HttpRefusal if its status is an error."""
        if self.status >= HTTPStatus.BAD_REQUEST:
            raise HttpRefusal(self)
        return self


class HttpRefusal(Exception):
    """A gateway refused a request."""

    def __init__(self, reply: Reply) -> None:
        super().__init__(f"{reply.route} returned {reply.status}: {reply.text[:600]}")
        self.reply = reply


class WithheldReply(Exception):
    """A gateway made a change and withheld the result, as it does for an employee whom the patient has blocked."""


class Caller:
    """A client that logs in as `subject` as the portal does, and logs in again when its token is refused.

    A caller without a subject sends `token`, which may be empty. `on_reply` receives every response.
    """

    def __init__(
        self,
        http: aiohttp.ClientSession,
        institution: Institution,
        on_reply: Callable[[Reply], object],
        subject: str = "",
        token: str = "",
    ) -> None:
        self._http = http
        self._on_reply = on_reply
        self.institution = institution
        self.subject = subject
        self.token = token

    async def request(
        self, method: str, path: str, body: Any = None, headers: Mapping[str, str] | None = None
    ) -> Reply:
        """Send a request to a path or URL. A body that is neither bytes nor text is sent as JSON."""
        data = body if body is None or isinstance(body, bytes | str) else _encode(body)
        all_headers = {**({} if body is None else {"Content-Type": "application/json"}), **(headers or {})}
        if self.token or not self.subject:
            reply = await self._send(method, path, all_headers | self._authorization(), data=data)
            if reply.status != HTTPStatus.UNAUTHORIZED or not self.subject:
                return reply
        await self.log_in()
        return await self._send(method, path, all_headers | self._authorization(), data=data)

    async def get(self, path: str, headers: Mapping[str, str] | None = None) -> Reply:
        """Send a GET request."""
        return await self.request("GET", path, None, headers)

    async def post(self, path: str, body: Any = None, headers: Mapping[str, str] | None = None) -> Reply:
        """Send a POST request."""
        return await self.request("POST", path, body, headers)

    async def put(self, path: str, body: Any = None, headers: Mapping[str, str] | None = None) -> Reply:
        """Send a PUT request."""
        return await self.request("PUT", path, body, headers)

    async def delete(self, path: str, headers: Mapping[str, str] | None = None) -> Reply:
        """Send a DELETE request."""
        return await self.request("DELETE", path, None, headers)

    async def log_in(self) -> None:
        """Get a new token. Raises HttpRefusal if the gateway refuses the login."""
        self.token, verifier = "", secrets.token_urlsafe(48)
        client = {"client_id": PORTAL, "redirect_uri": addresses(self.institution.config())[0]}
        parameters = client | {
            "response_type": "code",
            "scope": PORTAL_SCOPE,
            "state": "simulated",
            "aud": f"{self.institution.gateway_url}/fhir",
            "code_challenge": create_s256_code_challenge(verifier),
            "code_challenge_method": "S256",
        }
        started = await self._send("GET", "/smart/authorize", {}, params=parameters)
        cookie = {"Cookie": started.headers.get("Set-Cookie", "").partition(";")[0]}
        choice = {"state": _redirect_parameter(started, "state"), "subject": self.subject}
        code = _redirect_parameter(await self._send("GET", "/smart/callback", cookie, params=choice), "code")
        form = client | {"grant_type": "authorization_code", "code": code, "code_verifier": verifier}
        self.token = (await self._send("POST", "/smart/token", {}, data=form)).accepted().json["access_token"]

    def _authorization(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    async def _send(self, method: str, path: str, headers: Mapping[str, str], **options: Any) -> Reply:
        if (
            isinstance(body := options.get("data"), bytes)
            and len(body) > aiohttp.payload.TOO_LARGE_BYTES_BODY
        ):
            options["data"] = io.BytesIO(body)
        url = path if path.startswith("http") else self.institution.gateway_url + path
        async with self._http.request(
            method, url, headers=headers, allow_redirects=False, **options
        ) as response:
            reply = Reply(f"{method} {path}", response.status, response.headers, await response.read())
        simulated_loop().trace(f"{reply.route} {reply.status}", reply.body)
        self._on_reply(reply)
        if reply.status == HTTPStatus.INTERNAL_SERVER_ERROR:
            raise Violation(NO_ERRORS, str(HttpRefusal(reply)))
        return reply


def _redirect_parameter(reply: Reply, name: str) -> str:
    location = reply.accepted().headers.get("Location", "")
    parameters = dict(parse_qsl(urlsplit(location).query))
    if name not in parameters or "error" in parameters:
        raise HttpRefusal(Reply(reply.route, HTTPStatus.FORBIDDEN, reply.headers, location.encode()))
    return parameters[name]
