"""Parse and serialise FHIR R4 Subscription resources, whose `criteria` is a topic of the backport or a plain R4 search.

Source: Subscriptions R5 Backport 1.1.0, StructureDefinition-backport-subscription.html; FHIR R4 subscription.html.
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
from consilium.gateway.protocols.rest.responses import JSON_TYPES, XML_TYPES
from consilium.gateway.protocols.search.criteria import parse_criteria
from consilium.gateway.protocols.search.query import Query, parse, patients_of, types_of
from consilium.gateway.protocols.subscriptions.topics import (
    ACCESS,
    CHART_TOPICS,
    CONSENT,
    RECORD,
    TOPICS,
    Topic,
)
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.validation.periods import moment
from consilium.ledger.errors import Refused

DEFINITIONS: Final = "http://hl7.org/fhir/uv/subscriptions-backport/StructureDefinition/"
PROFILE: Final = f"{DEFINITIONS}backport-subscription"
FILTER: Final = f"{DEFINITIONS}backport-filter-criteria"
CONTENT: Final = f"{DEFINITIONS}backport-payload-content"
HEARTBEAT: Final = f"{DEFINITIONS}backport-heartbeat-period"
TIMEOUT: Final = f"{DEFINITIONS}backport-timeout"
MAX_COUNT: Final = f"{DEFINITIONS}backport-max-count"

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

CACHE_SIZE: Final = 5_000

LIST_PARAMETER: Final = "patient:in"
_LIST_REFERENCE: Final = re.compile(r"(Group|List)/([A-Za-z0-9.-]{1,64})")
_HEADER: Final = re.compile(r"([!#$%&'*+.^_`|~0-9A-Za-z-]+): ?([\x20-\x7e]*)")
_RESERVED_HEADERS: Final = frozenset(
    {"connection", "content-length", "content-type", "expect", "host", "te", "trailer", "transfer-encoding"}
    | {"upgrade"}
)
"""Transport headers that a subscriber may not set."""


class SubscriptionSettings(msgspec.Struct, frozen=True):
    """A subscription's settings.

    `filters` are searches such as `Observation?patient=Patient/…`; if empty, the whole topic matches. A
    `heartbeat_s` of 0 disables heartbeats. `headers` are sent with each webhook request, as `Name: value`.

    If `criteria` is a plain R4 search, `plain_type` is its resource type and `filters` has the search. `payload` is
    then the media type in which resources are sent, or empty.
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
    plain_type: str = ""
    payload: str = ""


def read(resource: Any) -> SubscriptionSettings:
    """Parse a Subscription. Raises Refused `gateway.bad_request` with the element, or `search.*` for a filter."""
    if not isinstance(resource, Mapping) or resource.get("resourceType") != "Subscription":
        raise Refused("gateway.bad_request", "the body is not a Subscription")
    channel = resource.get("channel")
    if not isinstance(channel, Mapping) or channel.get("type") not in (HOOK, WEBSOCKET):
        raise _bad_element("channel.type", f"expected {HOOK} or {WEBSOCKET}")
    is_hook = channel["type"] == HOOK
    settings = SubscriptionSettings(
        topic=text(resource.get("criteria")),
        endpoint=_bounded_text(channel.get("endpoint"), "channel.endpoint", ENDPOINT_CHARS_MAX)
        if is_hook
        else "",
        filters=tuple(
            text(filter_value) for filter_value in _extension_values(resource.get("_criteria"), FILTER)
        ),
        headers=_headers(channel.get("header", [])) if is_hook else (),
        heartbeat_s=_number(channel, HEARTBEAT, (HEARTBEAT_S_MIN, HEARTBEAT_S_MAX), 0),
        answer_s=_number(channel, TIMEOUT, (1, ANSWER_S_MAX), ANSWER_S_MAX),
        events_at_once=_number(channel, MAX_COUNT, (1, EVENTS_AT_ONCE_MAX), EVENTS_AT_ONCE_MAX),
        end_ms=_end(resource.get("end")),
        reason=_bounded_text(resource.get("reason", ""), "reason", REASON_CHARS_MAX),
        channel=channel["type"],
    )
    settings = _with_topic(settings, channel) if settings.topic in TOPICS else _with_search(settings, channel)
    queries(settings)
    lists_of(settings)
    return settings


def _with_topic(settings: SubscriptionSettings, channel: Mapping[str, Any]) -> SubscriptionSettings:
    if channel.get("payload", "application/fhir+json") not in ("application/fhir+json", "application/json"):
        raise _bad_element("channel.payload", "expected application/fhir+json")
    content = _extension_values(channel.get("_payload"), CONTENT) or [EMPTY]
    if content[0] not in (EMPTY, ID_ONLY, FULL):
        raise _bad_element("channel.payload.extension", f"expected {EMPTY}, {ID_ONLY} or {FULL}")
    if len(settings.filters) > FILTERS_MAX:
        raise _bad_element(
            "criteria.extension", f"{len(settings.filters)} filters; the limit is {FILTERS_MAX}"
        )
    for filter_text in settings.filters:
        for name, value in parse_qsl(filter_text.partition("?")[2], keep_blank_values=True):
            if not value:  # A search ignores such a parameter, so `patient=` would select all patients.
                raise _bad_element("criteria.extension", f"{name[:60]} has no value")
    return msgspec.structs.replace(settings, content=content[0])


