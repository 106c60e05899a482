"""Optional OpenTelemetry traces. Without `exporting`, spans cost nothing and the library is not imported.

Callers put only route templates, counts, heights and error codes into a span. An exception contributes its code or its
type, and never its message, because that could quote patient data.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import TYPE_CHECKING, Final, TypeAlias

from consilium import __version__
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from opentelemetry.trace import Tracer

Attributes: TypeAlias = dict[str, str | int]

FOLLOWED_MAX: Final = 1_024
FOLLOW_TIMEOUT_S: Final = 600.0
EXPORT_TIMEOUT_S: Final = 3

_tracer: Tracer | None = None
_follow_tasks: set[asyncio.Task[None]] = set()


@asynccontextmanager
async def exporting(url: str, service: str) -> AsyncIterator[None]:
    """Send this process's spans to an OTLP/HTTP collector while the block runs. An empty URL disables tracing.

    Raises:
        Refused: `config.invalid_value` if the extra `tracing` is not installed.
    """
    global _tracer
    if not url:
        yield
        return
    try:
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
        from opentelemetry.sdk.resources import Resource
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor
    except ImportError:
        raise Refused(
            "config.invalid_value", "[telemetry] traces_url needs OpenTelemetry: install the extra `tracing`"
        ) from None
    resource = Resource.create({"service.name": service, "service.version": __version__})
    provider = TracerProvider(resource=resource, shutdown_on_exit=False)
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(url, timeout=EXPORT_TIMEOUT_S)))
    _tracer = provider.get_tracer("consilium")
    try:
        yield
    finally:
        for task in _follow_tasks:
            task.cancel()
        await asyncio.gather(*_follow_tasks, return_exceptions=True)
        _tracer = None
        await asyncio.to_thread(provider.shutdown)


@contextmanager
def span(name: str, *, headers: Mapping[str, str] | None = None) -> Iterator[Attributes]:
    """Trace a block, and yield a dictionary for its attributes. `error.type` marks the span as failed.

    With the `headers` of a request, this is a server span that continues the caller's `traceparent`.
    """
    attributes: Attributes = {}
    if _tracer is None:
        yield attributes
        return
    from opentelemetry.trace import SpanKind, StatusCode
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    parent, kind = None, SpanKind.INTERNAL
    if (
        headers is not None
    ):  # `tracestate` and `baggage` are the caller's free text, so they are not exported.
        parent = TraceContextTextMapPropagator().extract({"traceparent": headers.get("traceparent", "")})
        kind = SpanKind.SERVER
    with _tracer.start_as_current_span(
        name, parent, kind, record_exception=False, set_status_on_exception=False
    ) as active_span:
        try:
            yield attributes
        except BaseException as error:
            attributes["error.type"] = error.code if isinstance(error, Refused) else type(error).__name__
            raise
        finally:
            active_span.set_attributes(attributes)
            if "error.type" in attributes:
                active_span.set_status(StatusCode.ERROR)


def follow(name: str, wait: Callable[[], Awaitable[Attributes]]) -> None:
    """Trace work that outlasts the current span, until `wait` returns its attributes.

    Beyond FOLLOWED_MAX such spans at a time, the work is not traced.
    """
    if _tracer is None or len(_follow_tasks) >= FOLLOWED_MAX:
        return

    async def traced() -> None:
        with suppress(Refused, TimeoutError), span(name) as attributes:
            async with asyncio.timeout(FOLLOW_TIMEOUT_S):
                attributes |= await wait()

    task = asyncio.create_task(traced(), name="tracing.follow")
    _follow_tasks.add(task)
    task.add_done_callback(_follow_tasks.discard)
