"""Dispatch JSON-RPC messages: look up the method, check the caller and parameters, and run it with a timeout.

The method table is passed in. A handler's Refused becomes a response with its catalogue code. Any other exception
is a bug: the client gets -32603 with a reference and the log gets the details. An `InvariantBroken` also goes to
`on_broken`, because the node must halt.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from types import UnionType
from typing import Any, Final, Protocol, get_args

import msgspec
import structlog

from consilium.client.rpc.results import EventAt
from consilium.client.rpc.values import (
    encode_json,
    from_json_value,
)
from consilium.formats.input_limits import value_problem
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc.api import NodeApi
from consilium.node.rpc.jsonrpc import (
    INTERNAL_ERROR,
    INVALID_PARAMS,
    METHOD_NOT_FOUND,
    Call,
    ErrorResponse,
    Response,
    ResultResponse,
    encode_answer,
    fault_response,
    parse,
    quoted,
    refusal_response,
)
from consilium.runtime import disk_errors
from consilium.runtime.clock import monotonic_s
from consilium.runtime.retry import RetryLater

METHOD_TIMEOUT_S: Final = 30.0
BATCH_PARALLEL: Final = 8
"""Requests of one batch that run at a time."""
ANSWER_BYTES_MAX: Final = 32 * 1024 * 1024
INLINE_BYTES_MAX: Final = 64 * 1024
"""A longer message is parsed in a thread."""
BUSY_RETRY_MS: Final = 250
RESERVE_DIVISOR: Final = 8
MESSAGE_CHARS_MAX: Final = 1_000

_log = structlog.get_logger("rpc")


class Empty(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """No parameters."""


EventFilter = Callable[[list[EventAt]], Awaitable[list[EventAt]]]
"""Returns the events that a caller may see. Raises Refused if the caller has lost their permission."""


async def _all_events(page: list[EventAt]) -> list[EventAt]:
    return page


class Subscriber(Protocol):
    """A connection that notifications can be sent to."""

    async def subscribe(
        self, after: str, kinds: frozenset[str] | None, subject: bytes | None, event_filter: EventFilter
    ) -> Any:
        """Open a subscription; its first notification leaves after this call's answer."""
        ...

    async def unsubscribe(self, subscription: str) -> bool:
        """End a subscription. Return False if there is no subscription with this name."""
        ...


@dataclass(frozen=True, slots=True)
class Caller:
    """The origin of an RPC call.

    `privileged` means that it presented the bearer token, and `passed_on` that it arrived encrypted through another
    node. `is_outdated` means that the node treats the caller as the outdated Python client of release ef180154.
    """

    privileged: bool
    subscriber: Subscriber | None = None
    passed_on: bool = False
    is_outdated: bool = False


@dataclass(frozen=True, slots=True)
class Context:
    """The context passed to a method handler."""

    api: NodeApi
    caller: Caller
    methods: Mapping[str, Method]
    event_filter: EventFilter = _all_events


@dataclass(frozen=True, slots=True)
class Method:
    """An RPC method definition. `params` is its parameter Struct, or a union of tagged Structs."""

    name: str
    summary: str
    params: Any
    handler: Callable[[Context, Any], Awaitable[Any]]
    privileged: bool = False
    websocket: bool = False
    timeout_s: float = METHOD_TIMEOUT_S
    waits: bool = False
    """Whether the method long-polls. Such calls cannot use the capacity reserved for other methods."""
    is_hidden_without_token: bool = False
    """Whether the handler tells a caller without the token that the method is unknown."""


