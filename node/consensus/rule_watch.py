"""Watch scheduled protocol upgrades: report on the ledger that this validator supports them, or warn and stop voting.

A node that lacks a version can follow the chain only until its activation. It stops voting shortly before, so that
the others do not rely on a validator that is about to stall. It keeps voting if too few nodes support the upgrade,
because the upgrade then lapses once the chain reaches its time.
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
from consilium.node.consensus.ports import InstitutionSubmitter
from consilium.runtime.periodic import periodically

LOOK_S: Final = 2.0
SILENT_BEFORE_MS: Final = 60_000
"""How long before an unsupported version's activation a validator stops voting."""
WARNED_EVERY_LOOKS: Final = 1_800
"""The number of checks between warnings about a missing version, which is about an hour."""
HAVING: Final = (OK, "rules.equipped_already")

_log = structlog.get_logger("consilium.rules")


class RuleWatch:
    """A background task that watches upgrades.

    It calls `stop_voting` repeatedly once an unsupported one is imminent.
    """

    def __init__(
        self,
        *,
        key: bytes,
        book: Rulebook,
        state: Callable[[], StateReader],
        tip_ms: Callable[[], int],
        validators: Callable[[], ValidatorSet],
        submitter: InstitutionSubmitter | None,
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
        """The upgrades already reported, with their times, so that a re-proposed upgrade is reported again."""
        self._is_silent = False
        self._in_force: tuple[Rules, ...] = ()
        self.missing: list[Switch | Switched] = []
        """The approved versions that this program lacks, as of the last check, in order of activation."""

    async def run(self) -> None:
        """Check periodically until cancelled."""
        await periodically(self._look_s, self.look)

    async def look(self) -> None:
        """Report the pending upgrades that this validator supports, and warn about the others."""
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
        """Return the active, newest supported and missing contract versions as of the last check, for
        `NodeApi.status`.
        """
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
                remedy="install a version of Consilium that supports this upgrade before that time; `consilium "
                "governance rules` shows which nodes lack it",
            )

    def _fall_silent(self, switch: Switch | Switched) -> None:
        if not self._is_silent:
            _log.error("rules.stops_voting", name=switch.name, version=switch.version)
        self._is_silent = True
        self._stop_voting()  # Repeat on every check, because the restart check may re-enable voting.

    async def _say(self, switch: Switch) -> None:
        """Report once per upgrade that this validator supports it, and retry if the ledger did not record that."""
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
    """Read the active versions and the past and pending upgrades. Blocks on disk I/O."""
    return rules.in_force(state, tip_ms), rules.past(state, tip_ms), rules.waiting(state, tip_ms)
