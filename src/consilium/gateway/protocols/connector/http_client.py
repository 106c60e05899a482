"""The connector's HTTP client, with size limits, timeouts and retries.

Transient errors are retried with exponential backoff or after `Retry-After`, and each wait is reported. Errors that
need an operator are raised immediately.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Set
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from typing import Final

import aiohttp
from yarl import URL

from consilium.gateway.protocols.connector.login import Login
from consilium.gateway.protocols.connector.source import Source
from consilium.ledger.errors import Refused
from consilium.runtime.net.retry_after import retry_after_s
from consilium.runtime.retry import Retry
from consilium.runtime.transient_errors import may_pass_soon

FHIR_JSON: Final = "application/fhir+json"
RESPONSE_BYTES_MAX: Final = 128 * 1024 * 1024
CONNECT_S_MAX: Final = 30.0
SILENCE_S_MAX: Final = 120.0
ANSWER_S_MAX: Final = 600.0
FILE_S_MAX: Final = 6 * 60 * 60.0
REDIRECTS_MAX: Final = 5
FAILS_MAX: Final = 4
"""The maximum number of attempts at a request that returns status 500."""
BACKOFF: Final = Retry(first_s=1.0, max_s=300.0, jitter=(0.75, 1.25))
RETRY_AFTER_S_MAX: Final = 3_600.0
NO_STATUSES: Final[Set[int]] = frozenset()
GONE: Final[Set[int]] = frozenset({404, 410})

_REDIRECTS: Final = frozenset({301, 302, 303, 307, 308})
_BUSY: Final = frozenset({429, 503})

RetryCallback = Callable[[Refused | None, float], None]
"""A callback that receives the error and delay before each retry, and None after recovery."""


@dataclass(frozen=True, slots=True)
class SourceResponse:
    """A response with a 2xx status or one that the caller accepts. `url` is the URL after redirects."""

    status: int
    raw: bytes
    url: str
    headers: Mapping[str, str]


class InternalServerError(Refused):
    """The server returned status 500, which may be transient or specific to this request."""

    def __init__(self, detail: str) -> None:
        super().__init__("following.unreachable", detail)


class ServerBusy(Refused):
    """The server returned status 429 or 503. `after_s` is the delay that it requested."""

    def __init__(self, detail: str, after_s: float) -> None:
        super().__init__("following.busy", detail)
        self.after_s = after_s


class SourceClient:
    """An HTTP client for the source server. `tries_max` limits the attempts per request; 0 means no limit."""

    def __init__(
        self,
        session: aiohttp.ClientSession,
        source: Source,
        login: Login | None = None,
        tries_max: int = 0,
    ) -> None:
        self.source: Final = source
        self._session = session
        self._login = login
        self.on_retry: RetryCallback = lambda refusal, pause_s: None
        self._tries_max = tries_max

    async def read(
        self,
        url: str,
        *,
        accepted_statuses: Set[int] = NO_STATUSES,
        headers: Mapping[str, str] | None = None,
    ) -> SourceResponse:
        """GET a URL and return the whole response. Statuses in `accepted_statuses` are not errors. Raises Refused
        `following.*`.
        """
        async with self.stream(
            url, accepted_statuses=accepted_statuses, headers=headers, timeout_s=ANSWER_S_MAX
        ) as response:
            raw = bytearray()
            async for chunk in response.content.iter_any():
                raw += chunk
                if len(raw) > RESPONSE_BYTES_MAX:
                    raise Refused("following.bad_answer", f"the response exceeds {RESPONSE_BYTES_MAX} bytes")
            return SourceResponse(response.status, bytes(raw), str(response.url), response.headers)

    @asynccontextmanager
    async def stream(
        self,
        url: str,
        *,
        accepted_statuses: Set[int] = NO_STATUSES,
        headers: Mapping[str, str] | None = None,
        has_token: bool = True,
        timeout_s: float = FILE_S_MAX,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """GET a URL like `read`, but stream the body. The caller must retry if the stream breaks."""
        server_errors = 0
        async for attempt in BACKOFF.schedule():
            try:
                response = await self._get_once(
                    url, accepted_statuses, {"Accept": FHIR_JSON, **(headers or {})}, has_token, timeout_s
                )
                break
            except Refused as refusal:
                if not may_pass_soon(refusal) or attempt.number == self._tries_max:
                    raise
                server_errors += isinstance(refusal, InternalServerError)
                if server_errors == FAILS_MAX:
                    raise Refused("following.bad_answer", refusal.detail) from None
                if isinstance(refusal, ServerBusy):
                    attempt.delay_s = max(refusal.after_s, attempt.delay_s)
                await asyncio.to_thread(self.on_retry, refusal, attempt.delay_s)
        if attempt.number > 1:
            await asyncio.to_thread(self.on_retry, None, 0.0)
        async with response:
            with _mapped_errors():
                yield response

    async def delete(self, url: str) -> None:
        """Send a best-effort DELETE request, ignoring connection errors."""
        headers = {} if self._login is None else await self._login.headers()
        with suppress(aiohttp.ClientError, TimeoutError):
            async with self._session.delete(URL(url, encoded=True), headers=headers, allow_redirects=False):
                pass

    async def _get_once(
        self,
        url: str,
        accepted_statuses: Set[int],
        headers: Mapping[str, str],
        has_token: bool,
        timeout_s: float,
    ) -> aiohttp.ClientResponse:
        is_token_renewed = False
        timeout = aiohttp.ClientTimeout(total=timeout_s, sock_connect=CONNECT_S_MAX, sock_read=SILENCE_S_MAX)
        for _ in range(REDIRECTS_MAX + 2):
            login = self._login if has_token else None
            auth_headers = {} if login is None else await login.headers()
            with _mapped_errors():
                response = await self._session.get(
                    URL(url, encoded=True),
                    headers={**headers, **auth_headers},
                    allow_redirects=False,
                    timeout=timeout,
                )
            if 200 <= response.status < 300 or response.status in accepted_statuses:
                return response
            response.close()
            if response.status in _REDIRECTS:
                url = self.source.resolve_url(response.headers.get("Location", ""), str(response.url))
                has_token = has_token and self.source.is_own(url)
            elif response.status == 401 and login is not None and not is_token_renewed:
                is_token_renewed = True
                login.forget()
            else:
                raise _status_error(response)
        raise Refused("following.bad_answer", f"more than {REDIRECTS_MAX} redirects")


def _status_error(response: aiohttp.ClientResponse) -> Refused:
    """Convert an HTTP error status to an error. The body is omitted because it may identify a patient."""
    detail = f"{response.url.path}: status {response.status}"
    if response.status in _BUSY:
        return ServerBusy(detail, retry_after_s(response.headers, RETRY_AFTER_S_MAX))
    if response.status in (401, 403):
        return Refused("following.denied", detail)
    if response.status == 500:
        return InternalServerError(detail)
    if response.status == 408 or response.status > 500:
        return Refused("following.unreachable", detail)
    return Refused("following.bad_answer", detail)


@contextmanager
def _mapped_errors() -> Iterator[None]:
    """Convert aiohttp exceptions to `following.*` errors."""
    try:
        yield
    except aiohttp.ClientSSLError as error:
        raise Refused("following.untrusted", str(error.__cause__ or error)[:300]) from None
    except aiohttp.ClientConnectorError as error:
        reason = os.strerror(error.os_error.errno) if error.os_error.errno else str(error.os_error)
        raise Refused("following.unreachable", f"{error.host}:{error.port}: {reason}") from None
    except (aiohttp.ClientError, TimeoutError) as error:
        raise Refused("following.unreachable", str(error)[:300] or "the request timed out") from None
