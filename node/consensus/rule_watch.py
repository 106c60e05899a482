"""Watches which rules the institutions switch to: says on the ledger that this validator has them, or warns that it
lacks them, and stops voting in time.

A node that lacks rules that come into force can follow the chain up to their time and no further. Were it to vote until
then, the others would count on a validator that stands still with the next block. So it stops a little before. It votes
on where too few nodes have them: such a switch lapses, if the chain gets as far as its time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, Final

import structlog

from consilium.contracts.network import rules
from consilium.contracts.network.rules import Rules, Switch, Switched
from consilium.contracts.registry import Rulebook, operation
from consilium.ledger.execution import OK
from consilium.ledger.state import StateReader
from consilium.ledger.validators import ValidatorSet
from consilium.node.mempool.submitter import Submitter

LOOK_S: Final = 2.0
SILENT_BEFORE_MS: Final = 60_000
"""So long before the time of rules that it lacks, a validator stops voting."""
WARNED_EVERY_LOOKS: Final = 1_800
"""While rules are missing, one of so many looks says so in the log: about once an hour."""
HAVING: Final = (OK, "rules.equipped_already")

_log = structlog.get_logger("consilium.rules")


class RuleWatch:
    """See the module. `run` is a task of the node; `stop_voting` is called in time, and again until the end."""

    def __init__(
        self,
        *,
        key: bytes,
        book: Rulebook,
        state: Callable[[], StateReader],
        tip_ms: Callable[[], int],
        validators: Callable[[], ValidatorSet],
        submitter: Submitter | None,
        stop_voting: Callable[[], None],
        look_s: float = LOOK_S,
    ) -> None:
        self._key = key
        self._book = book
        self._state = state
        self._tip_ms = tip_ms
        self._validators = validators
        self._submitter = submitter
        self._stop_voting = stop_voting
        self._look_s = look_s
        self._looks = self._warns_at = 0
        self._said: set[tuple[Rules, int]] = set()
        """With their times: what lapsed and is proposed again wants to be told again."""
        self._is_silent = False
        self._in_force: tuple[Rules, ...] = ()
        self.missing: list[Switch | Switched] = []
        """Accepted rules that this program lacks, as of the last look, in the order of their times."""

    async def run(self) -> None:
        """Look again and again, until cancelled."""
        while True:
            await self.look()
            await asyncio.sleep(self._look_s)

    async def look(self) -> None:
        """Look once: say what this validator has, warn of what it lacks."""
        tip_ms = self._tip_ms()
        state = self._state()
        self._in_force, past, waiting = await asyncio.to_thread(_read, state, tip_ms)
        accepted: list[Switch | Switched] = [
            one for one in past if one.is_due and Rules(one.name, one.version) in self._in_force
        ]
        accepted += [one for one in waiting if one.is_accepted]
        self.missing = [one for one in accepted if not self._book.has(one.name, one.version)]
        if self.missing:
            self._warn(self.missing[0])
        for one in self.missing:
            if one.is_due and one.from_ms - tip_ms <= SILENT_BEFORE_MS:
                self._fall_silent(one)
        self._looks += 1
        self._said &= {(one.rules, one.from_ms) for one in waiting}
        for one in waiting:
            if self._book.has(one.name, one.version):
                await self._say(one)

    def status(self) -> dict[str, Any]:
        """For `NodeApi.status`, as of the last look: what is in force, the newest that this program has, and what is in
        force or to come that it lacks."""
        return {
            "in_force": {one.name: one.version for one in self._in_force},
            "ready": {name: max(versions) for name, versions in self._book.versions().items()},
            "missing": [
                {"name": one.name, "version": one.version, "from_ms": one.from_ms} for one in self.missing
            ],
        }

    def _warn(self, first: Switch | Switched) -> None:
        if self._looks >= self._warns_at:
            self._warns_at = self._looks + WARNED_EVERY_LOOKS
            _log.error(
                "rules.missing",
                name=first.name,
                version=first.version,
                from_time=datetime.fromtimestamp(first.from_ms / 1000, UTC).isoformat(timespec="seconds"),
                remedy="install a version of Consilium that has them before that time: "
                "`consilium governance rules` shows which nodes lack it",
            )

    def _fall_silent(self, switch: Switch | Switched) -> None:
        if not self._is_silent:
            _log.error("rules.stops_voting", name=switch.name, version=switch.version)
        self._is_silent = True
        self._stop_voting()  # again at each look: a validator that has just started is let speak in between

    async def _say(self, switch: Switch) -> None:
        """That this validator has them: once for each switch, unless the ledger has no word of it after all."""
        told = switch.rules, switch.from_ms
        if self._submitter is None or self._key in switch.equipped or told in self._said:
            return
        if not switch.version or self._key not in self._validators():
            return
        body = rules.Equipped(switch.name, switch.version, self._key)
        code = await self._submitter.submit(operation("rules.equipped", body))
        _log.info("rules.equipped", name=switch.name, version=switch.version, code=code)
        if code in HAVING:
            self._said.add(told)


def _read(state: StateReader, tip_ms: int) -> tuple[tuple[Rules, ...], list[Switched], list[Switch]]:
    """The rules in force, the switches whose time has come, and those whose time is to come. Blocks for the disk."""
    return rules.in_force(state, tip_ms), rules.past(state, tip_ms), rules.waiting(state, tip_ms)
