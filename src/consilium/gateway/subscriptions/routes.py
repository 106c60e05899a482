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
from consilium.gateway.core.capability import DeclaredCapabilities
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.core.subscribers import Subscriber, Subscribers
from consilium.gateway.gate.token_limits import require_scope
from consilium.gateway.rest.addresses import ROOT, base_of, self_of
from consilium.gateway.rest.authentication import TokenResolver, authenticate_request
from consilium.gateway.rest.bundles import ignored_entries, with_full_url
from consilium.gateway.rest.parameters import read_parameters
from consilium.gateway.rest.responses import fhir_response, read_resource
from consilium.gateway.search.routes import read_form
from consilium.gateway.subscriptions import notifications, requests
from consilium.gateway.subscriptions.event_collector import EventCollector
from consilium.gateway.subscriptions.event_evaluator import EventEvaluator
from consilium.gateway.subscriptions.models import ACTIVE, OFF, REQUESTED, Subscription
from consilium.gateway.subscriptions.sender import NotificationSender
from consilium.gateway.subscriptions.store import Store
from consilium.gateway.subscriptions.tasks import Tasks
from consilium.gateway.subscriptions.topics import TASK, TOPICS
from consilium.gateway.subscriptions.webhooks import WebhookClient
from consilium.gateway.subscriptions.websocket_channel import WORD_S, WebSocketChannel
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

TYPE: Final = "Subscription"
EVENTS_PER_ANSWER: Final = 100
EVENT_DIGITS_MAX: Final = 18
"""Event numbers have 64 bits, because a restore skips far ahead."""
LOOKS_PER_ANSWER: Final = 100
"""The maximum number of queued events that one `$events` request processes."""
WEBSOCKET_PATH: Final = f"{ROOT}/notifications"
_WORD: Final = "$get-ws-binding-token"
_PATH: Final = f"{ROOT}/{TYPE}"
_ONE: Final = f"{_PATH}/{{id:[0-9a-f]{{32}}}}"
_OPERATION: Final = "http://hl7.org/fhir/uv/subscriptions-backport/OperationDefinition/backport-subscription-"
_SEARCH_PARAMETERS: Final = {"_id": "token", "status": "token", "url": "uri"}

SERVED: Final = DeclaredCapabilities(
    interactions={TYPE: ("create", "read", "update", "delete", "search-type")},
    operations={TYPE: {name: f"{_OPERATION}{name}" for name in ("status", "events", _WORD[1:])}},
    parameters={TYPE: [{"name": name, "type": kind} for name, kind in _SEARCH_PARAMETERS.items()]},
    details={
        TYPE: {
            "extension": [
                {
                    "url": f"{requests.DEFINITIONS}capabilitystatement-subscriptiontopic-canonical",
                    "valueCanonical": one,
                }
                for one in TOPICS
            ],
            "supportedProfile": [requests.PROFILE],
        }
    },
)


