"""Parse and serialise FHIR R4 Subscription resources with the backport's extensions.

Source: Subscriptions R5 Backport 1.1.0, StructureDefinition-backport-subscription.html.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any, Final
from urllib.parse import parse_qsl

import msgspec

from consilium.formats.fhir.values import parts, text
from consilium.gateway.search.query import Query, parse, patients_of
from consilium.gateway.subscriptions.topics import TOPICS, Topic
from consilium.ingest.validation.periods import moment
from consilium.ledger.errors import Refused

DEFINITIONS: Final = "http://hl7.org/fhir/uv/subscriptions-backport/StructureDefinition/"
PROFILE: Final = f"{DEFINITIONS}backport-subscription"
FILTER: Final = f"{DEFINITIONS}backport-filter-criteria"
CONTENT: Final = f"{DEFINITIONS}backport-payload-content"
HEARTBEAT: Final = f"{DEFINITIONS}backport-heartbeat-period"
TIMEOUT: Final = f"{DEFINITIONS}backport-timeout"
AT_ONCE: Final = f"{DEFINITIONS}backport-max-count"

HOOK, WEBSOCKET = "rest-hook", "websocket"
EMPTY, ID_ONLY, FULL = "empty", "id-only", "full-resource"
FILTERS_MAX: Final = 8
HEADERS_MAX: Final = 16
HEADER_CHARS_MAX: Final = 4_096
ENDPOINT_CHARS_MAX: Final = 2_048
REASON_CHARS_MAX: Final = 1_024
HEARTBEAT_S_MIN: Final = 10
HEARTBEAT_S_MAX: Final = 86_400
ANSWER_S_MAX: Final = 30
"""The maximum timeout for a webhook's response."""
EVENTS_AT_ONCE_MAX: Final = 100
"""The maximum number of events per notification."""

REMEMBERED_MAX: Final = 5_000

_HEADER: Final = re.compile(r"([!#$%&'*+.^_`|~0-9A-Za-z-]+): ?([\x20-\x7e]*)")
_OURS: Final = frozenset(
    {"connection", "content-length", "content-type", "expect", "host", "te", "trailer", "transfer-encoding"}
    | {"upgrade"}
)
"""Transport headers that a subscriber may not set."""


class Asked(msgspec.Struct, frozen=True):
    """A subscription's settings.

    `filters` are searches such as `Observation?patient=Patient/…`; if empty, the whole topic matches. A
    `heartbeat_s` of 0 disables heartbeats. `headers` are sent with each webhook request, as `Name: value`.
    """

    topic: str
    endpoint: str
    content: str = EMPTY
    filters: tuple[str, ...] = ()
    headers: tuple[str, ...] = ()
    heartbeat_s: int = 0
    answer_s: int = ANSWER_S_MAX
    events_at_once: int = EVENTS_AT_ONCE_MAX
    end_ms: int | None = None
    reason: str = ""
    channel: str = HOOK


def read(resource: Any) -> Asked:
    """Parse a Subscription. Raises Refused `gateway.bad_request` with the element, or `search.*` for a filter."""
    if not isinstance(resource, Mapping) or resource.get("resourceType") != "Subscription":
        raise Refused("gateway.bad_request", "the body is not a Subscription")
    topic = TOPICS.get(text(resource.get("criteria")))
    if topic is None:
        raise _bad("criteria", f"expected a topic: {', '.join(TOPICS)}")
    channel = resource.get("channel")
    if not isinstance(channel, Mapping) or channel.get("type") not in (HOOK, WEBSOCKET):
        raise _bad("channel.type", f"expected {HOOK} or {WEBSOCKET}")
    is_hook = channel["type"] == HOOK
    if channel.get("payload", "application/fhir+json") not in ("application/fhir+json", "application/json"):
        raise _bad("channel.payload", "expected application/fhir+json")
    content = _extended(channel.get("_payload"), CONTENT) or [EMPTY]
    if content[0] not in (EMPTY, ID_ONLY, FULL):
        raise _bad("channel.payload.extension", f"expected {EMPTY}, {ID_ONLY} or {FULL}")
    filters = tuple(text(one) for one in _extended(resource.get("_criteria"), FILTER))
    if len(filters) > FILTERS_MAX:
        raise _bad("criteria.extension", f"{len(filters)} filters; the limit is {FILTERS_MAX}")
    asked = Asked(
        topic=topic.url,
        endpoint=_short(channel.get("endpoint"), "channel.endpoint", ENDPOINT_CHARS_MAX) if is_hook else "",
        content=content[0],
        filters=filters,
        headers=_headers(channel.get("header", [])) if is_hook else (),
        heartbeat_s=_number(channel, HEARTBEAT, (HEARTBEAT_S_MIN, HEARTBEAT_S_MAX), 0),
        answer_s=_number(channel, TIMEOUT, (1, ANSWER_S_MAX), ANSWER_S_MAX),
        events_at_once=_number(channel, AT_ONCE, (1, EVENTS_AT_ONCE_MAX), EVENTS_AT_ONCE_MAX),
        end_ms=_end(resource.get("end")),
        reason=_short(resource.get("reason", ""), "reason", REASON_CHARS_MAX),
        channel=channel["type"],
    )
    queries(asked)
    return asked


