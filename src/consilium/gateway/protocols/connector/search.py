"""Page through a search in order of `_lastUpdated`, without missing resources that change meanwhile.

Only the server's timestamps are used. A concurrent update shifts other resources across page boundaries, so each
page is requested from the last timestamp seen. The `next` link is followed only among resources with the same
timestamp, or if the server ignores the sort or filter. Servers without `next` links are queried until no new
results arrive.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from typing import Final
from urllib.parse import urlencode

from consilium.formats import dates
from consilium.gateway.protocols.connector.http_client import SourceClient, SourceResponse
from consilium.gateway.protocols.connector.pages import Page, page_of
from consilium.ledger.errors import Refused

PAGE_ENTRIES: Final = 500
PAGE_ENTRIES_MAX: Final = 16_000
"""The page size grows up to this limit if many resources share a timestamp and there is no `next` link."""
PAGES_MAX: Final = 1_000_000
IDLE_PAGES_MAX: Final = 20
"""The maximum number of consecutive pages that have a `next` link but no new resources."""
SLACK_S: Final = 1
"""A tolerance for servers that round their timestamps."""
EARLIEST: Final = datetime(1, 1, 2, tzinfo=UTC)
"""A time earlier than any resource."""


class Search:
    """A paged search for the resources of one type that have changed since `since`.

    `parameters` holds extra search parameters.
    """

    def __init__(
        self, client: SourceClient, resource_type: str, since: datetime = EARLIEST, **parameters: str
    ) -> None:
        self.newest = EARLIEST
        self.is_sorted = True
        """Whether the server has honoured the sort order and the time filter so far."""
        self._client = client
        self._resource_type = resource_type
        self._lower_bound = since
        self._parameters = {"_sort": "_lastUpdated", **parameters}
        self._page_size = PAGE_ENTRIES
        self._started_at: datetime | None = None
        self._last_page_names: set[str] = set()
        self._has_new_resources = False
        self._is_long = False
        """Whether the last page spans more than SLACK_S, so that paging by time makes progress."""
        self._idle_pages = 0
        self._visited_urls: set[str] = set()

    @property
    def reached(self) -> datetime:
        """The time up to which all changes were seen.

        Unsorted results are complete only up to the start of the search.
        """
        return (
            self.newest if self.is_sorted or self._started_at is None else min(self.newest, self._started_at)
        )

    async def pages(self) -> AsyncIterator[Page]:
        """Yield the result pages. Raises Refused `following.*`, including for endless paging."""
        address: str | None = self._search_url()
        for _ in range(PAGES_MAX):
            if address is None:
                return
            response = await self._client.read(
                address, accepted_statuses=frozenset({400} if "_sort" in self._parameters else ())
            )
            if response.status == 400:  # The server does not support `_sort`.
                del self._parameters["_sort"]
                self.is_sorted = False
                address = self._search_url()
                continue
            page = page_of(response.raw, self._client.source.base)
            self._record_page(page, response)
            yield page
            address = self._next_url(page, response)
        raise Refused("following.bad_answer", f"{self._resource_type}: more than {PAGES_MAX} pages")

    def _search_url(self) -> str:
        parameters = {**self._parameters, "_count": str(self._page_size)}
        if self._lower_bound > EARLIEST:
            parameters["_lastUpdated"] = f"ge{self._lower_bound.isoformat(timespec='milliseconds')}"
        return f"{self._client.source.base}/{self._resource_type}?{urlencode(parameters)}"

    def _record_page(self, page: Page, response: SourceResponse) -> None:
        self._started_at = self._started_at or server_time(response)
        update_times = [
            time for version in page.versions if (time := parse_timestamp(version.updated)) is not None
        ]
        bound = self._lower_bound - timedelta(seconds=SLACK_S) if self._lower_bound > EARLIEST else EARLIEST
        self.is_sorted = (
            self.is_sorted
            and len(update_times) == len(page.versions)
            and update_times == sorted(update_times)
            and (not update_times or update_times[0] >= bound)
            and ("?" not in page.self_link or "_sort" in page.self_link)
        )
        self.newest = max([self.newest, *update_times])
        self._is_long = bool(update_times) and self.newest - update_times[0] > timedelta(seconds=SLACK_S)
        page_names = {version.name for version in page.versions}
        self._has_new_resources = not page_names <= self._last_page_names
        self._last_page_names = page_names

    def _next_url(self, page: Page, response: SourceResponse) -> str | None:
        """Return the next page's URL, or None at the end. Raises Refused `following.bad_answer` if paging is stuck."""
        if page.next:
            self._idle_pages = 0 if self._has_new_resources else self._idle_pages + 1
            if self._idle_pages > IDLE_PAGES_MAX:
                problem = f"{IDLE_PAGES_MAX} consecutive pages had no new resources"
                raise Refused("following.bad_answer", f"{self._resource_type}: {problem}")
        if self._has_new_resources and (self._is_long or not page.next) and self._advance_lower_bound():
            self._visited_urls.clear()
            return self._search_url()
        if page.next:
            address = self._client.source.resolve_url(page.next, response.url)
            if address in self._visited_urls:
                raise Refused(
                    "following.bad_answer",
                    f"{self._resource_type}: the next link leads back to an earlier page",
                )
            self._visited_urls.add(address)
            return address
        if len(page.versions) == self._page_size < PAGE_ENTRIES_MAX:
            self._page_size *= 2
            return self._search_url()
        return None

    def _advance_lower_bound(self) -> bool:
        """Advance the lower time bound if possible, and return whether it moved."""
        lower_bound = self.newest - timedelta(seconds=SLACK_S) if self.newest > EARLIEST else EARLIEST
        if not self.is_sorted or lower_bound <= self._lower_bound:
            return False
        self._lower_bound = lower_bound
        return True


def parse_timestamp(text: str) -> datetime | None:
    """Parse a timestamp with a time zone, or return None if it is invalid."""
    try:
        timestamp = dates.parse_datetime(text)
    except ValueError:
        return None
    return timestamp if timestamp.tzinfo is not None and timestamp > EARLIEST else None


def server_time(response: SourceResponse) -> datetime | None:
    """Return the time in a response's Date header, or None."""
    try:
        return parsedate_to_datetime(response.headers["Date"])
    except KeyError, ValueError:
        return None