class SubscriptionHandler:
    """Handles the Subscription routes."""

    def __init__(
        self,
        askers: TokenResolver,
        subscribers: Subscribers,
        store: Store,
        hearing: EventCollector,
        sending: NotificationSender,
        looking: EventEvaluator,
        hooks: WebhookClient,
        lines: WebSocketChannel,
        tasks: Tasks,
    ) -> None:
        self._tasks = tasks
        self._askers = askers
        self._subscribers = subscribers
        self._store = store
        self._database = store.database
        self._hearing = hearing
        self._sending = sending
        self._looking = looking
        self._hooks = hooks
        self._lines = lines

    def routes(self) -> list[web.RouteDef]:
        """Return the routes. Register them before the generic read routes."""
        return [
            *self._tasks.routes(self._askers),
            web.post(_PATH, self.create),
            web.get(_PATH, self.search),
            web.post(f"{_PATH}/_search", self.search_by_form),
            web.get(WEBSOCKET_PATH, self.connect),
            *(make(f"{_PATH}/$status", self.statuses) for make in (web.get, web.post)),
            *(make(f"{_PATH}/{_WORD}", self.bind) for make in (web.get, web.post)),
            *(make(f"{_ONE}/{_WORD}", self.bind) for make in (web.get, web.post)),
            web.get(_ONE, self.read),
            web.put(_ONE, self.update),
            web.delete(_ONE, self.remove),
            *(make(f"{_ONE}/$status", self.status) for make in (web.get, web.post)),
            *(make(f"{_ONE}/$events", self.events) for make in (web.get, web.post)),
        ]

    # --- subscribing ---

    async def create(self, request: web.Request) -> web.StreamResponse:
        """Create a subscription. The webhook handshake follows asynchronously."""
        asker, who = await self._who(request)
        resource = await read_resource(request)
        wanted = await self._read(resource, asker, base_of(request))
        since = str(await self._hearing.position(wanted.topic))
        made = Subscription(new_id().hex(), who, wanted, _initial_status(resource, wanted), "", since)
        await self._database.run(self._store.add, made)
        self._sending.changed(made.id)
        place = f"{base_of(request)}/{TYPE}/{made.id}"
        return await fhir_response(request, _resource(made), status=201, headers={hdrs.LOCATION: place})

    async def update(self, request: web.Request) -> web.StreamResponse:
        """Update a subscription, or restart one in error. Omitted headers are kept if the webhook URL is unchanged."""
        asker, who, known = await self._own(request)
        _as_subscriber(asker, known)
        resource = await read_resource(request)
        wanted = await self._read(resource, asker, base_of(request))
        if wanted.endpoint == known.asked.endpoint and "header" not in resource["channel"]:
            wanted = msgspec.structs.replace(wanted, headers=known.asked.headers)
        status = _initial_status(resource, wanted)
        # Tasks are not scanned while they have no subscriber, so a new subscriber must first skip the old ones.
        is_new = known.status == OFF or (wanted.topic == TASK.url and known.asked.topic != TASK.url)
        since = str(await self._hearing.position(wanted.topic)) if is_new else known.since
        made = await self._database.run(self._store.change, known.id, wanted, status, since, who.scope)
        if made is None:
            raise _unknown()
        self._sending.changed(made.id)
        return await fhir_response(request, _resource(made))

    async def _read(self, resource: Any, asker: FhirRequester, base: str) -> requests.Asked:
        """Parse and validate a Subscription. Raises Refused `gateway.*` or `search.*`."""
        wanted = requests.read(resource)
        requests.patients(wanted, asker.patient, base)
        if wanted.topic == TASK.url:
            require_scope(asker, "r", "Task")
            await self._tasks.require_any(asker)
        if wanted.plain_type:
            require_scope(asker, "r", wanted.plain_type)
        for query in requests.queries(wanted, base):
            require_scope(asker, "r", query.type)
            for kind in requests.missing_scopes(query, asker):
                require_scope(asker, "s", kind)
        if wanted.channel == requests.HOOK:
            self._hooks.require(wanted.endpoint)
        return wanted

    async def remove(self, request: web.Request) -> web.StreamResponse:
        """Delete a subscription."""
        _, _, known = await self._own(request)
        await self._database.run(self._store.remove, known.id)
        self._sending.changed(known.id)
        return web.Response(status=204)

    # --- queries ------------------------------------------------------------------------------------------------------

    async def read(self, request: web.Request) -> web.StreamResponse:
        """Return one of the requester's subscriptions."""
        _, _, known = await self._own(request)
        return await fhir_response(request, _resource(known))

    async def search(self, request: web.Request) -> web.StreamResponse:
        """List the requester's subscriptions."""
        return await self._listed(request, _resource)

    async def search_by_form(self, request: web.Request) -> web.StreamResponse:
        """List the requester's subscriptions that match the parameters in the URL and in a form."""
        return await self._listed(request, _resource, has_form=True)

    async def statuses(self, request: web.Request) -> web.StreamResponse:
        """Return the status of the requester's subscriptions."""
        base = base_of(request)
        return await self._listed(
            request, lambda one: notifications.status_of(one, notifications.QUERY_STATUS, base)
        )

    async def status(self, request: web.Request) -> web.StreamResponse:
        """Return the status of one subscription."""
        _, _, known = await self._own(request)
        found = notifications.status_of(known, notifications.QUERY_STATUS, base_of(request))
        return await fhir_response(request, _searchset(request, [found]))

    async def events(self, request: web.Request) -> web.StreamResponse:
        """Return a subscription's past and pending events that the requester may still see."""
        asker, _, known = await self._own(request)
        asker = _as_subscriber(asker, known)
        wanted = await read_parameters(request, {"eventsSinceNumber", "eventsUntilNumber", "content"})
        since, until = (
            wanted.number("eventsSinceNumber", EVENT_DIGITS_MAX) or 0,
            wanted.number("eventsUntilNumber", EVENT_DIGITS_MAX),
        )
        content = wanted.one("content") or known.asked.content
        if content not in (requests.EMPTY, requests.ID_ONLY, requests.FULL):
            raise Refused(
                "gateway.bad_request",
                f"content must be {requests.EMPTY}, {requests.ID_ONLY} or {requests.FULL}",
            )
        for _ in range(LOOKS_PER_ANSWER):
            waiting = await self._database.query(self._store.waiting, known.id)
            if waiting is None:
                break
            await self._looking.look(known, asker, waiting)
        current = await self._database.query(self._store.find, known.id)
        known = current or known
        last = known.told if until is None else until
        kept = await self._database.query(self._store.events, known.id, since, last, EVENTS_PER_ANSWER)
        found = await self._looking.standing(known, asker, kept)
        body = await self._looking.notification(known, asker, notifications.QUERY_EVENTS, found, content)
        return await fhir_response(request, msgspec.Raw(body))

    async def bind(self, request: web.Request) -> web.StreamResponse:
        """Issue a WebSocket binding token for the specified subscriptions, or for all of the requester's."""
        asker, who = await self._who(request)
        wanted = await read_parameters(request, {"id", "ids"})
        one = request.match_info.get("id")
        ids = {one} if one else {*wanted.listed("id"), *wanted.listed("ids")}
        own = [known for known in await self._owned_by(who) if known.id in ids or not ids]
        found = [known.id for known in own]
        if not found or not ids <= {*found}:
            raise _unknown()
        for each in own:
            _as_subscriber(asker, each)
        base = base_of(request)
        parameters = [
            {"name": "token", "valueString": await self._lines.word(found)},
            {"name": "expiration", "valueDateTime": requests.instant(int((wall_s() + WORD_S) * 1_000))},
            *({"name": "subscription", "valueString": known} for known in found),
            {
                "name": "websocket-url",
                "valueUrl": f"ws{base.removeprefix('http').removesuffix(ROOT)}{WEBSOCKET_PATH}",
            },
        ]
        return await fhir_response(request, {"resourceType": "Parameters", "parameter": parameters})

    async def connect(self, request: web.Request) -> web.StreamResponse:
        """Accept a WebSocket. Its access token, if it has one, is checked for each `bind` command."""

        async def owns(identifier: str) -> bool:
            try:
                asker, who = await self._who(request)
            except Refused as refusal:
                if refusal.code != "gateway.unauthorised":
                    raise
                return False
            return any(
                one.id == identifier and asker.scopes.narrowed_to(one.who.scope) is not None
                for one in await self._owned_by(who)
            )

        return await self._lines.open(owns)

    async def _listed(
        self, request: web.Request, shown: Callable[[Subscription], dict[str, Any]], *, has_form: bool = False
    ) -> web.StreamResponse:
        _, who = await self._who(request)
        form = await read_form(request) if has_form else None
        wanted = await read_parameters(request, {"id", *_SEARCH_PARAMETERS}, form)
        ids, statuses = {*wanted.listed("id"), *wanted.listed("_id")}, wanted.listed("status")
        url = wanted.one("url")
        found = [
            one
            for one in await self._owned_by(who)
            if (not ids or one.id in ids)
            and (not statuses or one.status in statuses)
            and url in (None, one.asked.endpoint)
        ]
        return await fhir_response(
            request, _searchset(request, [shown(one) for one in found], wanted.ignored)
        )

    # --- authentication -----------------------------------------------------------------------------------------------

    async def _who(self, request: web.Request) -> tuple[FhirRequester, Subscriber]:
        asker = await authenticate_request(request, self._askers)
        token = request.headers[hdrs.AUTHORIZATION].partition(" ")[2].strip()
        client = await self._subscribers.client_of(token)
        scope = str(asker.scopes)
        return asker, Subscriber(asker.session.identity, client, asker.patient, asker.purpose, scope)

    async def _owned_by(self, who: Subscriber) -> list[Subscription]:
        found = await self._database.query(self._store.of, who.practitioner)
        return [one for one in found if one.who.owner == who.owner]

    async def _own(self, request: web.Request) -> tuple[FhirRequester, Subscriber, Subscription]:
        """Return the requester and their subscription. Raises `gateway.not_found` if it is missing or not theirs."""
        asker, who = await self._who(request)
        known = await self._database.query(self._store.find, request.match_info["id"])
        if known is None or known.who.owner != who.owner:
            raise _unknown()
        return asker, who, known