def queries(asked: Asked, base: str = "", now_ms: int = 0) -> list[Query]:
    """Parse a subscription's filters as queries. Raises the same errors as `read`."""
    topic, found = TOPICS[asked.topic], []
    for one in asked.filters:
        kind, _, given = one.partition("?")
        if (topic.types and kind not in topic.types) or not kind.isalpha():
            raise _bad(
                "criteria.extension",
                f"expected a filter such as {min(topic.types or ['Observation'])}?patient=ID",
            )
        found.append(parse(kind, parse_qsl(given, keep_blank_values=True), base=base, now_ms=now_ms))
    return found


@lru_cache(maxsize=REMEMBERED_MAX)
def patients(asked: Asked, launched_for: bytes | None, base: str = "") -> frozenset[bytes] | None:
    """Return the patients that a subscription covers, or None for all. `launched_for` is the launch patient, if any.

    Raises:
        Refused: `gateway.bad_request` if the topic needs a patient and none is given, or `gateway.denied`.
    """
    topic, named = TOPICS[asked.topic], [frozenset(patients_of(one)) for one in queries(asked, base)]
    everybody = not named or not all(named)
    if launched_for is not None:
        if not everybody and launched_for not in frozenset().union(*named):
            raise Refused("gateway.denied")
        return frozenset({launched_for})
    if everybody and topic.named:
        raise _bad("criteria.extension", f"name the patient: {min(topic.types)}?patient=ID")
    return None if everybody else frozenset().union(*named)


def written(asked: Asked, identifier: str, status: str, error: str) -> dict[str, Any]:
    """Return the Subscription resource. Its headers are omitted because they may contain credentials."""
    extensions = [
        {"url": TIMEOUT, "valueUnsignedInt": asked.answer_s},
        {"url": AT_ONCE, "valuePositiveInt": asked.events_at_once},
    ]
    if asked.heartbeat_s:
        extensions.insert(0, {"url": HEARTBEAT, "valueUnsignedInt": asked.heartbeat_s})
    found: dict[str, Any] = {
        "resourceType": "Subscription",
        "id": identifier,
        "meta": {"profile": [PROFILE]},
        "status": status,
        "reason": asked.reason or topic_name(TOPICS[asked.topic]),
        "criteria": asked.topic,
    }
    if asked.filters:
        found["_criteria"] = {"extension": [{"url": FILTER, "valueString": one} for one in asked.filters]}
    if asked.end_ms is not None:
        found["end"] = instant(asked.end_ms)
    if error:
        found["error"] = error
    found["channel"] = {
        "extension": extensions,
        "type": asked.channel,
        **({"endpoint": asked.endpoint} if asked.endpoint else {}),
        "payload": "application/fhir+json",
        "_payload": {"extension": [{"url": CONTENT, "valueCode": asked.content}]},
    }
    return found


def topic_name(topic: Topic) -> str:
    """Return the default `reason` for a subscription to this topic."""
    return f"news of {topic.url.rpartition(':')[2]}"


def instant(time_ms: int) -> str:
    """Format a time as a FHIR instant."""
    return datetime.fromtimestamp(time_ms / 1_000, UTC).isoformat(timespec="milliseconds")


def _extended(element: Any, url: str) -> list[Any]:
    """Return the values of an element's extensions with this URL."""
    found = element.get("extension") if isinstance(element, Mapping) else None
    return [
        value
        for one in parts(found)
        if one.get("url") == url
        for name, value in one.items()
        if name.startswith("value")
    ]


def _number(channel: Mapping[str, Any], url: str, bounds: tuple[int, int], default: int) -> int:
    least, most = bounds
    for value in _extended(channel, url):
        if type(value) is not int or not least <= value <= most:
            raise _bad("channel.extension", f"{url.rpartition('/')[2]}: expected {least} to {most}")
        return value
    return default


def _headers(given: Any) -> tuple[str, ...]:
    if not isinstance(given, Sequence) or isinstance(given, str) or len(given) > HEADERS_MAX:
        raise _bad("channel.header", f"expected a list of at most {HEADERS_MAX}")
    for one in given:
        found = _HEADER.fullmatch(one) if isinstance(one, str) and len(one) <= HEADER_CHARS_MAX else None
        if found is None or found[1].lower() in _OURS:
            raise _bad("channel.header", "expected a header such as `Authorization: Bearer …`")
    return tuple(given)


def split_header(header: str) -> tuple[str, str]:
    """Split a validated header into its name and value."""
    name, _, value = header.partition(":")
    return name, value.strip()


def _end(given: Any) -> int | None:
    if given is None:
        return None
    try:
        return moment(text(given)).start_ms
    except (ValueError, OverflowError):
        raise _bad("end", "expected a time") from None


def _short(given: Any, place: str, chars_max: int) -> str:
    if not isinstance(given, str) or len(given) > chars_max:
        raise _bad(place, f"expected a text of at most {chars_max} characters")
    return given


def _bad(place: str, why: str) -> Refused:
    return Refused("gateway.bad_request", f"Subscription.{place}: {why}")
