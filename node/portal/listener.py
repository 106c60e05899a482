"""The portal listener: a second RPC server for the internet, which offers only the methods that browsers need.

A method that could reveal a patient's activity takes the additional parameter `token`, which `access` evaluates.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache, reduce
from operator import or_
from typing import Annotated, Any, Final, get_args

import msgspec

from consilium.appkit.policy.operations import OperationClass
from consilium.client.rpc import enrolment_tags, patient_requests
from consilium.client.rpc.results import committed_of
from consilium.client.rpc.values import ReceiptValue
from consilium.config.sections.node import RpcSection
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.metrics.registry import Metrics
from consilium.node.portal import access
from consilium.node.portal.chart_index import CHARTS_MAX, ChartIndex
from consilium.node.portal.viewer import Host as Host, Rule, Viewer, events_rule, state_rule
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.dispatch import Context, Method
from consilium.node.rpc.institutions import ASK_FROM_PORTAL
from consilium.node.rpc.method_classes import METHOD_CLASSES
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.params import StateReceiptParams, WaitParams
from consilium.node.rpc.server import RpcServer
from consilium.node.rpc.streams import Route
from consilium.runtime.cache import ExpiringCache
from consilium.runtime.clock import NodeClock

PUBLIC: Final = (
    *(
        "rpc.discover",
        "node.genesis",
        "node.newest",
        "documents.list",
        "institutions.list",
        "patients.key",
    ),
    *("receipt.extend", "events.unsubscribe"),
)
"""Methods that reveal nothing about patients."""
SELF_AUTHENTICATED: Final = (
    *("transaction.submit", "transaction.commit", "acts.carry"),
    *("custodian.deposit", "custodian.conditions", "custodian.release", "custodian.piece"),
    *("accounting.list", "readings.lines", "patients.data", "staff.names", "letters.leave", "letters.fetch"),
    *(
        "discovery.call",
        "patients.call",
        "patients.deposit",
        "patients.deposited",
        "patients.look",
        "patients.part",
        "patients.seen",
        "patients.withdraw",
        "patients.leave",
        "patients.take",
    ),
    *enrolment_tags.METHODS,
    *(patient_requests.UPLOAD, *patient_requests.FORWARDED),
    *("rooms.say", "rooms.hear", "rooms.relays"),
)
"""Methods whose parameters carry a signature or a secret."""

PACKED: Final = ("events.packed", "state.packed")
"""Faster forms of guarded methods. A client falls back on those if a node does not know these."""
COUNTING_SECTIONS: Final = (
    *("vault", "custodian", "storage", "storage_encryption", "replication", "repair", "letters"),
    *("own_readings", "erasure_requests", "review", "pending_writes"),
)
"""The sections of a node's status whose numbers count records or reads, and so show when care happens."""
PUBLIC_NUMBERS: Final = ("factor", "lowest_height")
FIRST_WAIT_S: Final = 10.0
"""For this long after a submission, the first wait counts as the sender's. Released clients send no token with it."""
UNAWAITED_MAX: Final = 10_000

Token = Annotated[str, msgspec.Meta(max_length=256, pattern=access.TOKEN_PATTERN)]
GUARDED: Final[Mapping[str, Rule]] = {
    "state.get": state_rule,
    "receipt.get": state_rule,
    "transaction.wait": state_rule,
    "events.list": events_rule,
    "events.subscribe": events_rule,
}


def portal_methods(clock: NodeClock, host: Host) -> dict[str, Method]:
    """Return the listener's method table. A method that is not named above is not offered."""
    unawaited_ids: ExpiringCache[bytes, bool] = ExpiringCache(UNAWAITED_MAX, FIRST_WAIT_S)

    async def submit(context: Context, params: Any) -> Any:
        result = await METHODS["transaction.submit"].handler(context, params)
        for submission in result.results:
            if submission.id is not None:
                unawaited_ids[bytes(submission.id)] = True
        return result

    return {
        **{name: METHODS[name] for name in (*PUBLIC, *SELF_AUTHENTICATED)},
        **{name: _guarded(METHODS[name], rule, clock, host, unawaited_ids) for name, rule in GUARDED.items()},
        "transaction.submit": replace(METHODS["transaction.submit"], handler=submit),
        ASK_FROM_PORTAL.name: ASK_FROM_PORTAL,
        "node.status": replace(METHODS["node.status"], handler=_public_status),
    }


