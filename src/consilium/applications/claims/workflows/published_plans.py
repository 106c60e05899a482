"""Fetch a coverage's published benefit plan, which is the same file for provider, payer and patient.

A coverage names one version. Later versions with the same name apply from their start dates, so a payer can change
its terms for all members in one step.
"""

from __future__ import annotations

import asyncio
from datetime import date
from typing import Final

from consilium.applications.claims.model import adjudication
from consilium.applications.claims.model.adjudication import Plan
from consilium.client import Session, published_documents as documents
from consilium.contracts.api import Document

VERSIONS_MAX: Final = 32
"""The maximum number of versions of a plan that are searched."""


class Plans:
    """A cache of published plans that fetches each document once."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._known: dict[bytes, tuple[Document, Plan]] = {}
        self._fetching = asyncio.Lock()

    async def on(self, digest: bytes | None, day: date) -> Plan | None:
        """Return the plan version that applies on a date of service, or None if there is none.

        Raises Refused `claims.bad_plan`, `documents.*`.
        """
        if digest is None:
            return None
        return adjudication.version_for(await self._versions(digest), day)

    async def _versions(self, digest: bytes) -> list[Plan]:
        about, first = await self._read(digest)
        newest = await documents.find(self._session.rpc, about.publisher, about.name)
        found = [first]
        waiting = newest[0].digest if newest else None
        while waiting not in (None, digest) and len(found) < VERSIONS_MAX:
            about, version = await self._read(waiting)
            found.append(version)
            waiting = about.replaces
        return found

    async def _read(self, digest: bytes) -> tuple[Document, Plan]:
        if digest not in self._known:
            async with self._fetching:
                if digest not in self._known:
                    about, raw = await documents.fetch(self._session.rpc, digest)
                    self._known[digest] = about, adjudication.read(raw)
        return self._known[digest]


class PlanSnapshot(Plans):
    """A cache for one batch of claims, which looks for each plan's later versions only once."""

    def __init__(self, session: Session) -> None:
        super().__init__(session)
        self._lists: dict[bytes, list[Plan]] = {}

    async def _versions(self, digest: bytes) -> list[Plan]:
        if digest not in self._lists:
            self._lists[digest] = await super()._versions(digest)
        return self._lists[digest]
