"""A hospital's OpenID Connect provider on this computer, an endpoint over a ledger in memory, and an application."""

from __future__ import annotations

import base64
import json
import secrets
import socket
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qs, urlsplit

import aiohttp
from aiohttp import web
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from joserfc import jwt
from joserfc.jwk import ECKey, RSAKey

from consilium.config.sections.gateway import LoginSection
from consilium.config.simulated_clock import reach
from consilium.database import Database
from consilium.gateway.app.running_jobs import running_jobs
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.bulk import wiring
from consilium.gateway.protocols.patient_apps.routes import PortalApps
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import Client
from consilium.gateway.protocols.smart.signing_key import save_signing_key
from consilium.gateway.protocols.smart.wiring import Smart, open_smart_server
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import JobRunner
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import EVERY_ROLE, MemoryNetwork, empty_network

MRN = "https://north.example/mrn"
BACK = "http://127.0.0.1/back"
RSA = RSAKey.generate_key(2048, auto_kid=True)
EC = ECKey.generate_key("P-384", auto_kid=True)
"""Of applications; keys take long to make."""


@asynccontextmanager
async def serving(routes: list[web.RouteDef], bound: socket.socket | None = None) -> AsyncIterator[str]:
    """A server on 127.0.0.1, and its address."""
    app = web.Application()
    app.add_routes(routes)
    runner = web.AppRunner(app)
    await runner.setup()
    bound = bound or socket.create_server(("127.0.0.1", 0))
    try:
        await web.SockSite(runner, bound).start()
        yield f"http://127.0.0.1:{bound.getsockname()[1]}"
    finally:
        await runner.cleanup()


@dataclass
class Provider:
    """Knows one person at a time, and asks for no password. `claims` change what its id tokens say; `alg` and `key` how
    they are signed."""

    subject: str = "grace"
    claims: dict[str, Any] = field(default_factory=dict)
    alg: str = "RS256"
    key: Any = field(default_factory=lambda: RSA)
    issuer: str = ""
    user_info: dict[str, Any] | str = field(default_factory=dict)
    more_keys: list[dict[str, Any]] = field(default_factory=list)
    asked: dict[str, dict[str, str]] = field(default_factory=dict)
    last_request: dict[str, str] = field(default_factory=dict)
    token_requests: list[dict[str, str]] = field(default_factory=list)

    def routes(self) -> list[web.RouteDef]:
        return [
            web.get("/.well-known/openid-configuration", self._about),
            web.get("/keys", self._keys),
            web.get("/authorize", self._authorize),
            web.post("/token", self._token),
            web.get("/me", self._user_info),
        ]

    async def _about(self, request: web.Request) -> web.Response:
        names = {
            "authorization_endpoint": "authorize",
            "token_endpoint": "token",
            "jwks_uri": "keys",
            "userinfo_endpoint": "me",
        }
        return web.json_response(
            {"issuer": self.issuer, **{name: f"{self.issuer}/{path}" for name, path in names.items()}}
        )

    async def _user_info(self, request: web.Request) -> web.Response:
        if isinstance(self.user_info, str):
            return web.Response(text=self.user_info, content_type="application/jwt")
        return web.json_response(self.user_info)

    async def _keys(self, request: web.Request) -> web.Response:
        return web.json_response({"keys": [*self.more_keys, RSA.as_dict(private=False)]})

    async def _authorize(self, request: web.Request) -> web.Response:
        code = secrets.token_urlsafe()
        self.asked[code] = self.last_request = dict(request.query)
        back = f"{request.query['redirect_uri']}?code={code}&state={request.query['state']}"
        return web.Response(status=302, headers={"Location": back})

    async def _token(self, request: web.Request) -> web.Response:
        data = dict(await request.post())
        self.token_requests.append({**data, "authorization": request.headers.get("Authorization", "")})
        asked = self.asked.pop(data["code"])
        if create_s256_code_challenge(data["code_verifier"]) != asked["code_challenge"]:
            return web.json_response({"error": "invalid_grant"}, status=400)
        now_s = int(time.time())
        claims = {
            "iss": self.issuer,
            "aud": asked["client_id"],
            "sub": self.subject,
            "name": self.subject.title(),
            "nonce": asked["nonce"],
            "iat": now_s,
            "exp": now_s + 60,
            **self.claims,
        }
        id_token = signed(claims, self.key, self.alg)
        return web.json_response({"access_token": "a", "token_type": "Bearer", "id_token": id_token})