def _with_search(settings: SubscriptionSettings, channel: Mapping[str, Any]) -> SubscriptionSettings:
    """Complete the settings of a plain R4 subscription. Its search `criteria` arrives in `settings.topic`."""
    criteria = settings.topic
    if not criteria.partition("?")[0].isalpha():
        raise _bad_element(
            "criteria", f"expected a search such as Observation?status=final, or a topic: {', '.join(TOPICS)}"
        )
    resource_type = parse_criteria(criteria, "Subscription.criteria").type
    if resource_type in ("Consent", "Subscription"):
        raise _bad_element(
            "criteria",
            f"a search for {resource_type} is not supported; {CONSENT.url} reports proposed consents",
        )
    content = _extension_values(channel.get("_payload"), CONTENT)
    for url, extension_value in (
        (FILTER, settings.filters),
        (HEARTBEAT, settings.heartbeat_s),
        (CONTENT, content),
    ):
        if extension_value:
            raise _bad_element(
                "criteria", f"the extension {url.rpartition('/')[2]} needs a topic, not a search"
            )
    payload = channel.get("payload", "")
    if payload not in ("", *JSON_TYPES, *XML_TYPES):
        raise _bad_element(
            "channel.payload", "expected application/fhir+json, application/fhir+xml or no payload"
        )
    payload = payload if settings.channel == HOOK else ""  # A WebSocket's `ping` has no payload.
    return msgspec.structs.replace(
        settings,
        topic=(ACCESS if resource_type in ACCESS.types else RECORD).url,
        filters=(criteria,),
        content=FULL if payload else EMPTY,
        events_at_once=1,
        plain_type=resource_type,
        payload=payload,
    )


def queries(settings: SubscriptionSettings, base: str = "", now_ms: int = 0) -> list[Query]:
    """Parse a subscription's filters as queries. Raises the same errors as `read`."""
    topic, parsed_queries = TOPICS[settings.topic], []
    for filter_text in settings.filters:
        resource_type, _, query_string = filter_text.partition("?")
        if (topic.types and resource_type not in topic.types) or not resource_type.isalpha():
            raise _bad_element(
                "criteria.extension",
                f"expected a filter such as {min(topic.types or ['Observation'])}?patient=ID",
            )
        parameters = parse_qsl(query_string, keep_blank_values=True)
        parameters = [(name, value) for name, value in parameters if name != LIST_PARAMETER]
        parsed_queries.append(parse(resource_type, parameters, base=base, now_ms=now_ms))
    return parsed_queries


@lru_cache(maxsize=CACHE_SIZE)
def lists_of(settings: SubscriptionSettings) -> frozenset[tuple[str, str]]:
    """Return the type and id of each patient list in the filters. Raises the same errors as `read`.

    All filters must name the same lists, because membership is checked once, when the event occurs.
    """
    values_per_filter = {
        tuple(value for name, value in parse_qsl(filter_text.partition("?")[2]) if name == LIST_PARAMETER)
        for filter_text in settings.filters
    }
    if not any(values_per_filter):
        return frozenset()
    if settings.topic not in CHART_TOPICS:
        raise _bad_element("criteria.extension", f"this topic does not support {LIST_PARAMETER}")
    values = values_per_filter.pop()
    if values_per_filter or len(values) > 1:
        raise _bad_element("criteria.extension", f"each filter needs the same {LIST_PARAMETER}, exactly once")
    matches = [_LIST_REFERENCE.fullmatch(reference) for reference in values[0].split(",")]
    if not all(matches) or len(matches) > FILTERS_MAX:
        raise _bad_element(
            "criteria.extension",
            f"{LIST_PARAMETER}: expected at most {FILTERS_MAX} references such as Group/ID or List/ID",
        )
    return frozenset((match[1], match[2]) for match in matches if match)


def missing_scopes(query: Query, requester: FhirRequester) -> list[str]:
    """Return the types whose content a filter's chains would reveal, but that the requester may not read or search."""
    chained_types = types_of(query) - {query.type}
    return sorted(
        resource_type
        for resource_type in chained_types
        if not (requester.scopes.may("r", resource_type) or requester.scopes.may("s", resource_type))
    )


