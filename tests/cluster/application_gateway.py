"""A gateway on a test cluster's node, and callers of the applications' routes who have logged in as real ones do."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from decimal import Decimal
from io import BytesIO
from typing import Any
from urllib.parse import parse_qsl, urlsplit
from weakref import WeakKeyDictionary

import aiohttp
import msgspec
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from joserfc import jwt
from joserfc.jwk import ECKey

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.config.loader import toml_of
from consilium.config.portal_address import addresses
from consilium.contracts.people.identity import IDENTITIES
from consilium.gateway.protocols.applications.settings import SETTINGS_FILE
from consilium.gateway.protocols.smart.clients import PORTAL, PORTAL_SCOPE
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import Endpoint, endpoint_of, gateway_command
from tests.portal.visitor import STOPPED_ENDPOINTS

RECORD_NUMBERS = "https://hospital.example/mrn"
LOCAL_POLL = Retry(first_s=0.05, max_s=0.5, within_s=60)
_COMMAND_LOCKS: WeakKeyDictionary[object, asyncio.Lock] = WeakKeyDictionary()
_encode = msgspec.json.Encoder(decimal_format="number").encode


@dataclass(frozen=True)
class Reply:
    """An HTTP response."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def text(self) -> str:
        return self.body.decode(errors="replace")

    @property
    def json(self) -> Any:
        return msgspec.json.decode(self.body)

    @property
    def exact(self) -> Any:
        """The JSON body, with fractional numbers as Decimal."""
        return msgspec.json.Decoder(float_hook=Decimal).decode(self.body)

    @property
    def code(self) -> str:
        """The error code in an OperationOutcome."""
        return self.json["issue"][0]["details"]["coding"][0]["code"]


@dataclass
class Caller:
    """A client with an access token. `wallet` is that of the person, or of the practitioner behind a service."""

    http: aiohttp.ClientSession
    url: str
    token: str = ""
    wallet: Any = None
    new_token: Callable[[], Awaitable[str]] | None = None
    """Gets another token for a service, whose tokens expire after five minutes."""

    async def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        key: str = "",
        content_type: str = "",
        headers: Mapping[str, str] | None = None,
    ) -> Reply:
        """Send a request to a path or URL. A body that is neither bytes nor text is sent as JSON."""
        given = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        if body is not None:
            given["Content-Type"] = content_type or "application/json"
        if key:
            given["Idempotency-Key"] = key
        data = body if body is None or isinstance(body, bytes | str | BytesIO) else _encode(body)
        url = path if path.startswith("http") else self.url + path
        async with self.http.request(method, url, data=data, headers=given | dict(headers or {})) as response:
            return Reply(response.status, response.headers, await response.read())

    async def get(self, path: str, **options: Any) -> Reply:
        return await self.request("GET", path, **options)

    async def post(self, path: str, body: Any = None, **options: Any) -> Reply:
        return await self.request("POST", path, body, **options)

    async def put(self, path: str, body: Any = None, **options: Any) -> Reply:
        return await self.request("PUT", path, body, **options)

    async def delete(self, path: str, **options: Any) -> Reply:
        return await self.request("DELETE", path, **options)


