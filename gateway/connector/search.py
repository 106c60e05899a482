"""All pages of a search for one type, the oldest change first, though the server's resources change meanwhile.

The time is the server's own, as its resources have it, so no clock of ours plays a part. A resource that changes moves
to a later page, and another slides over the edge of a page that was read. So the next page is not the server's *next*,
but what is there since the last resource that came; *next* is followed only through resources of one and the same time,
and where a server sorts or filters otherwise than it was asked. Some name no next page: they are asked until nothing
comes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from typing import Final
from urllib.parse import urlencode

from consilium.formats import dates
from consilium.gateway.connector.http_client import Answer, Asking
from consilium.gateway.connector.pages import Page, page_of
from consilium.ledger.errors import Refused

PAGE_ENTRIES: Final = 500
PAGE_ENTRIES_MAX: Final = 16_000
"""Where more resources than a page has are of one time, and the server names no next page."""
PAGES_MAX: Final = 1_000_000
IDLE_PAGES_MAX: Final = 20
"""One after the other that have nothing new, and name a next one."""
SLACK_S: Final = 1
"""Servers round the times that they show."""
EVER: Final = datetime(1, 1, 2, tzinfo=UTC)
"""Before all resources."""


class Search:
    """See the module. `since` is the time from which on changes are wanted; the server is asked for `asked` besides."""

    def __init__(self, asking: Asking, kind: str, since: datetime = EVER, **asked: str) -> None:
        self.newest = EVER
        self.is_sorted = True
        """Whether the server does as it was asked: the oldest first, and nothing older."""
        self._asking = asking
        self._kind = kind
        self._lower = since
        self._asked = {"_sort": "_lastUpdated", **asked}
        self._entries = PAGE_ENTRIES
        self._began: datetime | None = None
        self._names: set[str] = set()
        self._has_news = False
        self._is_long = False
        """Whether the last page has more than what would be read again by asking from its end on."""
        self._idle = 0
        self._addresses: set[str] = set()

    @property
    def reached(self) -> datetime:
        """The time up to which nothing is missing. Where pages come in no order, what changed while they were read may
        be on one that was read before."""
        return self.newest if self.is_sorted or self._began is None else min(self.newest, self._began)

    async def pages(self) -> AsyncIterator[Page]:
        """Raises Refused `following.*`, also where the pages do not end."""
        address: str | None = self._address()
        for _ in range(PAGES_MAX):
            if address is None:
                return
            answer = await self._asking.read(address, also=frozenset({400} if "_sort" in self._asked else ()))
            if answer.status == 400:  # it cannot sort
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

    def _see(self, page: Page, answer: Answer) -> None:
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

    def _next(self, page: Page, answer: Answer) -> str | None:
        """Where the next page is. Raises Refused `following.bad_answer` where that leads nowhere."""
        if page.next:
            self._idle = 0 if self._has_news else self._idle + 1
            if self._idle > IDLE_PAGES_MAX:
                told = f"{IDLE_PAGES_MAX} pages one after the other had nothing new"
                raise Refused("following.bad_answer", f"{self._kind}: {told}")
        if self._has_news and (self._is_long or not page.next) and self._jumps():
            self._addresses.clear()
            return self._address()
        if page.next:
            address = self._asking.source.within(page.next, answer.url)
            if address in self._addresses:
                raise Refused(
                    "following.bad_answer", f"{self._kind}: its next page leads back to an earlier one"
                )
            self._addresses.add(address)
            return address
        if len(page.found) == self._entries < PAGE_ENTRIES_MAX:
            self._entries *= 2
            return self._address()
        return None

    def _jumps(self) -> bool:
        """Whether the next page is asked for by time, from `_lower` on."""
        lower = self.newest - timedelta(seconds=SLACK_S) if self.newest > EVER else EVER
        if not self.is_sorted or lower <= self._lower:
            return False
        self._lower = lower
        return True


def moment(said: str) -> datetime | None:
    """A time as a resource has it; None where it is none."""
    try:
        found = dates.parse_datetime(said)
    except ValueError:
        return None
    return found if found.tzinfo is not None and found > EVER else None


def server_time(answer: Answer) -> datetime | None:
    """When the server answered, by its own clock."""
    try:
        return parsedate_to_datetime(answer.headers["Date"])
    except (KeyError, ValueError):
        return None
