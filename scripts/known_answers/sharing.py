"""Replay a folder of cases for several applications. Each case goes to the first adapter that recognises its files."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Mapping, Sequence
from typing import Any, ClassVar, Final

from consilium.testkit.cases import Adapter, Case, Network, NotReplayable, Step

_WHOSE: Final = "whose"
"""The key in `Case.notes` that holds the adapter which replays the case."""


def shared(adapters: Sequence[type[Adapter]]) -> type[Adapter]:
    """Return an adapter that delegates each case to one of these adapters."""

    class Shared(_Shared):
        among = tuple(adapters)
        whys: ClassVar = _together([one.whys for one in adapters])
        whole_ms = max(one.whole_ms for one in adapters)
        at_once = min(one.at_once for one in adapters)
        nodes = max(one.nodes for one in adapters)

    return Shared


class _Shared(Adapter):
    among: ClassVar[tuple[type[Adapter], ...]] = ()

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._acting: dict[type[Adapter], Adapter] = {}

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """Parse the steps with the first adapter that recognises the case. If none does, raise NotReplayable with
        their reasons.
        """
        reasons = []
        for adapter in cls.among:
            try:
                found = adapter.steps(case)
            except NotReplayable as reason:
                reasons.append(str(reason))
            else:
                case.notes[_WHOSE] = adapter
                return found
        raise NotReplayable("; ".join(dict.fromkeys(reasons)))

    @classmethod
    def time_ms(cls, step: Step) -> int | None:
        return _whose(cls, step.case).time_ms(step)

    @classmethod
    def lasts_ms(cls, step: Step) -> int | None:
        return _whose(cls, step.case).lasts_ms(step)

    @classmethod
    def thing(cls, step: Step) -> Hashable:
        return _whose(cls, step.case).thing(step)

    async def begin(self, cases: Sequence[Case]) -> None:
        """Group the test cases by the adapter that replays them, and initialise each of those adapters."""
        theirs: dict[type[Adapter], list[Case]] = defaultdict(list)
        for case in cases:
            theirs[_whose(type(self), case)].append(case)
        for adapter, some in theirs.items():
            self._acting[adapter] = adapter(self.network)
            await self._acting[adapter].begin(some)

    async def end(self) -> None:
        for one in self._acting.values():
            await one.end()

    async def act(self, step: Step) -> Mapping[str, Any] | str | None:
        return await self._acting[_whose(type(self), step.case)].act(step)

    async def known(self, case: Case) -> Mapping[str, Any]:
        return await self._acting[_whose(type(self), case)].known(case)


def _whose(shared: type[_Shared], case: Case) -> type[Adapter]:
    """Return a case's adapter, choosing it first if the case's steps were inline in `cases.json`."""
    if _WHOSE not in case.notes:
        shared.steps(case)
    found: type[Adapter] = case.notes[_WHOSE]
    return found


def _together(all_whys: Sequence[Mapping[str, Collection[str]]]) -> dict[str, frozenset[str]]:
    codes: dict[str, frozenset[str]] = defaultdict(frozenset)
    for whys in all_whys:
        for code, words in whys.items():
            codes[code] |= frozenset(words)
    return dict(codes)
