"""Prevent a polling application from renewing access to a chart after its decision expires.

A request does not show whether a person sent it, but pollers repeat identical requests. A request that was sent
POLLED_MIN times cannot reopen an expired chart. Any other request can, as can reading the Patient, which
applications do when a user opens a chart. Any request can reopen a chart that was evicted for another reason.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable
from contextvars import ContextVar
from hashlib import blake2b
from typing import Final

from consilium.ledger.errors import Refused
from consilium.runtime.cache import BoundedCache

POLLED_MIN: Final = 4
"""The number of identical requests that counts as polling. A user who reloads a page twice stays below it."""
DISTINCT_REQUESTS_MAX: Final = 256
"""The maximum number of distinct requests counted per chart."""
ENDED_MAX: Final = 10_000
"""The maximum number of expired charts remembered."""
DIGEST_BYTES: Final = 16

REQUEST_KEY: Final[ContextVar[str]] = ContextVar("question", default="")
"""The key that identifies repeats of the current request, or empty if it never counts as polling."""


class PollingDetector[K: Hashable]:
    """Counts repeated requests per open chart, and remembers the polled requests of expired charts."""

    def __init__(self) -> None:
        self._counts_by_chart: dict[K, Counter[bytes]] = {}
        self._polled_by_chart: BoundedCache[K, frozenset[bytes]] = BoundedCache(ENDED_MAX)

    def count_request(self, chart_key: K) -> None:
        """Count the current request against an open chart."""
        counts = self._counts_by_chart.setdefault(chart_key, Counter())
        request_digest = _digest(REQUEST_KEY.get())
        if request_digest and (request_digest in counts or len(counts) < DISTINCT_REQUESTS_MAX):
            counts[request_digest] += 1

    def reject_polling(self, chart_key: K) -> None:
        """Raise Refused `gateway.ended` if the current request was polling this chart when it expired."""
        request_digest = _digest(REQUEST_KEY.get())
        if request_digest and request_digest in self._polled_by_chart.get(chart_key, ()):
            raise Refused("gateway.ended")
        self._polled_by_chart.pop(chart_key, None)

    def record_expiry(self, chart_key: K) -> None:
        """Remember which requests were polling a chart that has expired."""
        polled_requests = [
            request_digest
            for request_digest, count in self._counts_by_chart.pop(chart_key, Counter()).items()
            if count >= POLLED_MIN
        ]
        if polled_requests:
            self._polled_by_chart[chart_key] = frozenset(polled_requests)

    def forget(self, chart_key: K) -> None:
        """Drop the counts of a chart that was evicted before it expired."""
        self._counts_by_chart.pop(chart_key, None)


def _digest(request_key: str) -> bytes:
    """Hash a request key, so that search terms are not retained after the chart expires."""
    return (
        blake2b(request_key.encode("utf-8", "surrogatepass"), digest_size=DIGEST_BYTES).digest()
        if request_key
        else b""
    )