def _as_subscriber(asker: FhirRequester, one: Subscription) -> FhirRequester:
    """Return the requester with a subscription's scopes. Raises Refused `gateway.out_of_scope` if it lacks any.

    A narrower token could otherwise receive the subscription's notifications, or discard its events.
    """
    if (scopes := asker.scopes.narrowed_to(one.who.scope)) is None:
        raise Refused("gateway.out_of_scope", f"the scopes with which {TYPE}/{one.id} was written")
    return replace(asker, scopes=scopes)


def _initial_status(resource: dict[str, Any], wanted: requests.Asked) -> str:
    """Return a subscription's initial status. Only the webhook of a topic needs a handshake first."""
    if resource.get("status") == OFF:
        return OFF
    return REQUESTED if wanted.channel == requests.HOOK and not wanted.plain_type else ACTIVE


def _unknown() -> Refused:
    return Refused("gateway.not_found", "you have no such subscription")


def _resource(one: Subscription) -> dict[str, Any]:
    return requests.written(one.asked, one.id, one.status, one.error)


def _full_url(request: web.Request, resource: dict[str, Any]) -> dict[str, str]:
    is_stored = resource["resourceType"] == "Subscription"
    return {"fullUrl": f"{base_of(request)}/Subscription/{resource['id']}"} if is_stored else {}


def _searchset(
    request: web.Request, found: list[dict[str, Any]], ignored: Sequence[str] = ()
) -> dict[str, Any]:
    entries = [
        with_full_url({**_full_url(request, one), "resource": one, "search": {"mode": "match"}})
        for one in found
    ]
    entries += map(with_full_url, ignored_entries(ignored))
    return {
        "resourceType": "Bundle",
        "type": "searchset",
        "total": len(found),
        "link": [{"relation": "self", "url": self_of(request)}],
        **({"entry": entries} if entries else {}),
    }
