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
from consilium.gateway.connector.http_client import SourceClient, SourceResponse
from consilium.gateway.connector.pages import Page, page_of
from consilium.ledger.errors import Refused

PAGE_ENTRIES: Final = 500
PAGE_ENTRIES_MAX: Final = 16_000
"""The page size grows up to this limit if many resources share a timestamp and there is no `next` link."""
PAGES_MAX: Final = 1_000_000
IDLE_PAGES_MAX: Final = 20
"""The maximum number of consecutive pages that have a `next` link but no new resources."""
SLACK_S: Final = 1
"""A tolerance for servers that round their timestamps."""
EVER: Final = datetime(1, 1, 2, tzinfo=UTC)
"""A time earlier than any resource."""


class Search:
    """A paged search for the resources of one type changed since `since`. `asked` holds extra search parameters."""

    def __init__(self, asking: SourceClient, kind: str, since: datetime = EVER, **asked: str) -> None:
        self.newest = EVER
        self.is_sorted = True
        """Whether the server has honoured the sort order and the time filter so far."""
        self._asking = asking
        self._kind = kind
        self._lower = since
        self._asked = {"_sort": "_lastUpdated", **asked}
        self._entries = PAGE_ENTRIES
        self._began: datetime | None = None
        self._names: set[str] = set()
        self._has_news = False
        self._is_long = False
        """Whether the last page spans more than SLACK_S, so that paging by time makes progress."""
        self._idle = 0
        self._addresses: set[str] = set()

    @property
    def reached(self) -> datetime:
        """The time up to which all changes were seen.

        Unsorted results are complete only up to the start of the search.
        """
        return self.newest if self.is_sorted or self._began is None else min(self.newest, self._began)

    async def pages(self) -> AsyncIterator[Page]:
        """Yield the result pages. Raises Refused `following.*`, including for endless paging."""
        address: str | None = self._address()
        for _ in range(PAGES_MAX):
            if address is None:
                return
            answer = await self._asking.read(address, also=frozenset({400} if "_sort" in self._asked else ()))
            if answer.status == 400:  # The server does not support `_sort`.
                del self._asked["_sort"]
                self.is_sorted = False
                address = self._address()
                continue
            page = page_of(answer.raw, self._asking.source.base)
            self._see(page, answer)
            yield page
            address = self._next(page, answer)
        raise Refused("following.bad_answer", f"{self._kind}: more than {PAGES_MAX} pages")

    def _address(self) -> str:
        asked = {**self._asked, "_count": str(self._entries)}
        if self._lower > EVER:
            asked["_lastUpdated"] = f"ge{self._lower.isoformat(timespec='milliseconds')}"
        return f"{self._asking.source.base}/{self._kind}?{urlencode(asked)}"

    def _see(self, page: Page, answer: SourceResponse) -> None:
        self._began = self._began or server_time(answer)
        times = [time for one in page.found if (time := moment(one.updated)) is not None]
        bound = self._lower - timedelta(seconds=SLACK_S) if self._lower > EVER else EVER
        self.is_sorted = (
            self.is_sorted
            and len(times) == len(page.found)
            and times == sorted(times)
            and (not times or times[0] >= bound)
            and ("?" not in page.itself or "_sort" in page.itself)
        )
        self.newest = max([self.newest, *times])
        self._is_long = bool(times) and self.newest - times[0] > timedelta(seconds=SLACK_S)
        found = {one.name for one in page.found}
        self._has_news = not found <= self._names
        self._names = found

    def _next(self, page: Page, answer: SourceResponse) -> str | None:
        """Return the next page's URL, or None at the end. Raises Refused `following.bad_answer` if paging is stuck."""
        if page.next:
            self._idle = 0 if self._has_news else self._idle + 1
            if self._idle > IDLE_PAGES_MAX:
                told = f"{IDLE_PAGES_MAX} consecutive pages had no new resources"
                raise Refused("following.bad_answer", f"{self._kind}: {told}")
        if self._has_news and (self._is_long or not page.next) and self._jumps():
            self._addresses.clear()
            return self._address()
        if page.next:
            address = self._asking.source.within(page.next, answer.url)
            if address in self._addresses:
                raise Refused(
                    "following.bad_answer", f"{self._kind}: the next link leads back to an earlier page"
                )
            self._addresses.add(address)
            return address
        if len(page.found) == self._entries < PAGE_ENTRIES_MAX:
            self._entries *= 2
            return self._address()
        return None

    def _jumps(self) -> bool:
        """Advance the lower time bound if possible, and return whether it moved."""
        lower = self.newest - timedelta(seconds=SLACK_S) if self.newest > EVER else EVER
        if not self.is_sorted or lower <= self._lower:
            return False
        self._lower = lower
        return True


def moment(said: str) -> datetime | None:
    """Parse a timestamp with a time zone, or return None if it is invalid."""
    try:
        found = dates.parse_datetime(said)
    except ValueError:
        return None
    return found if found.tzinfo is not None and found > EVER else None


def server_time(answer: SourceResponse) -> datetime | None:
    """Return the time in a response's Date header, or None."""
    try:
        return parsedate_to_datetime(answer.headers["Date"])
    except (KeyError, ValueError):
        return None
