"""Resolve a patient from a medical record number or a ledger id."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from consilium.client.session import Session
from consilium.contracts.people import identity
from consilium.gateway.bulk.wards.members import KnownPatients, members

NAME_CHARS_MAX: Final = 512


class Patients:
    """Looks up patients among those imported (`known`), using the medical record number `systems`."""

    def __init__(self, institution: Session, known: KnownPatients, systems: Sequence[str]) -> None:
        self._institution = institution
        self._known = known
        self._systems = systems

    async def find(self, name: str) -> bytes | None:
        """Return the account (16 bytes) for an id or record number, or None unless exactly one matches.

        Accepts `9f3e…`, `Patient/9f3e…`, `https://hospital.example/mrn|12345` or `12345`.
        """
        if len(name) > NAME_CHARS_MAX:
            return None
        asked = {"entry": [{"item": one} for one in self._references(name.strip())]}
        now_ms = self._institution.clock_ms
        found = await asyncio.to_thread(members, asked, self._known, self._systems, now_ms)
        if len(found) != 1:
            return None
        account = await self._institution.state(identity.IDENTITIES, found[0])
        return found[0] if account is not None and account.kind == identity.PATIENT else None

    def _references(self, name: str) -> list[dict[str, Any]]:
        system, bar, value = name.rpartition("|")
        if bar:
            return [{"identifier": {"system": system, "value": value}}]
        numbers = [{"identifier": {"system": one, "value": name}} for one in self._systems]
        return [{"reference": f"Patient/{name.removeprefix('Patient/')}"}, *numbers]