@lru_cache(maxsize=CACHE_SIZE)
def patients(
    settings: SubscriptionSettings, launch_patient: bytes | None, base: str = ""
) -> frozenset[bytes] | None:
    """Return the patients that a subscription covers, or None for all. `launch_patient` is the launch patient, if any.

    Raises:
        Refused: `gateway.bad_request` if the topic needs a patient and none is given, or `gateway.denied`.
    """
    topic, patients_per_filter = (
        TOPICS[settings.topic],
        [frozenset(patients_of(query)) for query in queries(settings, base)],
    )
    covers_everyone = not patients_per_filter or not all(patients_per_filter)
    if launch_patient is not None:
        if not covers_everyone and launch_patient not in frozenset().union(*patients_per_filter):
            raise Refused("gateway.denied")
        return frozenset({launch_patient})
    if covers_everyone and topic.needs_patient:
        element_path = "criteria" if settings.plain_type else "criteria.extension"
        raise _bad_element(element_path, f"name the patient: {min(topic.types)}?patient=ID")
    return None if covers_everyone else frozenset().union(*patients_per_filter)


def to_resource(
    settings: SubscriptionSettings, subscription_id: str, status: str, error: str
) -> dict[str, Any]:
    """Return the Subscription resource. Its headers are omitted because they may contain credentials."""
    resource: dict[str, Any] = {
        "resourceType": "Subscription",
        "id": subscription_id,
        "status": status,
        **({} if settings.end_ms is None else {"end": instant(settings.end_ms)}),
        "reason": settings.reason or topic_name(TOPICS[settings.topic]),
        **({"error": error} if error else {}),
    }
    channel = {"type": settings.channel, **({"endpoint": settings.endpoint} if settings.endpoint else {})}
    if settings.plain_type:
        criteria = next(
            iter(settings.filters), settings.plain_type
        )  # An erasure removes a search that names the patient.
        payload = {"payload": settings.payload} if settings.payload else {}
        return resource | {"criteria": criteria, "channel": channel | payload}
    extensions = [
        {"url": TIMEOUT, "valueUnsignedInt": settings.answer_s},
        {"url": MAX_COUNT, "valuePositiveInt": settings.events_at_once},
    ]
    if settings.heartbeat_s:
        extensions.insert(0, {"url": HEARTBEAT, "valueUnsignedInt": settings.heartbeat_s})
    resource |= {"meta": {"profile": [PROFILE]}, "criteria": settings.topic}
    if settings.filters:
        resource["_criteria"] = {
            "extension": [{"url": FILTER, "valueString": filter_text} for filter_text in settings.filters]
        }
    resource["channel"] = {
        "extension": extensions,
        **channel,
        "payload": "application/fhir+json",
        "_payload": {"extension": [{"url": CONTENT, "valueCode": settings.content}]},
    }
    return resource


def topic_name(topic: Topic) -> str:
    """Return the default `reason` for a subscription to this topic."""
    return f"news of {topic.url.rpartition(':')[2]}"


def instant(time_ms: int) -> str:
    """Format a time as a FHIR instant."""
    return datetime.fromtimestamp(time_ms / 1_000, UTC).isoformat(timespec="milliseconds")


def _extension_values(element: Any, url: str) -> list[Any]:
    """Return the values of an element's extensions with this URL."""
    extensions = element.get("extension") if isinstance(element, Mapping) else None
    return [
        value
        for extension in parts(extensions)
        if extension.get("url") == url
        for name, value in extension.items()
        if name.startswith("value")
    ]


def _number(channel: Mapping[str, Any], url: str, bounds: tuple[int, int], default: int) -> int:
    minimum, maximum = bounds
    for value in _extension_values(channel, url):
        if type(value) is not int or not minimum <= value <= maximum:
            raise _bad_element(
                "channel.extension", f"{url.rpartition('/')[2]}: expected {minimum} to {maximum}"
            )
        return value
    return default


def _headers(headers: Any) -> tuple[str, ...]:
    if not isinstance(headers, Sequence) or isinstance(headers, str) or len(headers) > HEADERS_MAX:
        raise _bad_element("channel.header", f"expected a list of at most {HEADERS_MAX}")
    for header in headers:
        match = (
            _HEADER.fullmatch(header) if isinstance(header, str) and len(header) <= HEADER_CHARS_MAX else None
        )
        if match is None or match[1].lower() in _RESERVED_HEADERS:
            raise _bad_element("channel.header", "expected a header such as `Authorization: Bearer …`")
    return tuple(headers)


def split_header(header: str) -> tuple[str, str]:
    """Split a validated header into its name and value."""
    name, _, value = header.partition(":")
    return name, value.strip()


def _end(end_value: Any) -> int | None:
    if end_value is None:
        return None
    try:
        return moment(text(end_value)).start_ms
    except ValueError, OverflowError:
        raise _bad_element("end", "expected a time") from None


def _bounded_text(value: Any, element_path: str, chars_max: int) -> str:
    if not isinstance(value, str) or len(value) > chars_max:
        raise _bad_element(element_path, f"expected a text of at most {chars_max} characters")
    return value


def _bad_element(element_path: str, reason: str) -> Refused:
    return Refused("gateway.bad_request", f"Subscription.{element_path}: {reason}")
