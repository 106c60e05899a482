"""An S3 client on its own event loop and thread, with timeouts and a health check.

Every failure is `vault.unavailable`, because a remote outage says nothing about the node's own state.

A store may accept a connection and then stall, so each request has an overall timeout. After one times out, others
fail immediately until the background health check succeeds.
"""

from __future__ import annotations

import asyncio
import math
import tempfile
import threading
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import CancelledError
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal, cast
from urllib.parse import urlsplit

from consilium.ledger.errors import Refused
from consilium.runtime.net.outbound import DIRECT, Outbound
from consilium.runtime.periodic import Tolerance, periodically

SILENCE_MAX_S: Final = 20.0
"""The base timeout of a request, which is extended according to its size."""
BYTES_PER_S_MIN: Final = 512 * 1024
CONNECT_TIMEOUT_S: Final = 5.0
READ_TIMEOUT_S: Final = 60.0
CLOSE_TIMEOUT_S: Final = 5.0
WATCH_S: Final = 60.0
"""The interval between health checks while the store is idle."""
WATCH_AWAY_S: Final = 5.0
"""The interval between health checks after a failure."""
RETRIES_MAX: Final = 3
CONNECTIONS_MAX: Final = 16
HINTS: Final = {
    "AuthorizationHeaderMalformed": "the store may have another [s3] region",
    "InvalidAccessKeyId": "the store does not know [s3] access_key_id",
    "NoSuchBucket": "the store has no such bucket",
    "RequestTimeTooSkewed": "this machine's clock differs from the store's",
    "SignatureDoesNotMatch": "the secret in [s3] secret_file is wrong",
    "SSLError": "the store's certificate has an unknown issuer or another name: see [s3] ca_file",
}

type Request[T] = Callable[[Any], Awaitable[T]]


@dataclass(frozen=True, slots=True)
class BucketAddress:
    """A bucket's location and credentials.

    An empty endpoint means AWS, and an empty `ca_file` means the certificate authorities of `outbound`.
    """

    endpoint: str
    region: str
    bucket: str
    prefix: str
    access_key_id: str
    secret_access_key: str = field(repr=False)
    addressing: Literal["path", "virtual"] = "path"
    ca_file: str = ""
    outbound: Outbound = DIRECT


