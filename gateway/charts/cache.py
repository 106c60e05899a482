"""The charts that are open: in memory, for as long as the decisions behind them stand.

A chart is read once (`records`) for whoever asks at the same time. Being asked for does not make it last longer
(`polling`). It is closed at once when something happens that may have ended a decision (`watching`).
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from consilium.client.operations.charts.decisions import ENDED
from consilium.client.rpc import RpcClient
from consilium.gateway.charts.chart import OpenChart
from consilium.gateway.charts.polling import Polls
from consilium.gateway.charts.records import ChartReader, ReadChart
from consilium.gateway.core.requester import Asker
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from consilium.runtime.transient_errors import is_away

MEMORY_BYTES_MAX: Final = 512 * 1024 * 1024
PATIENTS_AT_ONCE: Final = 8
OPEN_RETRY: Final = Retry(attempts=3)

_Key = tuple[tuple[bytes, str, bytes | None], bytes]
"""Whose chart it is, and of which patient."""


@dataclass(slots=True)
class _Kept:
    """An open chart, and for whom it is."""

    read: ReadChart
    reader: bytes
    institution: bytes
    is_behind: bool
    """Whether there may be records that are not in it."""


class Follower(Protocol):
    """Something that is made of open charts, such as files, and ends with the decisions behind them. The methods are
    called with those of `OpenCharts`."""

    @property
    def has_others(self) -> bool:
        """Whether it has anything that a decision opened."""
        ...

    def close_ended(self) -> None:
        """Forget what has ended by itself."""
        ...

    def close_of(self, concerned: bytes, *, erased: bool) -> None:
        """Forget what others recorded of this patient, or for this reader or institution; of a patient some of whose
        records were erased, all."""
        ...

    def close_others(self) -> None:
        """Forget what others recorded."""
        ...


class OpenCharts:
    """Implements `chart.Charts`. `custodians` are the nodes that open what others recorded, this institution's own
    among them. `memory_bytes_max` bounds what is kept."""

    def __init__(
        self,
        custodians: Sequence[RpcClient],
        *,
        memory_bytes_max: int = MEMORY_BYTES_MAX,
        clock_ms: Callable[[], int],
    ) -> None:
        self._reader = ChartReader(custodians, clock_ms)
        self._memory_bytes_max = memory_bytes_max
        self._clock_ms = clock_ms
        self._kept: OrderedDict[_Key, _Kept] = OrderedDict()
        self._opening: dict[_Key, asyncio.Task[OpenChart]] = {}
        self._outdated: set[_Key] = set()
        """The charts that got new records while they were being opened."""
        self._polls: Polls[_Key] = Polls()
        self.followers: list[Follower] = []
        self.is_told = True
        """Whether somebody says when decisions end: else no chart of others is opened, or kept."""
        self._closed: Counter[bytes] = Counter()
        """How often something ended what a patient, a reader or an institution had open, while charts are opened."""

    # --- opening ----------------------------------------------------------------------------------------------------

    async def open(self, asker: Asker, patient: bytes) -> OpenChart:
        """See `Charts`. Who asks at the same time shares the decision. Also raises Refused `gateway.ended`."""
        if asker.patient is not None and asker.patient != patient:
            raise Refused("gateway.denied")
        key = (asker.whose, patient)
        kept = self._standing(key)
        if kept is not None:
            self._polls.note(key)
            if not (kept.is_behind and self.is_told):
                return kept.read.chart
        else:
            self._polls.require_hand(key)
        task = self._opening.get(key)
        if task is None:
            task = self._opening[key] = asyncio.create_task(self._open(asker, patient, key))
            task.add_done_callback(lambda _: self._done(key))
        chart = await asyncio.shield(task)
        if kept is None and key in self._kept:
            self._polls.note(key)
        return chart

    async def open_many(self, asker: Asker, patients: Sequence[bytes]) -> list[OpenChart]:
        """See `Charts`."""
        room = asyncio.Semaphore(PATIENTS_AT_ONCE)

        async def one(patient: bytes) -> OpenChart | None:
            async with room:
                try:
                    return await self.open(asker, patient)
                except Refused as refusal:
                    if refusal.code != "gateway.denied":
                        raise
                    return None

        found = await asyncio.gather(*(one(patient) for patient in dict.fromkeys(patients)))
        return [chart for chart in found if chart is not None]

    def opened(self, asker: Asker) -> list[OpenChart]:
        """See `Charts`."""
        mine = [key for key in reversed(self._kept) if key[0] == asker.whose]
        found = [self._standing(key) for key in mine if asker.patient in (None, key[1])]
        return [kept.read.chart for kept in found if kept is not None]

    def _done(self, key: _Key) -> None:
        del self._opening[key]
        self._outdated.discard(key)
        if not self._opening:
            self._closed.clear()

    async def _open(self, asker: Asker, patient: bytes, key: _Key) -> OpenChart:
        session = asker.session
        try:
            institution = (await session.identity_of(session.identity)).sponsor or session.identity
            async for _ in OPEN_RETRY.schedule():
                concerned = (patient, session.identity, institution)
                before = [self._closed[one] for one in concerned]
                known = self._standing(key)
                try:
                    read = await self._reader.read(
                        asker, patient, institution, known.read if known else None, is_told=self.is_told
                    )
                except Refused as refusal:
                    if refusal.code not in ENDED:
                        raise
                    continue  # a custodian heard before us that the decision stands no more
                if before == [self._closed[one] for one in concerned]:
                    is_behind = read.is_behind or key in self._outdated
                    self._keep(key, _Kept(read, session.identity, institution, is_behind))
                    return read.chart
        except Refused as refusal:
            if not is_away(refusal):
                raise
            before_it = self._standing(key)
            if before_it is not None:  # it has what there was when it was opened
                return before_it.read.chart
            raise Refused("gateway.unreachable", str(refusal)) from None
        raise Refused("gateway.unreachable", "the patient's permissions change faster than the chart opens")

    # --- keeping ----------------------------------------------------------------------------------------------------

    def _standing(self, key: _Key) -> _Kept | None:
        """A chart that is open, and is now the one used last."""
        kept = self._kept.get(key)
        if kept is None:
            return None
        if kept.read.chart.until_ms <= self._clock_ms():
            self._end(key)
            return None
        self._kept.move_to_end(key)
        return kept

    def _keep(self, key: _Key, kept: _Kept) -> None:
        self._kept[key] = kept
        self._kept.move_to_end(key)
        while len(self._kept) > 1 and self.memory_bytes > self._memory_bytes_max:
            self._forget(self._least_missed())

    def _least_missed(self) -> _Key:
        """The chart that was not used for longest, of whoever has most in memory: an export of many closes its own, and
        nobody else's."""
        held: Counter[object] = Counter()
        for (whose, _), one in self._kept.items():
            held[whose] += one.read.bytes
        *others, _ = self._kept  # never the one that was just opened
        most = max(held[whose] for whose, _ in others)
        return next(key for key in others if held[key[0]] == most)

    @property
    def memory_bytes(self) -> int:
        """What the open charts take, by estimate."""
        return sum(one.read.bytes for one in self._kept.values())

    def __len__(self) -> int:
        return len(self._kept)

    @property
    def has_others(self) -> bool:
        """Whether anything is open that a decision opened."""
        return any(one.read.has_others for one in self._kept.values()) or any(
            one.has_others for one in self.followers
        )

    # --- closing ----------------------------------------------------------------------------------------------------

    def close_ended(self) -> None:
        """Forget the charts whose decision has ended."""
        now_ms = self._clock_ms()
        for key in [key for key, one in self._kept.items() if one.read.chart.until_ms <= now_ms]:
            self._end(key)
        for follower in self.followers:
            follower.close_ended()

    def _end(self, key: _Key) -> None:
        del self._kept[key]
        self._polls.ended(key)

    def close_of(self, concerned: bytes, *, erased: bool = False) -> None:
        """Forget the charts of this patient, or those that this reader or institution has open; also what is being
        opened."""
        if self._opening:
            self._closed[concerned] += 1
        for key, one in list(self._kept.items()):
            if concerned in (key[1], one.reader, one.institution):
                self._forget(key)
        for follower in self.followers:
            follower.close_of(concerned, erased=erased)

    def close_all(self) -> None:
        """Forget all charts, and what is being opened."""
        self._closed.update(key[1] for key in self._opening)
        for key in list(self._kept):
            self._forget(key)
        for follower in self.followers:
            follower.close_others()

    def close_others(self) -> None:
        """Nobody tells any more whether decisions stand: keep what is the institution's own, and nothing else."""
        self._closed.update(key[1] for key in self._opening)
        for key, one in list(self._kept.items()):
            own = one.read.without_others()
            if own is None:
                self._forget(key)
            elif own is not one.read:
                one.read, one.is_behind = own, True
        for follower in self.followers:
            follower.close_others()

    def note_news(self, patient: bytes) -> None:
        """There is more in a patient's chart than was read."""
        self._outdated.update(key for key in self._opening if key[1] == patient)
        for key, one in self._kept.items():
            if key[1] == patient:
                one.is_behind = True

    def is_behind(self, asker: Asker, patient: bytes) -> bool:
        """Whether there may be records that are not in the asker's open chart."""
        kept = self._kept.get((asker.whose, patient))
        return kept is None or kept.is_behind

    def _forget(self, key: _Key) -> None:
        del self._kept[key]
        self._polls.forget(key)
