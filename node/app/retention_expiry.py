"""Erase the data that an institution's retention rules have kept, once their periods end."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

import structlog

from consilium.contracts.custody.erasure_restoration import RESTORED
from consilium.contracts.erasure import retention_rules
from consilium.contracts.erasure.erasure_types import CARRIED
from consilium.contracts.kernel import keys
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.database.lazy import LazyDatabase
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause, when_changed
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, Place
from consilium.storage.vault.anchors import BEFORE_ALL

ROUND_EVERY_S: Final = 2.0
JOB: Final = "retention expiry"
FIRST_EVENTS: Final = 8
"""How many of an erasure's events are read. Those of its request and its restoration precede the attestations."""

_log = structlog.get_logger("consilium.eraser")


def retention_ends(
    chain: ChainStore, institution: bytes, patient: bytes, *, ends_on_withdrawal: bool
) -> dict[bytes, int]:
    """Return when each of an institution's rules stops retaining an erased patient's data, by rule id.

    With `ends_on_withdrawal`, a rule that the institution has withdrawn since the erasure ended at time 0. A recovery
    that lost the erasure may have lost the rule too, so a missing rule then does not count as withdrawn.
    """
    ends_by_rule = retention_rules.retained_by(chain.state, institution, patient)
    if not ends_on_withdrawal or not ends_by_rule or _was_erasure_lost(chain, patient):
        return ends_by_rule
    current_rules = {
        retention_rules.rule_id(rule.application)
        for rule in retention_rules.rules_in(chain.state)
        if rule.holder == institution
    }
    return {rule: end_ms if rule in current_rules else 0 for rule, end_ms in ends_by_rule.items()}


def _was_erasure_lost(chain: ChainStore, patient: bytes) -> bool:
    """Return whether a patient's latest erasure was restored from its receipt, or is only enforced by this node."""
    tombstones = ERASED_PATIENTS.get(chain.state, patient)
    if tombstones is None:
        return False
    tombstone = tombstones.stones[-1]
    base_height = chain.events_base
    cursor = Place(base_height, EVENT_INDEX_LAST) if base_height else BEFORE_ALL
    kinds = {event.kind for _, event in chain.events_of(tombstone.erasure, cursor, FIRST_EVENTS)}
    precedes_snapshot = base_height > 0 and tombstone.until_ms <= chain.header(base_height).time_ms
    return RESTORED.name in kinds or not (CARRIED.name in kinds or precedes_snapshot)


class RetentionExpiry:
    """Calls `erase` for an erased patient whenever one of the institution's retention periods for them has ended.

    The schedule comes from the ledger's state at each start, so `erase` must be idempotent. An earlier release kept the
    key of a patient with retained rows, so `erase` is also called at the start if `has_key` is true for the patient.
    With `has_recovered`, an erasure can name a rule although the ledger has never had one.
    """

    def __init__(
        self,
        chain: ChainStore,
        institution: bytes,
        erase: Callable[[bytes], object],
        has_key: Callable[[bytes], bool] = lambda patient: False,
        *,
        ends_on_withdrawal: bool = False,
        has_recovered: bool = False,
    ) -> None:
        self._chain = chain
        self._institution = institution
        self._erase = erase
        self._has_key = has_key
        self._ends_on_withdrawal = ends_on_withdrawal
        self._has_recovered = has_recovered
        self._ends_by_patient: dict[bytes, list[int]] = {}
        self._unchecked_patients: set[bytes] = set()
        """The patients for whom `has_key` has not been asked since the start."""
        self._watch_count = 0
        self._loaded_rules: list[retention_rules.RetentionRule] | None = None

    def watch(self, patient: bytes) -> None:
        """Schedule an erasure for the end of each retention period that applies to an erased patient. This call
        blocks.
        """
        if ends_by_rule := retention_ends(
            self._chain, self._institution, patient, ends_on_withdrawal=self._ends_on_withdrawal
        ):
            self._ends_by_patient[patient] = sorted(ends_by_rule.values())
            self._watch_count += 1

    def due_patients(self) -> list[bytes]:
        """Return the patients for whom `expire` has work. This call blocks."""
        state = self._chain.state
        if self._has_recovered or retention_rules.RULES.get(state) is not None:
            self._load([rule for rule in retention_rules.rules_in(state) if rule.holder == self._institution])
        now_ms = self._chain.tip.time_ms
        return [
            patient
            for patient, end_times_ms in self._ends_by_patient.copy().items()
            if patient in self._unchecked_patients or (end_times_ms and end_times_ms[0] <= now_ms)
        ]

    def expire(self, patient: bytes) -> None:
        """Erase a patient's data whose retention periods have ended. This blocks, and errors from `erase` propagate."""
        now_ms, end_times_ms = self._chain.tip.time_ms, self._ends_by_patient[patient]
        has_ended = bool(end_times_ms) and end_times_ms[0] <= now_ms
        if has_ended or (patient in self._unchecked_patients and self._has_key(patient)):
            self._erase(patient)
        end_times_ms[:] = [end_ms for end_ms in end_times_ms if end_ms > now_ms]
        self._unchecked_patients.discard(patient)

    def _load(self, rules: list[retention_rules.RetentionRule]) -> None:
        """Read the schedule from the state at the start, and again if a changed rule can affect it."""
        if self._loaded_rules is None:
            for _, key, _ in self._chain.state_rows():
                if key[:1] == keys.ERASED_PATIENT:
                    self.watch(key[1:])
            self._unchecked_patients = set(self._ends_by_patient.copy())
        elif self._ends_on_withdrawal and rules != self._loaded_rules:
            for patient in self._ends_by_patient.copy():
                self.watch(patient)
        self._loaded_rules = rules

    def job(self, database: LazyDatabase, clock_ms: Callable[[], int]) -> Periodic:
        """Declare the job that erases expired data. A patient whose erasure fails becomes a failed item."""

        async def work() -> Pause | None:
            patients = await asyncio.to_thread(self.due_patients)
            if self._ends_by_patient:
                opened_database = await asyncio.to_thread(database)
                # A node starts without the database's libraries.
                from consilium.database.jobs import ItemId, for_each

                # The items have no owner, because the database refuses an erased patient's rows.
                await for_each(opened_database, JOB, patients, expire, identify=ItemId, clock_ms=clock_ms)
            return Pause(ROUND_EVERY_S) if patients else None

        async def expire(patient: bytes) -> None:
            await asyncio.to_thread(self.expire, patient)

        return Periodic(
            JOB, ROUND_EVERY_S, when_changed(lambda: (self._chain.tip.height, self._watch_count), work)
        )
