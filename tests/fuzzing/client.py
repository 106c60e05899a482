"""Send requests that no HTTP library would send, collect the internal errors, and learn ids from the responses."""

from __future__ import annotations

import asyncio
import http.client
import json
import re
import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, Final
from urllib.parse import quote

import aiohttp
from joserfc import jws
from joserfc.jwk import ECKey

from consilium.cli.demo.roles.gateway_client import GatewayClient
from consilium.runtime.net.listener import LOOPBACK
from tests.fuzzing import values
from tests.fuzzing.hospital import SERVICE, Hospital, Request

FORM: Final = "application/x-www-form-urlencoded"
TIMEOUT_S: Final = 300
KNOWN_VALUES_MAX: Final = 40
_INTERNAL: Final = re.compile(rb'"code": ?"(?:[a-z]+\.internal|contract\.fault|database\.unreachable)"')
_PARAMETER: Final = re.compile(r"\{(\w+)(?::(?:[^{}]|\{[^{}]*\})*)?\}")


@dataclass
class Report:
    """The first failed request of each route, and the number of responses by route and status."""

    failures: dict[str, str] = field(default_factory=dict)
    statuses: dict[str, Counter] = field(default_factory=lambda: defaultdict(Counter))

    def add(self, route: str, status: object, failure: str = "") -> None:
        self.statuses[route][str(status)] += 1
        if failure:
            self.failures.setdefault(route, failure)


