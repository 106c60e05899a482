"""The portal listener: a second RPC server for the internet, which offers only the methods that browsers need.

A method that could reveal a patient's activity takes the additional parameter `token`, which `access` evaluates.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache, partial, reduce
from operator import or_
from typing import Annotated, Any, Final, NamedTuple, get_args

import msgspec

from consilium.appkit.policy.operations import OperationClass
from consilium.client.certified_state import CertifiedState
from consilium.client.linking.person import AccountGraph
from consilium.client.rpc import enrolment_tags, patient_requests
from consilium.client.rpc.results import EventAt
from consilium.config.sections.node import RpcSection
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.receipt_format import TransactionStatement, VerdictStatement, decode_receipt
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import Transaction
from consilium.node.metrics.registry import Metrics
from consilium.node.portal import access, representatives
from consilium.node.portal.chart_index import CHARTS_MAX, ChartIndex
from consilium.node.portal.other_members import VisibleEvents, Visitor
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.dispatch import Context, Method
from consilium.node.rpc.institutions import ASK_FROM_PORTAL
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.params import EventsParams
from consilium.node.rpc.server import RpcServer
from consilium.node.rpc.streams import Route
from consilium.runtime.clock import NodeClock

PUBLIC: Final = (
    *(
        "rpc.discover",
        "node.status",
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
    *("transaction.submit", "transaction.commit", "transaction.wait", "acts.carry"),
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
"""Methods whose parameters carry a signature, or a secret such as the id of the caller's transaction."""

Token = Annotated[str, msgspec.Meta(max_length=256, pattern=access.TOKEN_PATTERN)]
Rule = Callable[[access.Credentials, Any, StateReader], bool]


def _state_rule(credentials: access.Credentials, params: Any, state: StateReader) -> bool:
    key = getattr(params, "key", None)  # The other receipts need a transaction's id.
    return key is None or access.may_read_state(credentials, bytes(key), state)


def _events_rule(credentials: access.Credentials, params: Any, state: StateReader) -> bool:
    subject = None if params.subject is None else bytes(params.subject)
    return access.may_read_events(credentials, subject, params.kinds, state)


GUARDED: Final[Mapping[str, Rule]] = {
    "state.get": _state_rule,
    "receipt.get": _state_rule,
    "events.list": _events_rule,
    "events.subscribe": _events_rule,
}


class Host(NamedTuple):
    """The institution whose staff may read everything, if there is one, and the node's newest state."""

    institution: bytes | None
    state: Callable[[], StateReader]
    graph_of: Callable[[bytes], AccountGraph] | None = None
    """Reads the merges and links around an account from the institution's database. It blocks."""


def portal_methods(clock: NodeClock, host: Host) -> dict[str, Method]:
    """Return the listener's method table. A method that is not named above is not offered."""
    return {
        **{name: METHODS[name] for name in (*PUBLIC, *SELF_AUTHENTICATED)},
        **{name: _guarded(METHODS[name], rule, clock, host) for name, rule in GUARDED.items()},
        ASK_FROM_PORTAL.name: ASK_FROM_PORTAL,
    }


def _staff_reader(credentials: access.Credentials, params: Any, state: StateReader) -> bytes | None:
    """Return the caller if they are a practitioner who asks for more than their own events."""
    key_entry = identity.KEYS.get(state, credentials.key or b"")
    caller = None if key_entry is None else identity.IDENTITIES.get(state, key_entry.identity)
    if key_entry is None or caller is None or caller.kind != identity.PRACTITIONER:
        return None
    subject = getattr(params, "subject", None)
    if subject is not None and bytes(subject) == key_entry.identity:
        return None
    return key_entry.identity


async def _is_allowed(
    state: CertifiedState, rule: Rule, credentials: access.Credentials, params: Any
) -> bool:
    """Apply a rule. A rule must not block, so its first run only notes the patients whose other accounts it needs."""
    graphs: dict[bytes, AccountGraph] = defaultdict(AccountGraph)
    check = partial(rule, credentials._replace(graph_of=graphs.__getitem__), params)
    is_allowed = await state.judge(check)
    if not is_allowed or not graphs or (graph_of := credentials.graph_of) is None:
        return is_allowed
    graphs.update(await asyncio.to_thread(lambda: {patient: graph_of(patient) for patient in graphs}))
    return await state.judge(check)


async def _authorise(
    api: NodeApi, rule: Rule, credentials: access.Credentials, params: Any, name: str
) -> Visitor | None:
    """Apply a rule and the caller's roles. Return the caller if they may see only some of the events."""
    state = CertifiedState(api)
    if await state.judge(partial(rule, credentials._replace(key=None), params)):
        return None
    if credentials.key is None or not await _is_allowed(state, rule, credentials, params):
        raise Refused("portal.unauthorised", name)
    visitor = await state.judge(partial(access.visitor_of, credentials))
    if practitioner := await state.judge(partial(_staff_reader, credentials, params)):
        if visitor is None:
            (await api.staff_access(practitioner, credentials.key)).require(OperationClass.LOOKUP)
        else:
            await api.require_visitor_role(practitioner, credentials.key, visitor.member)
    subject = getattr(params, "subject", None)
    return visitor or await state.judge(
        partial(access.invited_reader, credentials, subject and bytes(subject))
    )


def _lists_releases(receipt: bytes) -> bool:
    """Return whether a receipt contains a custodian's report, which leads to many patients' access decisions."""
    statement = decode_receipt(receipt).statement
    return isinstance(statement, TransactionStatement | VerdictStatement) and any(
        operation.name == "disclosure.attest"
        for operation in codec.decode(statement.transaction, Transaction, len(receipt)).operations
    )


def _guarded(method: Method, rule: Rule, clock: NodeClock, host: Host) -> Method:
    index_of = lru_cache(CHARTS_MAX)(ChartIndex)

    async def handler(context: Context, params: Any) -> Any:
        api = context.api
        key = access.verify_token(params.token, api.genesis.chain_id, clock).key

        async def authorise(query: Any = params, query_rule: Rule = rule) -> Visitor | None:
            credentials = access.Credentials(key, clock(), host.institution, host.graph_of)
            return await _authorise(api, query_rule, credentials, query, method.name)

        visitor = await authorise()
        if rule is _events_rule:
            subject = params.subject and bytes(params.subject)
            visible_events = VisibleEvents(api, host.state, subject, index_of)
            checked_height = None

            async def event_filter(page: list[EventAt]) -> list[EventAt]:
                nonlocal visitor, checked_height
                # A subscription ends with the permission.
                if page and (visitor or method.websocket) and page[-1].cursor.height != checked_height:
                    visitor, checked_height = await authorise(), page[-1].cursor.height
                if visitor:
                    return await visible_events.filter(visitor, page)
                credentials = access.Credentials(key, clock())
                return await representatives.visible_events(host.state, credentials, subject, page)

            context = replace(context, event_filter=event_filter)
        result = await method.handler(context, params)
        if hasattr(params, "transaction") and _lists_releases(result.receipt):
            await authorise(EventsParams(), _events_rule)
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