def private_methods(
    listener_methods: Mapping[str, Method], methods: Mapping[str, Method] = METHODS
) -> dict[str, Method]:
    """Return the main RPC's methods under `rpc.require_token`. A caller without the token gets the listener's answers.

    Such a caller keeps the methods whose requests are signed, because the staff's pages need them.
    """

    def private(method: Method) -> Method:
        listener_method = listener_methods.get(method.name)
        if listener_method is None and method.name not in PACKED:
            is_signed = METHOD_CLASSES[method.name] not in (OperationClass.LEDGER, OperationClass.PUBLIC)
            return method if is_signed else replace(method, privileged=True)

        async def handler(context: Context, params: Any) -> Any:
            if context.caller.privileged and not getattr(params, "for_outsider", False):
                return await method.handler(context, params)
            if listener_method is None:
                raise Refused("rpc.unknown_method", f"{method.name} needs the node's bearer token")
            return await listener_method.handler(context, params)

        return replace(
            listener_method or method, handler=handler, is_hidden_without_token=not listener_method
        )

    return {name: private(method) for name, method in methods.items()}


async def _public_status(context: Context, params: Any) -> Any:
    status: dict[str, Any] = context.api.status() | {"jobs": []}
    for section in (name for name in COUNTING_SECTIONS if status.get(name)):
        status[section] = {
            name: value
            for name, value in status[section].items()
            if isinstance(value, bool | str) or name in PUBLIC_NUMBERS
        }
    return status


def _guarded(
    method: Method, rule: Rule, clock: NodeClock, host: Host, unawaited_ids: ExpiringCache[bytes, bool]
) -> Method:
    index_of = lru_cache(CHARTS_MAX)(ChartIndex)

    async def handler(context: Context, params: Any) -> Any:
        api = context.api
        key = access.verify_token(params.token, api.genesis.chain_id, clock).key
        viewer = Viewer(api, host, clock, key, index_of)
        if rule is events_rule:
            event_filter = await viewer.event_filter(params, is_stream=method.websocket)
            return await method.handler(replace(context, event_filter=event_filter), params)
        await viewer.authorise(rule, params)
        is_sender = isinstance(params, WaitParams) and unawaited_ids.pop(bytes(params.id), False)
        result = await method.handler(context, params)
        if isinstance(params, StateReceiptParams):
            return ReceiptValue(await viewer.private_receipt(params, result.receipt))
        if hasattr(params, "transaction"):
            await viewer.require_transaction(await api.transaction(bytes(params.transaction)))
        elif not is_sender and any(getattr(result, "results", ())):  # Without results, it names no record.
            await viewer.require_transaction(committed_of(result))
        return result

    params_types = [
        msgspec.defstruct(params_type.__name__, [("token", Token, "")], bases=(params_type,))
        for params_type in get_args(method.params) or (method.params,)
    ]
    return replace(method, params=reduce(or_, params_types), handler=handler)


def portal_listener(
    api: NodeApi,
    rpc: RpcSection,
    methods: Mapping[str, Method],
    routes: Sequence[Route],
    metrics: Metrics,
    on_broken: Callable[[InvariantBroken], None],
) -> RpcServer | None:
    """Return the portal listener, which serves only the public routes, or None if it is disabled."""
    if not rpc.portal_port:
        return None
    return RpcServer(
        api,
        msgspec.structs.replace(rpc, host=rpc.portal_host, port=rpc.portal_port),
        secrets.token_hex(),  # No caller is privileged here.
        metrics=metrics,
        on_broken=on_broken,
        methods=methods,
        streams=[route for route in routes if route.is_public],
        serves_metrics=False,
    )
