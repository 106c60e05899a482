"""A gateway at work: it takes in what devices send, anchors it each minute, has people look, and records days.

    gateway = Gateway(session, book, owner)
    await gateway.begin()
    outcomes = await gateway.take(readings)
    await gateway.tick()          # once a minute, or whenever

What is taken in is in the book before anybody is told so. All else follows from the book, and is tried again until the
ledger has it: a network that is away for hours, or a program that is killed, loses nothing and doubles nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from sqlite3 import Connection
from typing import Final, NamedTuple

from consilium.applications.devices import client, contract
from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.errors import CLOCK_BEHIND
from consilium.applications.devices.model.acceptance import Outcome
from consilium.applications.devices.model.readings import ClockNote, Reading
from consilium.applications.devices.store import alerts, minutes
from consilium.applications.devices.store.database import Book, Owner
from consilium.applications.devices.store.pruning import KEPT_MS, prune
from consilium.applications.devices.workflows.recording import Recorded, all_of, record_due
from consilium.client import BEFORE_ALL, Cursor, RefusedByLedger, Session
from consilium.contracts.api import identity
from consilium.ledger.api import Refused

SILENCE_MINUTES: Final = 5
"""So often it is asked whose devices are silent."""
CLOCK_MS_MAX: Final = 5 * MINUTE_MS
"""So far the gateway's clock and that of a busy network may be apart."""


class Done(NamedTuple):
    """What a minute brought: how many minutes were anchored, how many looks flagged, which days recorded."""

    anchored: int
    flagged: int
    recorded: Sequence[Recorded]


