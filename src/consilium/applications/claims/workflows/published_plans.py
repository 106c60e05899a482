"""Fetch a coverage's published benefit plan, which is the same file for provider, payer and patient.

A coverage names one version. Later versions with the same name apply from their start dates, so a payer can change
its terms for all members in one step.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from datetime import date
from typing import Final

from consilium.applications.claims.model import adjudication, plan_review
from consilium.applications.claims.model.adjudication import Plan
from consilium.applications.claims.model.plan_terms import PlanFile
from consilium.client import RpcClient, Session, published_documents as documents
from consilium.contracts.api import Document
from consilium.ledger.api import Refused

VERSIONS_MAX: Final = 32
"""The maximum number of versions of a plan that are searched."""


class Plans:
    """A cache of published plans that fetches each document once."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._plans_by_digest: dict[bytes, tuple[Document, Plan]] = {}
        self._fetch_lock = asyncio.Lock()

    async def on(self, digest: bytes | None, day: date) -> Plan | None:
        """Return the plan version that applies on a date of service, or None if there is none.

        Raises Refused `claims.bad_plan`, `documents.*`.
        """
        if digest is None:
            return None
        return adjudication.version_for(await self._versions(digest), day)

    async def _versions(self, digest: bytes) -> list[Plan]:
        document, first_version = await self._read(digest)
        latest_documents = await documents.find(self._session.rpc, document.publisher, document.name)
        versions = [first_version]
        next_digest = latest_documents[0].digest if latest_documents else None
        while next_digest not in (None, digest) and len(versions) < VERSIONS_MAX:
            document, version = await self._read(next_digest)
            versions.append(version)
            next_digest = document.replaces
        return versions

    async def _read(self, digest: bytes) -> tuple[Document, Plan]:
        if digest not in self._plans_by_digest:
            async with self._fetch_lock:
                if digest not in self._plans_by_digest:
                    document, raw = await documents.fetch(self._session.rpc, digest)
                    self._plans_by_digest[digest] = document, adjudication.read(raw)
        return self._plans_by_digest[digest]


class PlanSnapshot(Plans):
    """A cache of benefit plans for one batch of claims. It looks for each plan's later versions only once."""

    def __init__(self, session: Session) -> None:
        super().__init__(session)
        self._versions_by_digest: dict[bytes, list[Plan]] = {}

    async def _versions(self, digest: bytes) -> list[Plan]:
        if digest not in self._versions_by_digest:
            self._versions_by_digest[digest] = await super()._versions(digest)
        return self._versions_by_digest[digest]


async def published_plan_files(rpc: RpcClient, publisher: bytes) -> AsyncIterator[tuple[Document, bytes]]:
    """Yield the latest version of each plan that a payer has published and not withdrawn."""
    for published in await documents.find(rpc, publisher):
        about = published.about
        if about.media_type == "application/json" and about.withdrawn_ms is None:
            _, raw = await documents.fetch(rpc, published.digest)
            if b'"pays_percent"' in raw:
                yield about, raw


async def doubtful_plans(rpc: RpcClient, publisher: bytes) -> list[str]:
    """Return a message for each doubtful value in the latest version of each plan that a payer has published."""
    messages = []
    async for about, raw in published_plan_files(rpc, publisher):
        try:
            plan_file = PlanFile(raw)
            doubts = plan_review.doubtful_values(plan_file) + plan_review.corrected_values(plan_file)
        except Refused as refusal:
            doubts = [refusal.words]
        messages += [f"The benefit plan {about.name} (version {about.version}), {doubt}" for doubt in doubts]
    return messages