class Client:
    """A client of one hospital's gateway and node.

    Attributes:
        known: The short values in earlier responses, by their key, and by `collection.key`.
        resources: The FHIR resources in earlier responses, by type.
    """

    def __init__(self, hospital: Hospital, rng: Random, report: Report) -> None:
        self.hospital, self.rng, self.report = hospital, rng, report
        self.mutator = values.Mutator(rng)
        self.origin = f"http://{LOOPBACK}:{hospital.gateway_port}"
        self.portal = f"http://{LOOPBACK}:{hospital.rpc_port}/"
        self.known: dict[str, list[Any]] = defaultdict(list)
        self.resources: dict[str, list[dict[str, Any]]] = defaultdict(list)
        self._tokens: dict[str, str] = {}

    def send(self, route: str, request: Request, port: int = 0) -> tuple[int, Any]:
        """Send a request to the gateway or to `port`. Return the status, and the response's JSON or None."""
        status, content = self._exchange(request, port)
        if status == 401 and "Authorization" not in request.headers and self._tokens.pop(request.user, None):
            status, content = self._exchange(request, port)  # The token had expired.
        if status == 403 and b"only a backend service" in content:
            status, content = self._exchange(replace(request, user=SERVICE), port)
        is_failure = status in (0, 500) or _INTERNAL.search(content)
        self.report.add(
            route, status, f"{status} {content[:300]!r} for {request!r:.3000}" if is_failure else ""
        )
        try:
            document = json.loads(content)
        except ValueError, RecursionError:
            return status, None
        if status < 300:
            self.learn(document, request.path.rpartition("/")[2])
        return status, document

    def learn(self, document: Any, collection: str) -> None:
        """Remember the ids and resources in a response from a path that ends in `collection`."""
        for container, key in values.places([document]):
            value = container[key]
            if isinstance(value, dict) and isinstance(kind := value.get("resourceType"), str):
                if kind not in ("Bundle", "OperationOutcome", "CapabilityStatement") and "id" in value:
                    _remember(self.resources[kind], value)
                    _remember(self.known[f"{kind}.id"], value["id"])
            elif type(value) in (str, int) and 0 < len(str(value)) <= 256 and "://" not in str(value):
                _remember(self.known[key], value)
                _remember(self.known[f"{collection}.{key}"], value)

    def path(self, template: str, **fixed: str) -> str:
        """Fill a path template, mostly with the ids of things that exist."""
        rng = self.rng

        def segment(parameter: re.Match[str]) -> str:
            name = parameter[1]
            collection = template[: parameter.start()].rstrip("/").rpartition("/")[2]
            collection = fixed.get(collection.strip("{}"), collection)
            is_patient = name == "patient" or collection in ("Patient", "patients")
            candidates = (
                ([fixed[name]] if name in fixed else None)
                or (self.hospital.patients if is_patient else None)
                or self.known.get(f"{collection}.{name}")
                or self.known.get(collection.removesuffix("s"))
                or self.known.get(name)
                or ["1"]
            )
            text = str(rng.choice(candidates))
            return escaped(self.mutator.text(text) if rng.random() < 0.12 else text)

        return _PARAMETER.sub(segment, template)

    def plausible(self, document: Any) -> Any:
        """Return a copy in which many generated values are replaced with known values of the same key."""
        root = [values.copied(document)]
        for container, key in list(values.places(root)):
            if not isinstance(key, str):
                continue
            candidates = self.hospital.patients if key == "patient" else self.known.get(key, ())
            candidates = [value for value in candidates if type(value) is type(container[key])]
            if candidates and self.rng.random() < 0.75:
                container[key] = self.rng.choice(candidates)
        return root[0]

    def signed(self, claims: Mapping[str, Any]) -> str:
        """Return a JWT that the backend service has signed."""
        header = {"alg": "ES384", "kid": SERVICE, "typ": "JWT"}
        key = ECKey.import_key(dict(self.hospital.service_key))
        return jws.serialize_compact(header, values.encode(claims), key, algorithms=["ES384"])

    def claims(self, path: str) -> dict[str, Any]:
        """Return the claims with which the backend service authenticates at a path."""
        now_s = int(time.time())
        names = {"iss": SERVICE, "sub": SERVICE, "aud": self.origin + path, "jti": str(time.time_ns())}
        return names | {"iat": now_s, "exp": now_s + 240}

    def assertion(self, claims: Mapping[str, Any]) -> dict[str, str]:
        """Return the form fields that authenticate the backend service."""
        return {
            "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
            "client_assertion": self.signed(claims),
        }

    def token(self, user: str) -> str:
        """Return the access token of a staff member or of the backend service."""
        if user not in self._tokens:
            self._tokens[user] = self._service_token() if user == SERVICE else asyncio.run(self._log_in(user))
        return self._tokens[user]

    def _service_token(self) -> str:
        form = {"grant_type": "client_credentials", "scope": self.hospital.service_scope}
        form |= self.assertion(self.claims("/smart/token"))
        request = Request("POST", "/smart/token", body=form_of([*form.items()]).encode(), content_type=FORM)
        status, content = self._exchange(request, 0)
        assert status == 200, content
        return json.loads(content)["access_token"]

    async def _log_in(self, name: str) -> str:
        async with aiohttp.ClientSession() as session:
            login = GatewayClient(session, self.origin, self.portal, name)
            await login._log_in()
            return login._token

    def _exchange(self, request: Request, port: int) -> tuple[int, bytes]:
        """Return a response's status and content. The status is 0 if the server has not responded."""
        port = port or self.hospital.gateway_port
        body = request.body
        content = b"" if body is None else body if isinstance(body, bytes) else values.encode(body)
        headers = {"Host": f"{LOOPBACK}:{port}", "Connection": "close", "Content-Length": str(len(content))}
        if body is not None:
            headers["Content-Type"] = request.content_type
        if request.user:
            headers["Authorization"] = f"Bearer {self.token(request.user)}"
        target = request.path + (f"?{form_of(request.query)}" if request.query else "")
        lines = [f"{request.method} {target} HTTP/1.1"]
        lines += [f"{name}: {value}" for name, value in (headers | dict(request.headers)).items()]
        head = "".join(re.sub(r"[\r\n]", "", line) + "\r\n" for line in [*lines, ""])
        connection = http.client.HTTPConnection(LOOPBACK, port, timeout=TIMEOUT_S)
        try:
            connection.connect()
            with suppress(ConnectionError):  # A server may respond before it has read the body.
                connection.sock.sendall(head.encode("utf-8", "surrogatepass") + content)
            with http.client.HTTPResponse(connection.sock, method=request.method) as response:
                response.begin()
                return response.status, response.read()
        except (http.client.RemoteDisconnected, http.client.IncompleteRead) as error:
            # A reset, unlike an orderly close, means that the server has refused the request before reading it all.
            return 0, repr(error).encode()
        except ConnectionResetError, http.client.LineTooLong:
            return 400, b""
        finally:
            connection.close()


def escaped(value: object) -> str:
    return quote(str(value), safe="", errors="surrogatepass")


def form_of(pairs: Sequence[tuple[str, Any]]) -> str:
    """Encode a query string or a form."""
    return "&".join(f"{escaped(name)}={escaped(value)}" for name, value in pairs)


def _remember(known_values: list[Any], value: Any) -> None:
    if len(known_values) < KNOWN_VALUES_MAX and value not in known_values:
        known_values.append(value)
