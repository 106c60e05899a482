"""Notifications over WebSockets, for applications that nobody can call, such as those in a browser.

An application asks for a word that is good once, opens a line, and says it there. From then on its notifications go
over that line; what comes while there is none waits. A line answers nothing: whether the last event arrived, the
application sees by its number.

Source: Subscriptions R5 Backport 1.1.0, channels.html#websockets; RFC 6455.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from aiohttp import WSCloseCode, WSMsgType, web
from aiohttp.abc import AbstractStreamWriter

from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s

BIND: Final = "bind-with-token"
WORD_BYTES: Final = 32
WORD_S: Final = 60.0
WORDS_MAX: Final = 10_000
LINES_MAX: Final = 1_000
LINE_S: Final = 3_600.0
"""Then a line is closed, and its application opens another."""
SILENT_S: Final = 10.0
"""So long a line may stay open that nobody has said a word on."""
PING_S: Final = 30.0
SENT_S: Final = 30.0
MESSAGE_BYTES_MAX: Final = 4_096


class Line(web.WebSocketResponse):
    """One that talks as soon as it is answered, and ends with that."""

    def __init__(self, talk: Callable[[Line], Awaitable[None]]) -> None:
        super().__init__(heartbeat=PING_S, max_msg_size=MESSAGE_BYTES_MAX)
        self._talk = talk

    def written_s(self, at_least_s: float) -> float:
        """How long the answer may take."""
        return at_least_s + LINE_S

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter:
        """See the class."""
        is_open = self.prepared
        writer = await super().prepare(request)
        if not is_open:
            await self._talk(self)
        return writer


class Lines:
    """`greeting` makes what a subscription hears first, and `bound` is told of each that has a line."""

    def __init__(self, greeting: Callable[[str], Awaitable[bytes]], bound: Callable[[str], None]) -> None:
        self._greeting = greeting
        self._bound = bound
        self._words: dict[str, tuple[float, Sequence[str]]] = {}
        """Until when each is good, and for which subscriptions."""
        self._open: dict[str, Line] = {}
        self._lines: set[Line] = set()

    def word(self, subscriptions: Sequence[str]) -> str:
        """One by which a line is bound to these subscriptions."""
        now_s = monotonic_s()
        self._words = {word: known for word, known in self._words.items() if known[0] > now_s}
        if len(self._words) >= WORDS_MAX:
            raise Refused("gateway.subscriptions_full", f"at most {WORDS_MAX} lines are asked for at once")
        word = secrets.token_urlsafe(WORD_BYTES)
        self._words[word] = (now_s + WORD_S, tuple(subscriptions))
        return word

    def has(self, subscription: str) -> bool:
        """Whether somebody listens."""
        return subscription in self._open

    async def post(self, subscription: str, body: bytes) -> str:
        """Send a notification. Empty where it left, else a sentence that says why not."""
        line = self._open.get(subscription)
        try:
            async with asyncio.timeout(SENT_S):
                if line is not None:
                    await line.send_str(body.decode())
                    return ""
        except (ConnectionError, TimeoutError):
            if self._open.get(subscription) is line:
                del self._open[subscription]
        return "Nobody listens."

    async def open(self, request: web.Request) -> web.StreamResponse:
        """Answer who wants a line. Raises Refused `gateway.subscriptions_full`."""
        if len(self._lines) >= LINES_MAX:
            raise Refused("gateway.subscriptions_full", f"at most {LINES_MAX} lines are open")
        return Line(self._talk)

    async def close(self) -> None:
        """Hang up."""
        await asyncio.gather(*(line.close(code=WSCloseCode.GOING_AWAY) for line in self._lines))

    async def _talk(self, line: Line) -> None:
        mine: set[str] = set()
        self._lines.add(line)
        try:
            async with asyncio.timeout(LINE_S):
                while True:
                    said = await line.receive(None if mine else SILENT_S)
                    if said.type is not WSMsgType.TEXT:
                        break
                    if not (wanted := self._take(said.data)):
                        break
                    for one in wanted:
                        self._open[one] = line
                        mine.add(one)
                        await line.send_str((await self._greeting(one)).decode())
                        self._bound(one)
        except (ConnectionError, TimeoutError):
            pass
        finally:
            self._lines.discard(line)
            for one in mine:
                if self._open.get(one) is line:
                    del self._open[one]
            with contextlib.suppress(ConnectionError):
                await line.close()

    def _take(self, said: str) -> Sequence[str]:
        """The subscriptions that a word is for; none where it is not good."""
        command, _, word = said.partition(":")
        until_s, wanted = self._words.pop(word.strip(), (0.0, ()))
        return wanted if command.strip() == BIND and until_s > monotonic_s() else ()