@dataclass
class Gateway:
    """A running gateway with the demo login."""

    cluster: LocalCluster
    index: int
    endpoint: Endpoint
    _registrar: Caller | None = field(default=None, init=False)

    @property
    def url(self) -> str:
        """The origin, without `/fhir`."""
        return self.endpoint.url.removesuffix("/fhir")

    @property
    def anonymous(self) -> Caller:
        """A caller without a token."""
        return Caller(self.endpoint.http, self.url)

    async def person(self, who: str | Wallet, *roles: str, licensed: bool = False) -> Caller:
        """Enrol a practitioner if necessary, give them roles, and log them in as the portal does.

        A person with a role needs `licensed` to be a clinician.
        """
        wallet = await self._enrolled(who)
        if licensed:
            await self._license(wallet)
        options = [word for role in roles for word in ("--role", role)]
        await self.command(
            "staff", "add", wallet.label, wallet.identity.hex(), "--name", wallet.label, "--yes", *options
        )
        return Caller(self.endpoint.http, self.url, await self.log_in(wallet.label), wallet)

    async def service(self, *permissions: str, scope: str = "", answers: Wallet | None = None) -> Caller:
        """Register a backend service with permissions such as `claims.submit` and other scopes, and get its token."""
        name, key = f"service-{secrets.token_hex(4)}", ECKey.generate_key("P-384", auto_kid=True)
        wallet = await self._enrolled(answers or name)
        keys = self.cluster.nodes[self.index].path / f"{name}.json"
        await asyncio.to_thread(keys.write_bytes, _encode({"keys": [key.as_dict(private=False)]}))
        scope = " ".join([*(f"__{one}" for one in permissions), *scope.split()])
        options = ("--name", name, "--keys", str(keys), "--answers", wallet.identity.hex(), "--scope", scope)
        await self.command("clients", "add", name, *options)
        await asyncio.to_thread(keys.unlink)

        async def new_token() -> str:
            claims = {"iss": name, "sub": name, "aud": f"{self.url}/smart/token"}
            claims |= {"exp": int(time.time()) + 240, "jti": secrets.token_hex()}
            assertion = jwt.encode({"alg": "ES384", "kid": key.kid}, claims, key, algorithms=["ES384"])
            return await self._token(
                grant_type="client_credentials",
                scope=scope,
                client_assertion_type="urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
                client_assertion=assertion,
            )

        return Caller(self.endpoint.http, self.url, await new_token(), wallet, new_token)

    async def patient(self, given: str, family: str, **elements: Any) -> bytes:
        """File a Patient with a new record number, wait until it is on the ledger, and return the account."""
        self._registrar = registrar = self._registrar or await self.service(scope="system/*.cruds")
        number = {
            "type": {"coding": [{"code": "MR"}]},
            "system": RECORD_NUMBERS,
            "value": secrets.token_hex(4),
        }
        patient = {
            "resourceType": "Patient",
            "identifier": [number],
            "name": [{"given": [given], "family": family}],
        }
        created = await registrar.post("/fhir/Patient", {**patient, "birthDate": "1980-05-17", **elements})
        assert created.status == 201, created.text
        await self.anchored(registrar, f"Patient/{created.json['id']}")
        return bytes.fromhex(created.json["id"])

    async def anchored(self, reader: Caller, reference: str) -> None:
        """Wait until a resource that was filed through this gateway is on the ledger at every running node."""
        reply = await LOCAL_POLL.poll(
            lambda: reader.get(f"/fhir/{reference}/$anchor"), lambda one: b'"anchored"' in one.body
        )
        assert b'"anchored"' in reply.body, reply.text
        await self.cluster.wait_level()

    async def command(self, *words: str) -> Any:
        """Run `consilium gateway …` for this node."""
        # The runner replaces the process's standard output, so only one command may run at a time.
        async with _COMMAND_LOCKS.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
            return await gateway_command(*words, "--node", str(self.cluster.nodes[self.index].path))

    async def log_in(self, subject: str) -> str:
        """Follow the portal's login for a known subject, and return the access token."""
        verifier, portal = secrets.token_urlsafe(48), addresses(self.cluster.nodes[self.index].config())[0]
        client = {"client_id": PORTAL, "redirect_uri": portal}
        asked = {"response_type": "code", "scope": PORTAL_SCOPE, "state": "s", "aud": self.endpoint.url}
        challenge = {"code_challenge": create_s256_code_challenge(verifier), "code_challenge_method": "S256"}
        async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as browser:

            async def redirected(step: str, parameters: Mapping[str, str]) -> dict[str, str]:
                async with browser.get(
                    f"{self.url}/smart/{step}", params=parameters, allow_redirects=False
                ) as response:
                    assert response.status in (302, 303), await response.text()
                    return dict(parse_qsl(urlsplit(response.headers["Location"]).query))

            login = await redirected("authorize", client | asked | challenge)
            back = await redirected("callback", {"state": login["state"], "subject": subject})
        assert "code" in back, back
        return await self._token(
            grant_type="authorization_code", code=back["code"], code_verifier=verifier, **client
        )

    async def _token(self, **form: str) -> str:
        async with self.endpoint.http.post(f"{self.url}/smart/token", data=form) as response:
            assert response.status == 200, await response.text()
            return (await response.json())["access_token"]

    async def _license(self, wallet: Wallet) -> None:
        await self.cluster.wait_level()
        for index in range(len(self.cluster.nodes)):
            issuer = self.cluster.session(index)
            if index != self.index and "issuer" in (await issuer.identity_of(issuer.identity)).roles:
                until_ms = await issuer.tip_ms() + 86_400_000
                await sdk.credentials.issue(issuer, wallet.identity, "licence", until_ms, holder=wallet)
                return await self.cluster.wait_level()
        raise AssertionError("no other institution of this cluster is an issuer")

    async def _enrolled(self, who: str | Wallet) -> Wallet:
        wallet = Wallet.create(who, "practitioner") if isinstance(who, str) else who
        session = self.cluster.session(self.index)
        if await session.state(IDENTITIES, wallet.identity) is None:
            await sdk.records.enrol(session, "practitioner", wallet)
            await self.cluster.wait_level()
        return wallet


@asynccontextmanager
async def gateway_of(
    cluster: LocalCluster, index: int, settings: Mapping[str, Mapping[str, Any]] | None = None, **options: str
) -> AsyncIterator[Gateway]:
    """Start a node's gateway. `settings` are the tables of `applications.toml`, and `options` keys of `[gateway]`."""
    path = cluster.nodes[index].path / SETTINGS_FILE
    if settings:
        tables = (f"{name} = {_toml(table)}\n" for name, table in settings.items())
        await asyncio.to_thread(path.write_text, "".join(tables), "utf-8")
    try:
        async with endpoint_of(cluster, index, None, {"demo": "true"}, **options) as endpoint:
            gateway = Gateway(cluster, index, endpoint)
            STOPPED_ENDPOINTS.discard(gateway.url)
            yield gateway
            STOPPED_ENDPOINTS.add(gateway.url)
    finally:
        if settings:
            await asyncio.to_thread(path.unlink)


def _toml(value: Any) -> str:
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{toml_of(key)} = {_toml(one)}" for key, one in value.items()) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(map(_toml, value)) + "]"
    return repr(value) if isinstance(value, float) else toml_of(value)
