"""Erase a remote member's patients from its database, after asking the validators about each of them."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

import structlog

from consilium.appkit import plugins
from consilium.contracts.erasure.erasure_types import ERASURES, AttestErasure
from consilium.contracts.erasure.retention_rules import retained_by
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.contracts.registry import operation
from consilium.database import watched_patients
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import Refused
from consilium.node.app.erasures import erase_except
from consilium.node.custody.eraser import ATTESTED_CODES
from consilium.node.remote.ledger import RemoteLedger
from consilium.node.services.submitter import Submitter
from consilium.runtime.cache import BoundedCache
from consilium.runtime.jobs import Periodic, despite_failures
from consilium.runtime.retry import RESTART

PATIENTS_PER_PAGE: Final = 256
REMEMBERED_MAX: Final = 100_000

_log = structlog.get_logger("consilium.eraser")


class _Entries(dict[bytes, bytes | None]):
    """Fetched state entries, which are a `StateReader` too."""


class RemoteErasures:
    """Keeps the list of the member's patients, and applies their erasures."""

    def __init__(self, ledger: RemoteLedger, database: LazyDatabase, submitter: Submitter) -> None:
        self._ledger, self._database, self._submitter = ledger, database, submitter
        self._listed_patients: BoundedCache[bytes, None] = BoundedCache(REMEMBERED_MAX)
        self._lock = asyncio.Lock()

    async def watch(self, patients: Sequence[bytes]) -> None:
        """List patients durably. An application asks whether a patient is erased before it stores her data, so the
        patients about whom the gateway has asked include all those in the database.
        """
        if new_patients := [patient for patient in patients if patient not in self._listed_patients]:
            await asyncio.to_thread(lambda: watched_patients.add(self._database(), new_patients))
            self._listed_patients.update(dict.fromkeys(new_patients))

    def job(self, interval_s: float) -> Periodic:
        """Declare the job that checks every patient."""
        return Periodic("erasures", interval_s, self.check_all, wait_first=False, backoff=RESTART)

    async def check_all(self) -> None:
        """Apply every erasure, and end the retention periods that are over. A failure delays only its own patient."""
        async with self._lock:
            database = await asyncio.to_thread(self._database)
            stores_by_patient = await asyncio.to_thread(watched_patients.retained_stores, database)
            erased_patients, position = list(stores_by_patient), b""
            while True:
                patients, position = await asyncio.to_thread(
                    watched_patients.page, database, position, PATIENTS_PER_PAGE
                )
                if not patients:
                    break
                tombstones, _ = await self._ledger.states(
                    [ERASED_PATIENTS.key(patient) for patient in patients]
                )
                erased_patients += [patient for patient, raw in zip(patients, tombstones, strict=True) if raw]
            await despite_failures(
                partial(self._erase, patient, stores_by_patient) for patient in erased_patients
            )

    async def _erase(self, patient: bytes, stores_by_patient: Mapping[bytes, frozenset[str]]) -> None:
        """Erase one patient. This cannot be undone, so two validators must confirm it."""
        member = self._ledger.member
        state = _Entries(await self._ledger.redacted([ERASED_PATIENTS.key(patient)], needs_two=True))
        if (tombstones := ERASED_PATIENTS.get(state, patient)) is None:
            return
        erasure_id = tombstones.stones[-1].erasure
        state.update(await self._ledger.redacted([ERASURES.key(erasure_id)], needs_two=True))
        retained_schemas = plugins.retained_schemas(
            retained_by(state, member, patient), self._ledger.validators.tip.time_ms
        )
        retained_stores = frozenset(schema.name for schema in retained_schemas)
        if not retained_stores or stores_by_patient.get(patient) != retained_stores:
            await asyncio.to_thread(
                erase_except, self._database(), member, patient, tombstones, retained_schemas
            )
        if (erasure := ERASURES.get(state, erasure_id)) is not None and member in erasure.missing:
            code = await self._submitter.submit(operation("erasure.attest", AttestErasure(erasure_id)))
            if code not in ATTESTED_CODES:
                _log.warning("erasure.not_attested", erasure=erasure_id.hex(), code=code)
                raise Refused(code, f"confirm it with `consilium erasure attest {erasure_id.hex()}`")
