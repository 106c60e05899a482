"""Assemble the IHE profiles for the endpoint."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from consilium.gateway.protocols.bulk.match.lookup_limit import LookupLimit
from consilium.gateway.protocols.ihe import cross_reference
from consilium.gateway.protocols.ihe.directory import PatientDirectory
from consilium.gateway.protocols.ihe.patient_search import PatientSearch
from consilium.gateway.protocols.ihe.writer import ProfileWriter
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.writes.requests import Writer
from consilium.gateway.protocols.writes.sender_ids import SenderIds
from consilium.gateway.protocols.writes.targets import TargetFinder
from consilium.gateway.shared.gate.gate import Gate
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.review.store import ReviewQueue


class ExchangeProfiles:
    """The parts that the profiles add to the endpoint. The constructor blocks, and raises Refused `database.*`.

    Attributes:
        journal: The import journal, which has the patient index.
        directory: The institution's own patients.
        search: The extension of the search routes.
        writer: The writer that the write routes must use.
    """

    def __init__(self, ids: SenderIds, writer: Writer, gate: Gate, systems: Sequence[str]) -> None:
        database = ids.writes.store.database
        self.journal = journal = IntakeJournal(database)
        self._ids = ids
        self.directory = PatientDirectory(
            journal, ids.writes, gate, LookupLimit(ids.writes.clock_ms), systems
        )
        self.search = PatientSearch(self.directory, ids.writes)
        self.writer = ProfileWriter(
            writer, ids, TargetFinder(ids, journal, systems, gate), ReviewQueue(database)
        )

    def routes(self, tokens: TokenResolver) -> list[web.RouteDef]:
        """Return the routes that only the profiles have."""
        return cross_reference.routes(tokens, self.directory, self._ids)
