"""Assemble the subscription components for the endpoint.

subscriptions = Subscriptions(database, rpc, …)
app.add_routes(subscriptions.routes)
job_runner.add(*subscriptions.jobs())
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from consilium.appkit.task_feed import TaskFeed
from consilium.client.rpc import RpcClient
from consilium.database import Database
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.bulk.wards.members import KnownPatients
from consilium.gateway.protocols.consent.accounting import AccountingCache
from consilium.gateway.protocols.consent.consents import Consents
from consilium.gateway.protocols.consent.drafts import Drafts
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.subscriptions import notifications, topics
from consilium.gateway.protocols.subscriptions.event_collector import EventCollector
from consilium.gateway.protocols.subscriptions.event_evaluator import EventEvaluator
from consilium.gateway.protocols.subscriptions.list_filters import ListFilters
from consilium.gateway.protocols.subscriptions.models import Message, Subscription
from consilium.gateway.protocols.subscriptions.requests import HOOK
from consilium.gateway.protocols.subscriptions.routes import SubscriptionHandler
from consilium.gateway.protocols.subscriptions.sender import NotificationSender
from consilium.gateway.protocols.subscriptions.sources import (
    AccessLogSource,
    OpenedCharts,
    Proposals,
    Records,
    Results,
    Source,
)
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.gateway.protocols.subscriptions.tasks import Permissions, Tasks
from consilium.gateway.protocols.subscriptions.visit_events import VisitEvents
from consilium.gateway.protocols.subscriptions.webhooks import WebhookClient
from consilium.gateway.protocols.subscriptions.websocket_channel import WebSocketChannel
from consilium.gateway.shared.charts.prediction import LedgerAccessPredictor
from consilium.gateway.shared.core.subscribers import Subscribers
from consilium.gateway.shared.gate.gate import Gate
from consilium.runtime.jobs import BackgroundJob
from consilium.runtime.net.outbound import DIRECT, Outbound


class Subscriptions:
    """The subscription service.

    `base` is the endpoint's URL. `networks` are the private networks
    allowed for webhooks, and `is_tried` (development mode) also allows loopback. `known_patients` and `systems`
    resolve the members of a patient list who are named by record number.
    """

    def __init__(
        self,
        database: Database,
        rpc: RpcClient,
        token_resolver: TokenResolver,
        subscribers: Subscribers,
        charts: OpenedCharts,
        accountings: AccountingCache,
        drafts: Drafts,
        clock_ms: Callable[[], int],
        *,
        base: str,
        networks: Sequence[str],
        is_tried: bool,
        outbound: Outbound = DIRECT,
        audit: AuditTrail | None = None,
        gate: Gate | None = None,
        feeds: Mapping[str, TaskFeed] | None = None,
        permissions: Permissions | None = None,
        known_patients: KnownPatients | None = None,
        systems: Sequence[str] = (),
    ) -> None:
        """Open the store and build the components. This blocks, and raises Refused `database.*`."""
        access_predictor = LedgerAccessPredictor(rpc)
        gate = gate or Gate()
        tasks = Tasks(database, feeds or {}, permissions, gate)
        list_filters = ListFilters(PatientListStore(database, known_patients, systems), gate)
        sources: dict[str, Source] = {
            topics.RECORD.url: Records(charts, access_predictor),
            topics.RESULT.url: Results(charts, access_predictor, gate),
            topics.ENCOUNTER.url: VisitEvents("Encounter", charts, access_predictor, database, gate),
            topics.APPOINTMENT.url: VisitEvents("Appointment", charts, access_predictor, database, gate),
            topics.ACCESS.url: AccessLogSource(accountings, access_predictor),
            topics.CONSENT.url: Proposals(Consents(drafts)),
            topics.TASK.url: tasks,
        }
        self._store = Store(database)
        self._webhooks = WebhookClient(networks, is_tried=is_tried, outbound=outbound)
        evaluator = EventEvaluator(self._store, sources, base, clock_ms, gate)

        async def greeting(subscription_id: str) -> bytes:
            subscription = await database.query(self._store.find, subscription_id)
            if subscription is not None and subscription.asked.plain_type:
                return f"bound {subscription_id}".encode()
            return (
                b"{}"
                if subscription is None
                else await evaluator.notification(subscription, None, notifications.HANDSHAKE)
            )

        self._websockets = websockets = WebSocketChannel(
            self._store, greeting, lambda subscription_id: self._sender.changed(subscription_id)
        )
        self._sender = NotificationSender(
            self._store, evaluator, subscribers, _Channels(self._webhooks, websockets), clock_ms, audit
        )
        self._collector = EventCollector(
            rpc,
            self._store,
            drafts,
            clock_ms,
            self._sender.notify_queued,
            base,
            feeds,
            list_filters=list_filters,
        )
        self.routes = SubscriptionHandler(
            token_resolver,
            subscribers,
            self._store,
            self._collector,
            self._sender,
            evaluator,
            self._webhooks,
            websockets,
            tasks,
            list_filters,
        ).routes()

    def jobs(self) -> list[BackgroundJob]:
        """Return the jobs that collect events and deliver notifications."""
        return [self._collector.events_job, self._collector.scan_job, self._sender]

    async def close_websockets(self) -> None:
        """Disconnect the subscribers, so that the server need not wait for them when it stops."""
        await self._websockets.close()

    async def close_webhooks(self) -> None:
        """Close the HTTP client, after the jobs have ended."""
        await self._webhooks.close()


class _Channels:
    """Routes each notification to its webhook or WebSocket."""

    def __init__(self, webhooks: WebhookClient, websockets: WebSocketChannel) -> None:
        self._webhooks = webhooks
        self._websockets = websockets

    def is_open(self, subscription: Subscription) -> bool:
        """Return True for a webhook, and for a WebSocket that is connected."""
        return subscription.asked.channel == HOOK or self._websockets.has(subscription.id)

    async def post(self, subscription: Subscription, message: Message) -> str:
        """Send a notification. Return an empty string on success, or else the reason for the failure."""
        if subscription.asked.channel == HOOK:
            return await self._webhooks.post(subscription.asked, message)
        return await self._websockets.post(subscription.id, message.body)
