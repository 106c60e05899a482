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
from consilium.runtime.periodic import periodically, when_changed

CHECK_INTERVAL_S: Final = 2.0
SILENT_BEFORE_MS: Final = 60_000
"""How long before an unsupported version's activation a validator stops voting."""
CHECKS_PER_WARNING: Final = 1_800
"""The number of checks between warnings about a missing version, which is about an hour."""
RECORDED_CODES: Final = (OK, "rules.equipped_already")

_log = structlog.get_logger("consilium.rules")


class RuleWatch:
    """A background task that watches upgrades.

    It calls `stop_voting` repeatedly once an unsupported one is imminent.
    """

    def __init__(
        self,
        *,
        key: bytes,
        rulebook: Rulebook,
        state: Callable[[], StateReader],
        tip_ms: Callable[[], int],
        validators: Callable[[], ValidatorSet],
        submitter: InstitutionSubmitter | None,
        stop_voting: Callable[[], None],
        check_interval_s: float = CHECK_INTERVAL_S,
    ) -> None:
        self._key = key
        self._rulebook = rulebook
        self._state = state
        self._tip_ms = tip_ms
        self._validators = validators
        self._submitter = submitter
        self._stop_voting = stop_voting
        self._check_interval_s = check_interval_s
        self._check_count = self._next_warning_check = 0
        self._reported_upgrades: set[tuple[Rules, int]] = set()
        """The upgrades already reported, with their times, so that a re-proposed upgrade is reported again."""
        self._has_stopped_voting = self._has_upgrades = False
        self._active_rules: tuple[Rules, ...] = ()
        self.missing: list[Switch | Switched] = []
        """The approved versions that this program lacks, as of the last check, in order of activation."""

    async def run(self) -> None:
        """Check periodically until cancelled."""
        # An upgrade that this node lacks or has yet to report needs every round, even if no block arrives.
        check = when_changed(lambda: (self._tip_ms(), self._has_upgrades and self._check_count), self.check)
        await periodically(self._check_interval_s, check)

    async def check(self) -> None:
        """Report the pending upgrades that this validator supports, and warn about the others."""
        tip_ms = self._tip_ms()
        state = self._state()
        self._active_rules, past_upgrades, pending_upgrades = await asyncio.to_thread(
            _read_upgrades, state, tip_ms
        )
        accepted_upgrades: list[Switch | Switched] = [
            upgrade
            for upgrade in past_upgrades
            if upgrade.is_due and Rules(upgrade.name, upgrade.version) in self._active_rules
        ]
        accepted_upgrades += [upgrade for upgrade in pending_upgrades if upgrade.is_accepted]
        self.missing = [
            upgrade for upgrade in accepted_upgrades if not self._rulebook.has(upgrade.name, upgrade.version)
        ]
        self._has_upgrades = bool(self.missing or pending_upgrades)
        if self.missing:
            self._warn(self.missing[0])
        for upgrade in self.missing:
            if upgrade.is_due and upgrade.from_ms - tip_ms <= SILENT_BEFORE_MS:
                self._abstain(upgrade)
        self._check_count += 1
        self._reported_upgrades &= {(upgrade.rules, upgrade.from_ms) for upgrade in pending_upgrades}
        for upgrade in pending_upgrades:
            if self._rulebook.has(upgrade.name, upgrade.version):
                await self._report_support(upgrade)

    def status(self) -> dict[str, Any]:
        """Return the active, newest supported and missing contract versions as of the last check, for
        `NodeApi.status`.
        """
        return {
            "in_force": {contract.name: contract.version for contract in self._active_rules},
            "ready": {name: max(versions) for name, versions in self._rulebook.versions().items()},
            "missing": [
                {"name": upgrade.name, "version": upgrade.version, "from_ms": upgrade.from_ms}
                for upgrade in self.missing
            ],
        }

    def _warn(self, next_upgrade: Switch | Switched) -> None:
        if self._check_count >= self._next_warning_check:
            self._next_warning_check = self._check_count + CHECKS_PER_WARNING
            _log.error(
                "rules.missing",
                name=next_upgrade.name,
                version=next_upgrade.version,
                from_time=datetime.fromtimestamp(next_upgrade.from_ms / 1000, UTC).isoformat(
                    timespec="seconds"
                ),
                remedy="install a version of Consilium that supports this upgrade before that time; `consilium "
                "governance rules` shows which nodes lack it",
            )

    def _abstain(self, upgrade: Switch | Switched) -> None:
        if not self._has_stopped_voting:
            _log.error("rules.stops_voting", name=upgrade.name, version=upgrade.version)
        self._has_stopped_voting = True
        self._stop_voting()  # Repeat on every check, because the restart check may re-enable voting.

    async def _report_support(self, upgrade: Switch) -> None:
        """Report once per upgrade that this validator supports it, and retry if the ledger did not record that."""
        report_key = upgrade.rules, upgrade.from_ms
        if self._submitter is None or self._key in upgrade.equipped or report_key in self._reported_upgrades:
            return
        if not upgrade.version or self._key not in self._validators():
            return
        body = rules.Equipped(upgrade.name, upgrade.version, self._key)
        code = await self._submitter.submit(operation("rules.equipped", body))
        _log.info("rules.equipped", name=upgrade.name, version=upgrade.version, code=code)
        if code in RECORDED_CODES:
            self._reported_upgrades.add(report_key)


def _read_upgrades(state: StateReader, tip_ms: int) -> tuple[tuple[Rules, ...], list[Switched], list[Switch]]:
    """Read the active versions and the past and pending upgrades. Blocks on disk I/O."""
    return rules.in_force(state, tip_ms), rules.past(state, tip_ms), rules.waiting(state, tip_ms)
