"""In which order the events of a large file are recorded: who acts on something that another acted on before waits
until that is decided; who acts on it a second time hands both in, in their order."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence

from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import ErrorDeclaration, Event, Packing, Recall, Unpacking


class Order:
    """Of the events of one file; `by` says who each is recorded by."""

    def __init__(self, events: Sequence[Event | ErrorDeclaration], by: Sequence[str | None]) -> None:
        self._by = by
        self._before = [sorted(one) for one in _before(events)]
        self._handed_in = [asyncio.Event() for _ in events]
        self._decided = [asyncio.Event() for _ in events]

    async def turn(self, number: int) -> None:
        """Wait until an event may be handed in."""
        for other in self._before[number]:
            is_own = self._by[other] == self._by[number]
            await (self._handed_in if is_own else self._decided)[other].wait()

    def handed_in(self, number: int) -> None:
        """Its recorder has it."""
        self._handed_in[number].set()

    def decided(self, number: int) -> None:
        """It was recorded or refused."""
        self._handed_in[number].set()
        self._decided[number].set()


def _before(events: Sequence[Event | ErrorDeclaration]) -> Iterable[set[int]]:
    """For each event those that named the same things last, or what these lay in."""
    last: dict[gs1_keys.Key, int] = {}
    inside: dict[gs1_keys.Key, set[gs1_keys.Key]] = defaultdict(set)
    case_of: dict[gs1_keys.Key, gs1_keys.Key] = {}
    barrier = -1
    for number, told in enumerate(events):
        event = told.event if isinstance(told, ErrorDeclaration) else told
        if isinstance(event, Recall):
            yield set(range(number))
            barrier = number
            continue
        named = [*event.items, *(one.of for one in event.amounts), *getattr(event, "made", ())]
        if isinstance(event, Packing | Unpacking):
            named.append(event.case)
        touched: set[gs1_keys.Key] = set()
        while named:
            one = named.pop()
            if one not in touched:
                touched.add(one)
                named += inside.get(one, ())
        yield {last[one] for one in touched if one in last} | ({barrier} if barrier >= 0 else set())
        last |= dict.fromkeys(touched, number)
        if isinstance(event, Packing | Unpacking):
            for item in event.items or tuple(inside[event.case]):
                inside[case_of.pop(item, event.case)].discard(item)
                if isinstance(event, Packing):
                    inside[event.case].add(item)
                    case_of[item] = event.case
