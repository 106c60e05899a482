"""HTTP routes for subscriptions.

    POST, GET           Subscription                              create; list your own
    GET, PUT, DELETE    Subscription/[id]
    GET                 Subscription[/id]/$status                 status of one or all
    GET                 Subscription/[id]/$events                 past and pending events
    GET                 Subscription/[id]/$get-ws-binding-token   a WebSocket binding token

No special scope is needed, because notifications cover only what the subscriber may read.

Source: Subscriptions R5 Backport 1.1.0, operations.html; FHIR R4 http.html#create.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final

import msgspec
from aiohttp import hdrs, web

from consilium.client.session import new_id
from consilium.gateway.protocols.rest.addresses import ROOT, base_of, self_of
from consilium.gateway.protocols.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.protocols.rest.bundles import ignored_entries, with_full_url
from consilium.gateway.protocols.rest.enforcement import GATE
from consilium.gateway.protocols.rest.parameters import read_parameters
from consilium.gateway.protocols.rest.responses import fhir_response, read_resource
from consilium.gateway.protocols.search.routes import read_form
from consilium.gateway.protocols.subscriptions import notifications, requests
from consilium.gateway.protocols.subscriptions.event_collector import EventCollector
from consilium.gateway.protocols.subscriptions.event_evaluator import EventEvaluator
from consilium.gateway.protocols.subscriptions.list_filters import ListFilters
from consilium.gateway.protocols.subscriptions.models import ACTIVE, OFF, REQUESTED, Subscription
from consilium.gateway.protocols.subscriptions.sender import NotificationSender
from consilium.gateway.protocols.subscriptions.store import Store
from consilium.gateway.protocols.subscriptions.tasks import Tasks
from consilium.gateway.protocols.subscriptions.topics import CHART_TOPICS, TASK, TOPICS
from consilium.gateway.protocols.subscriptions.webhooks import WebhookClient
from consilium.gateway.protocols.subscriptions.websocket_channel import TOKEN_LIFETIME_S, WebSocketChannel
from consilium.gateway.shared.core.capability import DeclaredCapabilities
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.core.subscribers import Subscriber, Subscribers
from consilium.gateway.shared.gate.role_limits import is_staff
from consilium.gateway.shared.gate.token_limits import require_scope
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

TYPE: Final = "Subscription"
EVENTS_PER_RESPONSE: Final = 100
EVENT_DIGITS_MAX: Final = 18
"""Event numbers have 64 bits, because a restore skips far ahead."""
CHECKS_PER_RESPONSE: Final = 100
"""The maximum number of queued events that one `$events` request processes."""
WEBSOCKET_PATH: Final = f"{ROOT}/notifications"
_TOKEN_OPERATION: Final = "$get-ws-binding-token"
_PATH: Final = f"{ROOT}/{TYPE}"
_INSTANCE_PATH: Final = f"{_PATH}/{{id:[0-9a-f]{{32}}}}"
_OPERATION: Final = "http://hl7.org/fhir/uv/subscriptions-backport/OperationDefinition/backport-subscription-"
_SEARCH_PARAMETERS: Final = {"_id": "token", "status": "token", "url": "uri"}

SERVED: Final = DeclaredCapabilities(
    interactions={TYPE: ("create", "read", "update", "delete", "search-type")},
    operations={TYPE: {name: f"{_OPERATION}{name}" for name in ("status", "events", _TOKEN_OPERATION[1:])}},
    parameters={
        TYPE: [{"name": name, "type": parameter_type} for name, parameter_type in _SEARCH_PARAMETERS.items()]
    },
    details={
        TYPE: {
            "extension": [
                {
                    "url": f"{requests.DEFINITIONS}capabilitystatement-subscriptiontopic-canonical",
                    "valueCanonical": topic_url,
                }
                for topic_url in TOPICS
            ],
            "supportedProfile": [requests.PROFILE],
        }
    },
)


class SubscriptionHandler:
    """Handles the Subscription routes."""

    def __init__(
        self,
        token_resolver: TokenResolver,
        subscribers: Subscribers,
        store: Store,
        collector: EventCollector,
        sender: NotificationSender,
        evaluator: EventEvaluator,
        webhooks: WebhookClient,
        websockets: WebSocketChannel,
        tasks: Tasks,
        list_filters: ListFilters,
    ) -> None:
        self._list_filters = list_filters
        self._tasks = tasks
        self._token_resolver = token_resolver
        self._subscribers = subscribers
        self._store = store
        self._database = store.database
        self._collector = collector
        self._sender = sender
        self._evaluator = evaluator
        self._webhooks = webhooks
        self._websockets = websockets

    def routes(self) -> list[web.RouteDef]:
        """Return the routes. Register them before the generic read routes."""
        return [
            *self._tasks.routes(self._token_resolver),
            web.post(_PATH, self.create),
            web.get(_PATH, self.search),
            web.post(f"{_PATH}/_search", self.search_by_form),
            web.get(WEBSOCKET_PATH, self.connect),
            *(make_route(f"{_PATH}/$status", self.statuses) for make_route in (web.get, web.post)),
            *(make_route(f"{_PATH}/{_TOKEN_OPERATION}", self.bind) for make_route in (web.get, web.post)),
            *(
                make_route(f"{_INSTANCE_PATH}/{_TOKEN_OPERATION}", self.bind)
                for make_route in (web.get, web.post)
            ),
            web.get(_INSTANCE_PATH, self.read),
            web.put(_INSTANCE_PATH, self.update),
            web.delete(_INSTANCE_PATH, self.remove),
            *(make_route(f"{_INSTANCE_PATH}/$status", self.status) for make_route in (web.get, web.post)),
            *(make_route(f"{_INSTANCE_PATH}/$events", self.events) for make_route in (web.get, web.post)),
        ]

    # --- subscribing ---

    async def create(self, request: web.Request) -> web.StreamResponse:
        """Create a subscription. The webhook handshake follows asynchronously."""
        requester, subscriber = await self._authenticate(request)
        resource = await read_resource(request)
        settings = await self._read(resource, requester, request)
        start_cursor = str(await self._collector.position(settings.topic))
        subscription = Subscription(
            new_id().hex(), subscriber, settings, _initial_status(resource, settings), "", start_cursor
        )
        await self._database.run(self._store.add, subscription)
        self._sender.changed(subscription.id)
        location = f"{base_of(request)}/{TYPE}/{subscription.id}"
        return await fhir_response(
            request, _resource(subscription), status=201, headers={hdrs.LOCATION: location}
        )

    async def update(self, request: web.Request) -> web.StreamResponse:
        """Update a subscription, or restart one in error. Omitted headers are kept if the webhook URL is unchanged."""
        requester, subscriber, subscription = await self._own_subscription(request)
        _as_subscriber(requester, subscription)
        resource = await read_resource(request)
        settings = await self._read(resource, requester, request)
        if settings.endpoint == subscription.asked.endpoint and "header" not in resource["channel"]:
            settings = msgspec.structs.replace(settings, headers=subscription.asked.headers)
        status = _initial_status(resource, settings)
        # Tasks are not scanned while they have no subscriber, so a new subscriber must first skip the old ones.
        is_new = subscription.status == OFF or (
            settings.topic == TASK.url and subscription.asked.topic != TASK.url
        )
        start_cursor = str(await self._collector.position(settings.topic)) if is_new else subscription.since
        updated_subscription = await self._database.run(
            self._store.change, subscription.id, settings, status, start_cursor, subscriber.scope
        )
        if updated_subscription is None:
            raise _unknown()
        self._sender.changed(updated_subscription.id)
        return await fhir_response(request, _resource(updated_subscription))

    async def _read(
        self, resource: Any, requester: FhirRequester, request: web.Request
    ) -> requests.SubscriptionSettings:
        """Parse and validate a Subscription. Raises Refused `gateway.*` or `search.*`."""
        settings, base = requests.read(resource), base_of(request)
        needs_reason = request.app[GATE].reasons is not None and settings.topic in CHART_TOPICS
        if needs_reason and is_staff(requester) and not settings.reason.strip():
            raise Refused(
                "gateway.bad_request", "Subscription.reason: state why you need these patients' records"
            )
        requests.patients(settings, requester.patient, base)
        await self._list_filters.require_usable(requester, settings)
        if settings.topic == TASK.url:
            require_scope(requester, "r", "Task")
            await self._tasks.require_any(requester)
        if settings.plain_type:
            require_scope(requester, "r", settings.plain_type)
        for query in requests.queries(settings, base):
            require_scope(requester, "r", query.type)
            for resource_type in requests.missing_scopes(query, requester):
                require_scope(requester, "s", resource_type)
        if settings.channel == requests.HOOK:
            self._webhooks.require(settings.endpoint)
        return settings

    async def remove(self, request: web.Request) -> web.StreamResponse:
        """Delete a subscription."""
        _, _, subscription = await self._own_subscription(request)
        await self._database.run(self._store.remove, subscription.id)
        self._sender.changed(subscription.id)
        return web.Response(status=204)

    # --- queries ------------------------------------------------------------------------------------------------------

    async def read(self, request: web.Request) -> web.StreamResponse:
        """Return one of the requester's subscriptions."""
        _, _, subscription = await self._own_subscription(request)
        return await fhir_response(request, _resource(subscription))

    async def search(self, request: web.Request) -> web.StreamResponse:
        """List the requester's subscriptions."""
        return await self._list_response(request, _resource)

    async def search_by_form(self, request: web.Request) -> web.StreamResponse:
        """List the requester's subscriptions that match the parameters in the URL and in a form."""
        return await self._list_response(request, _resource, has_form=True)

    async def statuses(self, request: web.Request) -> web.StreamResponse:
        """Return the status of the requester's subscriptions."""
        base = base_of(request)
        return await self._list_response(
            request,
            lambda subscription: notifications.status_of(subscription, notifications.QUERY_STATUS, base),
        )

    async def status(self, request: web.Request) -> web.StreamResponse:
        """Return the status of one subscription."""
        _, _, subscription = await self._own_subscription(request)
        # The specification ignores these parameters for one subscription, so the result names them.
        parameters = await read_parameters(request, {"id", "status", "_count"})
        ignored_names = sorted({*parameters.ignored, *parameters.texts.keys() & {"id", "status"}})
        status_resource = notifications.status_of(subscription, notifications.QUERY_STATUS, base_of(request))
        return await fhir_response(request, _searchset(request, [status_resource], ignored_names))

    async def events(self, request: web.Request) -> web.StreamResponse:
        """Return a subscription's past and pending events that the requester may still see."""
        requester, _, subscription = await self._own_subscription(request)
        requester = replace(
            _as_subscriber(requester, subscription),
            subscription_reason=self._evaluator.reason_of(subscription),
        )
        parameters = await read_parameters(
            request, {"eventsSinceNumber", "eventsUntilNumber", "content", "_count"}
        )
        since_number, until_number = (
            parameters.number("eventsSinceNumber", EVENT_DIGITS_MAX) or 0,
            parameters.number("eventsUntilNumber", EVENT_DIGITS_MAX),
        )
        content = parameters.single_value("content") or subscription.asked.content
        if content not in (requests.EMPTY, requests.ID_ONLY, requests.FULL):
            raise Refused(
                "gateway.bad_request",
                f"content must be {requests.EMPTY}, {requests.ID_ONLY} or {requests.FULL}",
            )
        for _ in range(CHECKS_PER_RESPONSE):
            queued_event = await self._database.query(self._store.next_queued, subscription.id)
            if queued_event is None:
                break
            await self._evaluator.process(subscription, requester, queued_event)
        refreshed_subscription = await self._database.query(self._store.find, subscription.id)
        subscription = refreshed_subscription or subscription
        last_number = subscription.told if until_number is None else until_number
        stored_events = await self._database.query(
            self._store.events, subscription.id, since_number, last_number, EVENTS_PER_RESPONSE
        )
        visible_events = await self._evaluator.visible_events(subscription, requester, stored_events)
        body = await self._evaluator.notification(
            subscription, requester, notifications.QUERY_EVENTS, visible_events, content
        )
        return await fhir_response(request, msgspec.Raw(body))

    async def bind(self, request: web.Request) -> web.StreamResponse:
        """Issue a WebSocket binding token for the specified subscriptions, or for all of the requester's."""
        requester, subscriber = await self._authenticate(request)
        operation_parameters = await read_parameters(request, {"id", "ids"})
        ids = {*operation_parameters.all_values("id"), *operation_parameters.all_values("ids")}
        if path_id := request.match_info.get("id"):
            if ids - {path_id}:
                raise Refused("gateway.bad_request", f"id: to bind several, call {TYPE}/{_TOKEN_OPERATION}")
            ids = {path_id}
        subscriptions = [
            subscription
            for subscription in await self._owned_by(subscriber)
            if subscription.id in ids or not ids
        ]
        subscription_ids = [subscription.id for subscription in subscriptions]
        if not subscription_ids or not ids <= {*subscription_ids}:
            raise _unknown()
        for subscription in subscriptions:
            _as_subscriber(requester, subscription)
        base = base_of(request)
        parameters = [
            {"name": "token", "valueString": await self._websockets.issue_token(subscription_ids)},
            {
                "name": "expiration",
                "valueDateTime": requests.instant(int((wall_s() + TOKEN_LIFETIME_S) * 1_000)),
            },
            *(
                {"name": "subscription", "valueString": subscription_id}
                for subscription_id in subscription_ids
            ),
            {
                "name": "websocket-url",
                "valueUrl": f"ws{base.removeprefix('http').removesuffix(ROOT)}{WEBSOCKET_PATH}",
            },
        ]
        return await fhir_response(request, {"resourceType": "Parameters", "parameter": parameters})

    async def connect(self, request: web.Request) -> web.StreamResponse:
        """Accept a WebSocket. Its access token, if it has one, is checked for each `bind` command."""

        async def owns(subscription_id: str) -> bool:
            try:
                requester, subscriber = await self._authenticate(request)
            except Refused as refusal:
                if refusal.code != "gateway.unauthorised":
                    raise
                return False
            return any(
                subscription.id == subscription_id
                and requester.scopes.narrowed_to(subscription.who.scope) is not None
                for subscription in await self._owned_by(subscriber)
            )

        return await self._websockets.open(owns)

    async def _list_response(
        self,
        request: web.Request,
        to_resource: Callable[[Subscription], dict[str, Any]],
        *,
        has_form: bool = False,
    ) -> web.StreamResponse:
        _, subscriber = await self._authenticate(request)
        form = await read_form(request) if has_form else None
        parameters = await read_parameters(request, {"id", *_SEARCH_PARAMETERS}, form)
        ids, statuses = (
            {*parameters.all_values("id"), *parameters.all_values("_id")},
            parameters.all_values("status"),
        )
        url = parameters.single_value("url")
        subscriptions = [
            subscription
            for subscription in await self._owned_by(subscriber)
            if (not ids or subscription.id in ids)
            and (not statuses or subscription.status in statuses)
            and url in (None, subscription.asked.endpoint)
        ]
        return await fhir_response(
            request,
            _searchset(
                request, [to_resource(subscription) for subscription in subscriptions], parameters.ignored
            ),
        )

    # --- authentication -----------------------------------------------------------------------------------------------

    async def _authenticate(self, request: web.Request) -> tuple[FhirRequester, Subscriber]:
        requester = await authenticate_request(request, self._token_resolver)
        token = request.headers[hdrs.AUTHORIZATION].partition(" ")[2].strip()
        client = await self._subscribers.client_of(token)
        scope = str(requester.scopes)
        return requester, Subscriber(
            requester.session.identity, client, requester.patient, requester.purpose, scope
        )

    async def _owned_by(self, subscriber: Subscriber) -> list[Subscription]:
        subscriptions = await self._database.query(self._store.of, subscriber.practitioner)
        return [subscription for subscription in subscriptions if subscription.who.owner == subscriber.owner]

    async def _own_subscription(self, request: web.Request) -> tuple[FhirRequester, Subscriber, Subscription]:
        """Return the requester and their subscription. Raises `gateway.not_found` if it is missing or not theirs."""
        requester, subscriber = await self._authenticate(request)
        subscription = await self._database.query(self._store.find, request.match_info["id"])
        if subscription is None or subscription.who.owner != subscriber.owner:
            raise _unknown()
        return requester, subscriber, subscription


