"""Replay a folder of cases for several applications. Each case goes to the first adapter that recognises its files."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Mapping, Sequence
from typing import Any, ClassVar, Final

from consilium.testkit.cases import Adapter, Case, Network, NotReplayable, Step

_ADAPTER_KEY: Final = "whose"
"""The key in `Case.notes` that holds the adapter which replays the case."""


def shared(adapters: Sequence[type[Adapter]]) -> type[Adapter]:
    """Return an adapter that delegates each case to one of these adapters."""

    class Shared(_Shared):
        among = tuple(adapters)
        whys: ClassVar = _merge_reason_codes([adapter.whys for adapter in adapters])
        whole_ms = max(adapter.whole_ms for adapter in adapters)
        at_once = min(adapter.at_once for adapter in adapters)
        nodes = max(adapter.nodes for adapter in adapters)

    return Shared


class _Shared(Adapter):
    among: ClassVar[tuple[type[Adapter], ...]] = ()

    def __init__(self, network: Network) -> None:
        super().__init__(network)
        self._running_adapters: dict[type[Adapter], Adapter] = {}

    @classmethod
    def steps(cls, case: Case) -> Sequence[Mapping[str, Any]] | None:
        """Parse the steps with the first adapter that recognises the case. If none does, raise NotReplayable with
        their reasons.
        """
        reasons = []
        for adapter in cls.among:
            try:
                raw_steps = adapter.steps(case)
            except NotReplayable as error:
                reasons.append(str(error))
            else:
                case.notes[_ADAPTER_KEY] = adapter
                return raw_steps
        raise NotReplayable("; ".join(dict.fromkeys(reasons)))

    @classmethod
    def time_ms(cls, step: Step) -> int | None:
        return _adapter_for(cls, step.case).time_ms(step)

    @classmethod
    def lasts_ms(cls, step: Step) -> int | None:
        return _adapter_for(cls, step.case).lasts_ms(step)

    @classmethod
    def thing(cls, step: Step) -> Hashable:
        return _adapter_for(cls, step.case).thing(step)

    async def begin(self, cases: Sequence[Case]) -> None:
        """Group the test cases by the adapter that replays them, and initialise each of those adapters."""
        cases_by_adapter: dict[type[Adapter], list[Case]] = defaultdict(list)
        for case in cases:
            cases_by_adapter[_adapter_for(type(self), case)].append(case)
        for adapter, adapter_cases in cases_by_adapter.items():
            self._running_adapters[adapter] = adapter(self.network)
            await self._running_adapters[adapter].begin(adapter_cases)

    async def end(self) -> None:
        for adapter in self._running_adapters.values():
            await adapter.end()

    async def act(self, step: Step) -> Mapping[str, Any] | str | None:
        return await self._running_adapters[_adapter_for(type(self), step.case)].act(step)

    async def final_state(self, case: Case) -> Mapping[str, Any]:
        return await self._running_adapters[_adapter_for(type(self), case)].final_state(case)


def _adapter_for(combined_adapter: type[_Shared], case: Case) -> type[Adapter]:
    """Return a case's adapter, choosing it first if the case's steps were inline in `cases.json`."""
    if _ADAPTER_KEY not in case.notes:
        combined_adapter.steps(case)
    adapter: type[Adapter] = case.notes[_ADAPTER_KEY]
    return adapter


def _merge_reason_codes(reason_maps: Sequence[Mapping[str, Collection[str]]]) -> dict[str, frozenset[str]]:
    reasons_by_code: dict[str, frozenset[str]] = defaultdict(frozenset)
    for reason_map in reason_maps:
        for code, reasons in reason_map.items():
            reasons_by_code[code] |= frozenset(reasons)
    return dict(reasons_by_code)