class Dispatcher:
    """Dispatches JSON-RPC messages for one node.

    `in_flight_max` limits concurrent calls across all connections. Methods that do not long-poll have a small extra
    reserve.
    """

    def __init__(
        self,
        api: NodeApi,
        methods: Mapping[str, Method],
        *,
        metrics: Metrics,
        in_flight_max: int,
        batch_requests_max: int,
        on_broken: Callable[[InvariantBroken], None],
    ) -> None:
        self._api = api
        self._methods = methods
        self._metrics = metrics
        self.in_flight_max = in_flight_max
        self.batch_requests_max = batch_requests_max
        self._on_broken = on_broken
        self._in_flight = 0

    async def answer(self, raw: bytes, caller: Caller, *, refuse: Refused | None = None) -> bytes | None:
        """Return the encoded response to a message, or None.

        With `refuse`, every request gets that error and none runs.
        """
        if len(raw) > INLINE_BYTES_MAX:
            message = await asyncio.to_thread(parse, raw, self.batch_requests_max)
        else:
            message = parse(raw, self.batch_requests_max)
        responses: list[Response | None] = [None] * len(message.items)
        unstarted_calls = enumerate(message.items)
        remaining_bytes = ANSWER_BYTES_MAX

        async def answer_calls() -> None:
            nonlocal remaining_bytes
            for index, call in unstarted_calls:
                if isinstance(call, ErrorResponse):
                    self._metrics.rpc_call("-", "malformed", 0.0)
                    responses[index] = call
                    continue
                refusal = refuse
                if refusal is None and remaining_bytes <= 0:
                    refusal = Refused(
                        "rpc.answer_too_large", f"the batch's answers exceed {ANSWER_BYTES_MAX} bytes"
                    )
                response = refusal_response(refusal, call.id) if refusal else await self._run(call, caller)
                if isinstance(response, ResultResponse):
                    remaining_bytes -= len(response.result)
                responses[index] = None if call.notification else response

        if len(message.items) == 1:
            await answer_calls()
        else:
            async with asyncio.TaskGroup() as group:
                for _ in range(min(BATCH_PARALLEL, len(message.items))):
                    group.create_task(answer_calls())
        return encode_answer([response for response in responses if response is not None], message.batch)

    async def _run(self, call: Call, caller: Caller) -> Response:
        """Run one call. The caller discards the response if it was a notification."""
        method = self._methods.get(call.method)
        if method is None:
            self._metrics.rpc_call("-", "unknown", 0.0)
            detail = f"there is no {quoted(call.method)}; `rpc.discover` lists the methods"
            return fault_response(METHOD_NOT_FOUND, detail, call.id)
        started_s = monotonic_s()
        outcome = "ok"
        try:
            self._admit(method, caller)
            params = _parse_params(method.params, call.params)
            self._in_flight += 1
            try:
                async with asyncio.timeout(method.timeout_s):
                    result = await method.handler(Context(self._api, caller, self._methods), params)
            finally:
                self._in_flight -= 1
            return ResultResponse(msgspec.Raw(encode_json(result)), call.id)
        except Refused as refusal:
            outcome = refusal.code
            return refusal_response(refusal, call.id)
        except msgspec.ValidationError as error:
            outcome = "rpc.invalid_params"
            detail = f"{error}; {method.name} takes {usage(method.params)}"
            return fault_response(INVALID_PARAMS, _printable(detail), call.id)
        except TimeoutError:
            outcome = "rpc.timeout"
            return refusal_response(
                Refused("rpc.timeout", f"{method.name} took over {method.timeout_s} s"), call.id
            )
        except Exception as error:  # noqa: BLE001 - JSON-RPC requires -32603 for unexpected errors; it is logged
            if (disk_refusal := disk_errors.refusal_of(error)) is not None:
                outcome = disk_refusal.code
                _log.error(disk_refusal.code, method=method.name, reason=disk_refusal.detail)
                # Only the operator should see the file path.
                return refusal_response(Refused(disk_refusal.code), call.id)
            outcome = "rpc.internal"
            return self._internal_error_response(method.name, error, call)
        finally:
            self._metrics.rpc_call(method.name, outcome, monotonic_s() - started_s)

    def _admit(self, method: Method, caller: Caller) -> None:
        if method.privileged and not caller.privileged:
            raise Refused("rpc.unauthorised", f"{method.name} needs the node's bearer token")
        if method.websocket and caller.subscriber is None:
            raise Refused(
                "rpc.websocket_needed", f"{method.name} streams events, which plain HTTP does not support"
            )
        reserved_slots = 0 if method.waits else self.in_flight_max // RESERVE_DIVISOR
        if self._in_flight >= self.in_flight_max + reserved_slots:
            raise RetryLater("rpc.busy", f"{self._in_flight} calls are running on this node", BUSY_RETRY_MS)

    def _internal_error_response(self, method_name: str, error: Exception, call: Call) -> ErrorResponse:
        reference = secrets.token_hex(4)
        _log.error("rpc_internal_error", method=method_name, reference=reference, exc_info=error)
        if isinstance(error, InvariantBroken):
            self._on_broken(error)
        return fault_response(
            INTERNAL_ERROR, f"the node's log has the details under the reference {reference}", call.id
        )


def usage(params: Any) -> str:
    """Format a method's parameter names on one line, for messages and documentation."""
    if isinstance(params, UnionType):
        return " or ".join(usage(params_type) for params_type in get_args(params))
    config = params.__struct_config__
    labels = [f'{config.tag_field} = "{config.tag}"'] if config.tag_field else []
    for field in msgspec.structs.fields(params):
        labels.append(f"`{field.encode_name}`" if field.required else f"`{field.encode_name}` (optional)")
    return "(" + ", ".join(labels) + ")" if labels else "no parameters"


def _parse_params(params_type: Any, arguments: dict[str, Any] | list[Any]) -> Any:
    """Convert named or positional parameters to their Struct. Raises msgspec.ValidationError."""
    if isinstance(arguments, list):
        if isinstance(params_type, UnionType):
            raise msgspec.ValidationError("Expected parameters by name, in an object")
        names = params_type.__struct_encode_fields__
        if len(arguments) > len(names):
            raise msgspec.ValidationError(
                f"{len(arguments)} positional parameters; at most {len(names)} are taken"
            )
        arguments = dict(zip(names, arguments, strict=False))
    params = from_json_value(arguments, params_type)
    if problem := value_problem(params):
        raise msgspec.ValidationError(f"A parameter {problem}")
    return params


def _printable(text: str) -> str:
    return "".join(
        character if character.isprintable() else "\N{REPLACEMENT CHARACTER}"
        for character in text[:MESSAGE_CHARS_MAX]
    )