def _as_subscriber(requester: FhirRequester, subscription: Subscription) -> FhirRequester:
    """Return the requester with a subscription's scopes. Raises Refused `gateway.out_of_scope` if it lacks any.

    A narrower token could otherwise receive the subscription's notifications, or discard its events.
    """
    if (scopes := requester.scopes.narrowed_to(subscription.who.scope)) is None:
        raise Refused(
            "gateway.out_of_scope",
            f"the token lacks the scopes with which {TYPE}/{subscription.id} was written",
        )
    return replace(requester, scopes=scopes)


def _initial_status(resource: dict[str, Any], settings: requests.SubscriptionSettings) -> str:
    """Return a subscription's initial status. Only a topic-based webhook subscription needs a handshake first."""
    if resource.get("status") == OFF:
        return OFF
    return REQUESTED if settings.channel == requests.HOOK and not settings.plain_type else ACTIVE


def _unknown() -> Refused:
    return Refused("gateway.not_found", "you have no such subscription")


def _resource(subscription: Subscription) -> dict[str, Any]:
    return requests.to_resource(subscription.asked, subscription.id, subscription.status, subscription.error)


def _full_url(request: web.Request, resource: dict[str, Any]) -> dict[str, str]:
    is_stored = resource["resourceType"] == "Subscription"
    return {"fullUrl": f"{base_of(request)}/Subscription/{resource['id']}"} if is_stored else {}


def _searchset(
    request: web.Request, resources: list[dict[str, Any]], ignored: Sequence[str] = ()
) -> dict[str, Any]:
    entries = [
        with_full_url({**_full_url(request, resource), "resource": resource, "search": {"mode": "match"}})
        for resource in resources
    ]
    entries += map(with_full_url, ignored_entries(ignored))
    return {
        "resourceType": "Bundle",
        "type": "searchset",
        "total": len(resources),
        "link": [{"relation": "self", "url": self_of(request)}],
        **({"entry": entries} if entries else {}),
    }
