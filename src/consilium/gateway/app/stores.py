"""Open the endpoint's stores, and keep them free of expired rows."""

from __future__ import annotations

from collections.abc import Callable

from consilium.client.session import Session
from consilium.gateway.protocols.bulk.wiring import BulkOperations, Hospital
from consilium.gateway.protocols.consent.accounting import AccountingCache
from consilium.gateway.protocols.consent.drafts import Drafts
from consilium.gateway.protocols.search.cursors import Cursors
from consilium.gateway.protocols.writes.changes import ResourceWriter
from consilium.gateway.protocols.writes.pending_writes import PendingWrites
from consilium.gateway.protocols.writes.sender_ids import SenderIds
from consilium.gateway.protocols.writes.store import WriteStore
from consilium.gateway.protocols.writes.targets import TargetFinder
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.charts.chart import Charts
from consilium.gateway.shared.charts.shared import SharedCharts
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.shared.state import rows
from consilium.gateway.shared.state.schema import SCHEMA, SECRETS
from consilium.gateway.workflows.staff.schema import SCHEMA as WORKSPACE
from consilium.ingest.queue.api import IngestionQueue
from consilium.runtime.clock import wall_ms


class EndpointStores:
    """The stores behind the endpoint's routes. The constructor blocks, and raises Refused `database.*`.

    On PostgreSQL, a load balancer may send a client's requests to several gateways. They then also share which charts
    are open, and so do the workers of one gateway. A single process on SQLite keeps that in memory.
    """

    def __init__(
        self,
        hospital: Hospital,
        session: Session,
        queue: IngestionQueue,
        charts: OpenCharts,
        accountings: AccountingCache,
        gate: Gate,
        clock_ms: Callable[[], int],
    ) -> None:
        self._database = database = hospital.database
        self._clock_ms = clock_ms
        for schema in (SCHEMA, WORKSPACE):
            database.prepare(schema)
        self.bulk = BulkOperations(hospital, charts, session.identity, clock_ms)
        self.proposals = Drafts(database)
        self.cursors = Cursors(b"".join(database.lookup("gateway.cursor key", half) for half in (0, 1)))
        self.shared_charts: SharedCharts | None = None
        self.shared_accountings: SharedCharts | None = None
        if database.has_several_gateways:
            self.shared_charts = SharedCharts(database, "charts", charts, clock_ms)
            self.shared_accountings = SharedCharts(database, "accountings", accountings, clock_ms)
        self.charts: Charts = charts if self.shared_charts is None else self.shared_charts
        pending_writes = PendingWrites(
            WriteStore(database), queue, self.charts, session.chain_id, session.identity, clock_ms, gate
        )
        self.senders = SenderIds(pending_writes)
        finder = TargetFinder(self.senders, hospital.known_patients, hospital.systems, gate)
        self.writer = ResourceWriter(self.senders, finder, is_shared=self.shared_charts is not None)

    async def sweep(self) -> None:
        """Delete the expired rows."""
        database = self._database
        await database.run(rows.delete_expired, database, SECRETS, min(wall_ms(), self._clock_ms()))
        await database.run(self.proposals.sweep)
        for table in WORKSPACE.tables:
            await database.run(rows.delete_expired, database, table, wall_ms())
        for shared_store in (self.shared_charts, self.shared_accountings, self.senders.writes):
            if shared_store is not None:
                await shared_store.sweep()