class ObjectClient:
    """An asynchronous S3 client that runs in a background thread, so that blocking code can use it.

    The caller passes `wait` a coroutine, which makes its requests with `ask`. The constructor does not wait for the
    store.
    """

    def __init__(self, address: BucketAddress) -> None:
        """Start the client. Raises Refused `vault.no_client` if aiobotocore is missing, or `vault.unavailable`."""
        try:
            from aiobotocore.config import AioConfig
            from aiobotocore.session import get_session
        except ImportError:
            raise Refused("vault.no_client", "run `pip install '.[s3]'` in a clone of Consilium") from None
        self._bucket = address.bucket
        self._prefix = address.prefix
        self._problem = ""
        self._is_unreachable = False
        self._last_response_s = -math.inf
        self._is_interrupted = self._closed = False
        self._stack = AsyncExitStack()
        outbound = address.outbound
        proxy = outbound.proxy_url(
            urlsplit(address.endpoint).hostname or f"s3.{address.region}.amazonaws.com"
        )
        # Without a configured proxy, botocore follows the environment's proxy variables.
        proxies = ({"http": proxy, "https": proxy} if proxy else {}) if outbound.proxy else None
        config = AioConfig(
            proxies=proxies,
            connect_timeout=CONNECT_TIMEOUT_S,
            read_timeout=READ_TIMEOUT_S,
            max_pool_connections=CONNECTIONS_MAX,
            retries={"max_attempts": RETRIES_MAX, "mode": "standard"},
            s3={"addressing_style": address.addressing},
            # The vault verifies its own digests, and some stores do not support these checksums.
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
        )
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="object-store", daemon=True)
        self._thread.start()

        async def create_client() -> Any:
            client = get_session().create_client(
                "s3",
                region_name=address.region or None,
                endpoint_url=address.endpoint or None,
                aws_access_key_id=address.access_key_id,
                aws_secret_access_key=address.secret_access_key,
                verify=address.ca_file or self._combined_authorities(outbound.ca_file),
                config=config,
            )
            return await self._stack.enter_async_context(client)

        try:
            self._s3 = self.wait(create_client())
        except Exception as error:  # noqa: BLE001  # botocore makes its exceptions as it goes
            self.close()
            raise Refused("vault.unavailable", _describe_error(error)) from None
        asyncio.run_coroutine_threadsafe(self._watch(), self._loop)

    def _combined_authorities(self, ca_file: str) -> str | None:
        """Return a temporary file with the public authorities and those in `ca_file`. botocore reads only one file."""
        from botocore.httpsession import get_cert_path  # type: ignore[import-untyped]

        if not ca_file:
            return None
        bundle = Path(self._stack.enter_context(tempfile.TemporaryDirectory()), "authorities.pem")
        bundle.write_bytes(b"\n".join(Path(path).read_bytes() for path in (get_cert_path(True), ca_file)))
        return str(bundle)

    @property
    def problem(self) -> str:
        """The reason why the last request failed, or an empty string."""
        return self._problem

    def wait[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the client's loop, and block until it finishes or the client is closed."""
        if self._is_interrupted:
            coroutine.close()
            raise Refused("vault.unavailable", "the object store was closed")
        try:
            return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()
        except CancelledError:
            raise Refused("vault.unavailable", "the object store was closed") from None

    async def ask[T](self, request: Request[T], *, moved_bytes: int = 0, timeout_s: float | None = None) -> T:
        """Make a request with botocore's client.

        Raises Refused `vault.unavailable`, immediately if the store is known to be down.
        """
        return cast(T, await self.find(request, frozenset(), moved_bytes=moved_bytes, timeout_s=timeout_s))

    async def find[T](
        self,
        request: Request[T],
        none_for: frozenset[str],
        *,
        moved_bytes: int = 0,
        timeout_s: float | None = None,
    ) -> T | None:
        """Like `ask`, but return None if the store's error code is in `none_for`."""
        if self._is_unreachable:
            raise Refused("vault.unavailable", self._problem)
        return await self._attempt(
            request, none_for, (timeout_s or SILENCE_MAX_S) + moved_bytes / BYTES_PER_S_MIN
        )

    async def _attempt[T](self, request: Request[T], none_for: frozenset[str], timeout_s: float) -> T | None:
        try:
            async with asyncio.timeout(timeout_s):
                response = await request(self._s3)
        except Refused as refusal:
            self._problem = f"{self._bucket}: {refusal.detail}"
            raise
        except TimeoutError:
            self._is_unreachable, self._problem = True, f"{self._bucket}: no answer within {timeout_s:.0f} s"
        except Exception as error:  # noqa: BLE001  # botocore makes its exceptions as it goes
            code = _s3_error_code(error)
            if code in none_for:
                self._record_success()
                return None
            self._is_unreachable, self._problem = not code, f"{self._bucket}: {_describe_error(error)}"
        else:
            self._record_success()
            return response
        raise Refused("vault.unavailable", self._problem)

    def _record_success(self) -> None:
        self._is_unreachable, self._problem, self._last_response_s = False, "", self._loop.time()

    async def _watch(self) -> None:
        """Probe the store periodically to detect outages and recovery."""
        await periodically(WATCH_AWAY_S, self._probe, tolerance=Tolerance((Refused,)))

    async def _probe(self) -> None:
        if self._problem or self._loop.time() >= self._last_response_s + WATCH_S:
            await self._attempt(
                lambda s3: s3.list_objects_v2(Bucket=self._bucket, Prefix=self._prefix, MaxKeys=1),
                frozenset(),
                SILENCE_MAX_S,
            )

    def interrupt(self) -> None:
        """Cancel pending calls and reject new ones, without blocking."""
        self._is_interrupted = True
        if not self._closed:
            self._loop.call_soon_threadsafe(self._cancel_all)

    def close(self) -> None:
        """Cancel pending calls, and release the connections and the thread. This is idempotent."""
        if self._closed:
            return
        self._is_interrupted = self._closed = True
        try:
            with suppress(TimeoutError):
                asyncio.run_coroutine_threadsafe(self._shut_down(), self._loop).result(CLOSE_TIMEOUT_S)
        finally:
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(CLOSE_TIMEOUT_S)
            if not self._thread.is_alive():
                self._loop.close()

    async def _shut_down(self) -> None:
        await asyncio.gather(*self._cancel_all(), return_exceptions=True)
        await self._stack.aclose()

    def _cancel_all(self) -> set[asyncio.Task[Any]]:
        other_tasks = asyncio.all_tasks(self._loop) - {asyncio.current_task(self._loop)}
        for task in other_tasks:
            task.cancel()
        return other_tasks


def _s3_error_code(error: Exception) -> str:
    """Return the S3 error code of an error response, or an empty string for any other exception."""
    response = getattr(error, "response", None)
    return str(response.get("Error", {}).get("Code", "")) if isinstance(response, dict) else ""


def _describe_error(error: Exception) -> str:
    """Describe an error without the addresses and keys that botocore's messages may contain."""
    error_name = _s3_error_code(error) or type(error).__name__
    return f"{error_name} ({HINTS[error_name]})" if error_name in HINTS else error_name
