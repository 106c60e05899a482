"""A network that is only a clock, and the time of its newest block, for adapters that need no more."""

from __future__ import annotations

from types import SimpleNamespace


class StillNetwork:
    """In the place of LocalCluster: it begins when it is told to, and time passes when it is told to."""

    def __init__(self, nodes, folder=None, *, keep=False, settings=None, begins_ms=0):
        self.clock_ms = self.tip_ms = begins_ms
        self.clients = []

    async def __aenter__(self):
        return self

    async def __aexit__(self, *error):
        pass

    def session(self, index, wallet=None):
        return SimpleNamespace(clock_ms=self.clock_ms, tip_ms=self._tip_ms)

    async def pass_time(self, *, seconds):
        self.clock_ms += round(seconds * 1000)
        self.tip_ms = self.clock_ms

    async def _tip_ms(self):
        return self.tip_ms