class Gateway:
    """See the module. `session` is the gateway's; `recorder` that of who records for the institution, None where days
    are recorded elsewhere. The book keeps what came for `kept_ms`."""

    def __init__(
        self,
        session: Session,
        book: Book,
        owner: Owner,
        recorder: Session | None = None,
        *,
        kept_ms: int = KEPT_MS,
    ) -> None:
        self._session = session
        self._book = book
        self._owner = owner
        self._recorder = recorder
        self._kept_ms = kept_ms
        self._asked_at = self._turn = 0

    @property
    def now_ms(self) -> int:
        """What time it is, by the gateway's clock."""
        return self._session.clock_ms

    @property
    def minute(self) -> int:
        """Which minute it is."""
        return self.now_ms // MINUTE_MS

    async def time_ms(self) -> int:
        """What time it is, as far as the network bears it out: a clock that is ahead for a moment must not have days
        recorded, patients called silent, or minutes sealed that are still to come."""
        return min(self.now_ms, await self._session.tip_ms() + MINUTE_MS)

    async def begin(self) -> None:
        """Begin to listen. Raises Refused `devices.not_a_gateway`, and `devices.clock_behind` where this computer's
        clock is wrong: it corrects those of devices."""
        who = await self._session.identity_of(self._session.identity)
        if who.kind not in (identity.APPLICATION, identity.INSTITUTION):
            raise contract.NOT_A_GATEWAY(who.kind)  # its minutes would wait in the book for ever
        ahead_ms = self._session.clock_ms - await self._session.tip_ms()
        if ahead_ms < -CLOCK_MS_MAX:
            raise CLOCK_BEHIND(f"by {-ahead_ms // 1000} s")
        gateway, secret = self._session.identity, self._owner.secret
        minute = await self.time_ms() // MINUTE_MS
        await self._book.change(lambda file: minutes.begin(file, gateway, secret, minute))

    async def take(self, came: Sequence[Reading | ClockNote]) -> list[Outcome | None]:
        """Take in what was sent. Once it returns, it is in the book."""
        return await self._book.take(came, self._session.clock_ms)

    async def tick(self, *, is_last: bool = False) -> Done:
        """Do what is to be done at this minute. With `is_last` it is over, and anchored too. Raises Refused where the
        network is away, or a clock is wrong."""
        async with self._book.alone():
            flagged = await self.flag()
            now_ms = await self.time_ms()
            anchored = await self.anchor(now_ms // MINUTE_MS + is_last)
            recorded: Sequence[Recorded] = ()
            if self._recorder is not None:
                recorded = await record_due(self._recorder, self._book, self._owner, now_ms)
            self._turn += 1
            await self._book.change(partial(prune, now_ms=now_ms, kept_ms=self._kept_ms, turn=self._turn))
        return Done(anchored, flagged, recorded)

    async def anchor(self, minute: int) -> int:
        """Anchor all minutes before this one. Returns how many roots that took."""
        gateway, secret = self._session.identity, self._owner.secret
        count = 0
        await self._book.change(partial(minutes.set_right, minute=self.minute))
        while waiting := await self._book.change(
            partial(minutes.seal, gateway=gateway, secret=secret, minute=minute)
        ):
            for one in waiting:
                await client.anchor(self._session, one.body)
                await self._book.change(partial(minutes.anchored, gateway=gateway, place=one.place))
                count += 1
        return count

    async def has_news(self) -> bool:
        """Whether something needs a look that the ledger does not know yet: that is not put off to the next minute."""
        return await self._book.ask(alerts.has_due)

    async def flag(self) -> int:
        """Have the ledger know what needs a look. Returns how many there were."""
        if self.minute >= self._asked_at + SILENCE_MINUTES:
            now_ms = await self.time_ms()
            self._asked_at = now_ms // MINUTE_MS
            await self._book.change(lambda file: alerts.hold_against_silence(file, now_ms))
        due = [one for one in await self._book.ask(alerts.waiting) if one.state == "due"]
        plans = {one.name: one.id for one in await self._book.ask(alerts.plans)} if due else {}
        for ended in {one.plan for one in due} - plans.keys():
            await self._book.change(partial(alerts.drop_plan, name=ended), of_devices=True)
        return sum(await all_of(self._flag(one, plans[one.plan]) for one in due if one.plan in plans))

    async def _flag(self, look: alerts.Look, plan: bytes) -> bool:
        """Whether the ledger knows of it now."""
        try:
            await client.flag(self._session, look.id, plan)
        except RefusedByLedger as refusal:
            if refusal.code == contract.UNKNOWN_PLAN.code:
                return False  # it is about to end, and `drop_plan` follows
            if refusal.code != contract.ID_TAKEN.code:
                raise
            (known,) = await client.looks(self._session, [look.id])
            if (
                known is None or known.institution != self._owner.who
            ):  # else it was flagged before the program ended
                await self._book.change(partial(alerts.draw_anew, look=look.id))
                return False
        (known,) = await client.looks(self._session, [look.id])
        flagged_ms = self._session.clock_ms if known is None else known.flagged_ms
        await self._book.change(lambda file: alerts.flagged(file, look.id, flagged_ms))
        return True


async def follow(session: Session, book: Book) -> list[alerts.Look]:
    """What waits for somebody, as the ledger has it now: who answered or closed it elsewhere is in the book then."""
    known = [one for one in await book.ask(alerts.waiting) if one.state != "due"]
    found = await client.looks(session, [one.id for one in known])
    for one, look in zip(known, found, strict=True):
        told = await client.closing(session, one.id) if look is None else look
        if told is not None:
            await book.change(partial(_keep, look=one.id, told=told, now_ms=session.clock_ms))
    return await book.ask(alerts.waiting)


async def asked_by_others(session: Session, book: Book, owner: Owner) -> dict[bytes, contract.Look]:
    """What other institutions ask this one, or whoever signs here, to look at. Whom it is about, they know."""
    for who in dict.fromkeys((owner.who, session.identity)):
        seen = await book.ask(partial(alerts.cursor_of, subject=who))
        named, cursor = await client.asked(session, who, Cursor.parse(seen) if seen else BEFORE_ALL)
        if named:
            await book.change(partial(alerts.keep_asked, subject=who, named=named, cursor=str(cursor)))
    named = await book.ask(alerts.asked)
    found = await client.looks(session, named)
    closed = [one for one, look in zip(named, found, strict=True) if look is None]
    if closed:
        await book.change(partial(alerts.drop_asked, named=closed))
    return {one: look for one, look in zip(named, found, strict=True) if look is not None}


def _keep(file: Connection, look: bytes, told: contract.Look | contract.Looked, now_ms: int) -> None:
    if told.answered_by is not None and told.answered_ms is not None:
        alerts.answered(file, look, told.answered_by, told.answered_ms)
    if isinstance(told, contract.Looked):
        alerts.closed(file, look, now_ms)


def is_away(refusal: Refused) -> bool:
    """Whether a refusal says that the network cannot be reached, and nothing else."""
    return refusal.code.partition(".")[0] in ("mempool", "rpc") or refusal.code == "transaction.expired"