@dataclass
class SingleSignOnProvider(Provider):
    """A provider that keeps the session of the last user who authenticated, unless a request has `prompt=login`.

    `subject` is the person at the keyboard, and `authentications` lists everyone who had to give credentials.
    """

    authentications: list[str] = field(default_factory=list)

    async def _authorize(self, request: web.Request) -> web.Response:
        if not self.authentications or request.query.get("prompt") == "login":
            self.authentications.append(self.subject)
            self.claims = {"sub": self.subject, "auth_time": int(time.time())}
        return await super()._authorize(request)


class Imported:
    """Whom the hospital imported: number 12 is `petra`, who is enrolled where a test does so."""

    def known_by(self, person: Any) -> list[Any]:
        number = {"identifier": [{"type": {"coding": [{"code": "MR"}]}, "system": MRN, "value": "12"}]}
        keys = says_who(number, systems=[MRN]).keys
        return [SimpleNamespace(identity=wallet_of("petra").identity, traits=None)] if person in keys else []


@dataclass
class Hospital:
    """The endpoint at `url`, of the institution `north`; `http` is a browser."""

    url: str
    care: MemoryNetwork
    provider: Provider
    clients: Clients
    smart: Smart
    http: aiohttp.ClientSession
    database: Database
    named: list[tuple[bytes, str]]
    """What the endpoint told of people whom it enrolled."""
    bound: socket.socket

    @property
    def fhir(self) -> str:
        return f"{self.url}/fhir"

    async def forward(self, seconds: float) -> None:
        """Let time pass at the institution, and on the ledger."""
        self.care.node.clock.wall_ms += int(seconds * 1_000)
        await reach([self.care.north], self.care.node.clock.now_ms())

    async def authorize(self, **changed: str | None) -> Any:
        """What an application gets when it opens the endpoint in this browser: the parameters of the answer; or the
        page, where it is none for the application."""
        verifier = secrets.token_urlsafe(48)
        asked: dict[str, str | None] = {
            "response_type": "code",
            "client_id": "app",
            "redirect_uri": BACK,
            "scope": "user/*.rs",
            "state": "s-1",
            "aud": self.fhir,
            "code_challenge": create_s256_code_challenge(verifier),
            "code_challenge_method": "S256",
            **changed,
        }
        data = {name: value for name, value in asked.items() if value is not None}
        return await self.follow(f"{self.url}/smart/authorize", data, verifier)

    async def follow(self, url: str, data: dict[str, str] | None = None, verifier: str = "") -> Any:
        """Go where the browser is sent, until the application or a person has to do something."""
        while True:
            async with self.http.get(url, params=data, allow_redirects=False) as answer:
                if answer.status != 302:
                    return SimpleNamespace(status=answer.status, page=await answer.text(), verifier=verifier)
                url, data = answer.headers["Location"], None
            if url.startswith(BACK):
                return back(url, verifier)

    async def token(self, **data: str) -> tuple[int, dict[str, Any]]:
        return await self.post("token", **data)

    async def post(self, path: str, authorization: str = "", **data: str) -> tuple[int, dict[str, Any]]:
        headers = {"Authorization": authorization} if authorization else {}
        async with self.http.post(f"{self.url}/smart/{path}", data=data, headers=headers) as answer:
            return answer.status, await answer.json()

    async def exchange(self, found: Any, **changed: str) -> tuple[int, dict[str, Any]]:
        """The code of an answer for tokens."""
        given = {
            "grant_type": "authorization_code",
            "code": found.code,
            "redirect_uri": BACK,
            "client_id": "app",
            "code_verifier": found.verifier,
        }
        return await self.token(**{**given, **changed})

    async def login(self, **changed: str) -> dict[str, Any]:
        """Tokens."""
        found = await self.authorize(**changed)
        status, tokens = await self.exchange(found)
        assert status == 200, tokens
        return tokens

    def assertion(self, client: str, key: Any = EC, alg: str = "ES384", **changed: Any) -> dict[str, str]:
        """What an application proves itself by."""
        claims = {
            "iss": client,
            "sub": client,
            "aud": f"{self.url}/smart/token",
            "exp": int(time.time()) + 240,
            "jti": secrets.token_hex(8),
            **changed,
        }
        return proof(signed(claims, key, alg))

    def again(self) -> Any:
        """The endpoint a second time, as after a restart."""
        return open_smart_server(
            settings(self.provider),
            self.care.north,
            wiring.Hospital(self.database),
            StaffRoles(self.database),
            fhir=self.fhir,
            host="127.0.0.1",
        )

    async def code_of(self, token: str) -> str:
        """With which code the endpoint refuses a token; "ok" where it does not."""
        try:
            await self.smart.askers.asker(token)
        except Refused as refusal:
            return refusal.code
        return "ok"


def signed(claims: dict[str, Any], key: Any, alg: str) -> str:
    """A JWT; without a signature where `alg` is `none`."""
    if alg != "none":
        return jwt.encode({"alg": alg, "kid": key.kid or "k"}, claims, key, algorithms=[alg])
    parts = (json.dumps(one).encode() for one in ({"alg": "none"}, claims))
    return ".".join([*(base64.urlsafe_b64encode(one).decode().rstrip("=") for one in parts), ""])


def proof(signed: str) -> dict[str, str]:
    return {
        "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
        "client_assertion": signed,
    }


def back(url: str, verifier: str = "") -> Any:
    """What came back to the application."""
    found = {name: values[0] for name, values in parse_qs(urlsplit(url).query).items()}
    return SimpleNamespace(**{"code": None, "error": None, **found}, verifier=verifier)


def settings(provider: Provider, **changed: Any) -> Any:
    return LoginSection(**{"issuer": provider.issuer, "enrols_staff": True, **changed})


@asynccontextmanager
async def hospital(database: Database, *, serves: bool = True, **changed: Any) -> AsyncIterator[Hospital]:
    """An application `app` is registered, public. Without `serves`, the caller serves the socket `bound`."""
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        care = await enter(empty_network(EVERY_ROLE))
        care.node.clock.wall_ms = int(time.time() * 1_000)
        await reach([care.north], care.node.clock.now_ms())
        clients = Clients(database)
        with database.write() as transaction:
            save_signing_key(transaction, RSA)
        provider = Provider()
        provider.issuer = await enter(serving(provider.routes()))
        bound = socket.create_server(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{bound.getsockname()[1]}"
        named: list[tuple[bytes, str]] = []
        smart = await enter(
            open_smart_server(
                settings(provider, **changed),
                care.north,
                wiring.Hospital(database, known_patients=Imported(), systems=[MRN]),
                StaffRoles(database, changed.get("group_roles", ())),
                fhir=f"{url}/fhir",
                host="127.0.0.1",
                pages=(BACK,),
                patient_apps=partial(PortalApps, care.north, BACK),
                on_enrolled=lambda who, name: named.append((who, name)),
            )
        )
        if serves:
            await enter(running_jobs(JobRunner(job for job in smart.jobs if job.name == "logins.expiry")))
        if serves:
            await enter(serving(smart.routes, bound))
        http = await enter(aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)))
        clients.add(Client("app", "A growth chart", (BACK,), launch="http://127.0.0.1/launch"))
        yield Hospital(url, care, provider, clients, smart, http, database, named, bound)
