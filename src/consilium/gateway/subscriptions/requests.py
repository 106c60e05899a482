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
from consilium.gateway.core.requester import FhirRequester
from consilium.gateway.rest.responses import JSON_TYPES, XML_TYPES
from consilium.gateway.search.criteria import parse_criteria
from consilium.gateway.search.query import Query, parse, patients_of, types_of
from consilium.gateway.subscriptions.topics import ACCESS, CONSENT, RECORD, TOPICS, Topic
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


def read(resource: Any) -> Asked:
    """Parse a Subscription. Raises Refused `gateway.bad_request` with the element, or `search.*` for a filter."""
    if not isinstance(resource, Mapping) or resource.get("resourceType") != "Subscription":
        raise Refused("gateway.bad_request", "the body is not a Subscription")
    channel = resource.get("channel")
    if not isinstance(channel, Mapping) or channel.get("type") not in (HOOK, WEBSOCKET):
        raise _bad("channel.type", f"expected {HOOK} or {WEBSOCKET}")
    is_hook = channel["type"] == HOOK
    asked = Asked(
        topic=text(resource.get("criteria")),
        endpoint=_short(channel.get("endpoint"), "channel.endpoint", ENDPOINT_CHARS_MAX) if is_hook else "",
        filters=tuple(text(one) for one in _extended(resource.get("_criteria"), FILTER)),
        headers=_headers(channel.get("header", [])) if is_hook else (),
        heartbeat_s=_number(channel, HEARTBEAT, (HEARTBEAT_S_MIN, HEARTBEAT_S_MAX), 0),
        answer_s=_number(channel, TIMEOUT, (1, ANSWER_S_MAX), ANSWER_S_MAX),
        events_at_once=_number(channel, AT_ONCE, (1, EVENTS_AT_ONCE_MAX), EVENTS_AT_ONCE_MAX),
        end_ms=_end(resource.get("end")),
        reason=_short(resource.get("reason", ""), "reason", REASON_CHARS_MAX),
        channel=channel["type"],
    )
    asked = _with_topic(asked, channel) if asked.topic in TOPICS else _with_search(asked, channel)
    queries(asked)
    return asked


def _with_topic(asked: Asked, channel: Mapping[str, Any]) -> Asked:
    if channel.get("payload", "application/fhir+json") not in ("application/fhir+json", "application/json"):
        raise _bad("channel.payload", "expected application/fhir+json")
    content = _extended(channel.get("_payload"), CONTENT) or [EMPTY]
    if content[0] not in (EMPTY, ID_ONLY, FULL):
        raise _bad("channel.payload.extension", f"expected {EMPTY}, {ID_ONLY} or {FULL}")
    if len(asked.filters) > FILTERS_MAX:
        raise _bad("criteria.extension", f"{len(asked.filters)} filters; the limit is {FILTERS_MAX}")
    for one in asked.filters:
        for name, value in parse_qsl(one.partition("?")[2], keep_blank_values=True):
            if not value:  # A search ignores such a parameter, so `patient=` would select all patients.
                raise _bad("criteria.extension", f"{name[:60]} has no value")
    return msgspec.structs.replace(asked, content=content[0])


def _with_search(asked: Asked, channel: Mapping[str, Any]) -> Asked:
    """Complete a subscription whose `criteria`, which `asked.topic` still holds, is a plain R4 search."""
    criteria = asked.topic
    if not criteria.partition("?")[0].isalpha():
        raise _bad(
            "criteria", f"expected a search such as Observation?status=final, or a topic: {', '.join(TOPICS)}"
        )
    kind = parse_criteria(criteria, "Subscription.criteria").type
    if kind in ("Consent", "Subscription"):
        raise _bad(
            "criteria", f"a search for {kind} is not supported; {CONSENT.url} reports proposed consents"
        )
    content = _extended(channel.get("_payload"), CONTENT)
    for url, given in ((FILTER, asked.filters), (HEARTBEAT, asked.heartbeat_s), (CONTENT, content)):
        if given:
            raise _bad("criteria", f"the extension {url.rpartition('/')[2]} needs a topic, not a search")
    payload = channel.get("payload", "")
    if payload not in ("", *JSON_TYPES, *XML_TYPES):
        raise _bad("channel.payload", "expected application/fhir+json, application/fhir+xml or no payload")
    payload = payload if asked.channel == HOOK else ""  # A WebSocket's `ping` has no payload.
    return msgspec.structs.replace(
        asked,
        topic=(ACCESS if kind in ACCESS.types else RECORD).url,
        filters=(criteria,),
        content=FULL if payload else EMPTY,
        events_at_once=1,
        plain_type=kind,
        payload=payload,
    )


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


def missing_scopes(query: Query, asker: FhirRequester) -> list[str]:
    """Return the types whose content a filter's chains would reveal, but that the requester may not read or search."""
    chained = types_of(query) - {query.type}
    return sorted(one for one in chained if not (asker.scopes.may("r", one) or asker.scopes.may("s", one)))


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
        place = "criteria" if asked.plain_type else "criteria.extension"
        raise _bad(place, f"name the patient: {min(topic.types)}?patient=ID")
    return None if everybody else frozenset().union(*named)


def written(asked: Asked, identifier: str, status: str, error: str) -> dict[str, Any]:
    """Return the Subscription resource. Its headers are omitted because they may contain credentials."""
    found: dict[str, Any] = {
        "resourceType": "Subscription",
        "id": identifier,
        "status": status,
        **({} if asked.end_ms is None else {"end": instant(asked.end_ms)}),
        "reason": asked.reason or topic_name(TOPICS[asked.topic]),
        **({"error": error} if error else {}),
    }
    channel = {"type": asked.channel, **({"endpoint": asked.endpoint} if asked.endpoint else {})}
    if asked.plain_type:
        criteria = next(
            iter(asked.filters), asked.plain_type
        )  # An erasure removes a search that names the patient.
        payload = {"payload": asked.payload} if asked.payload else {}
        return found | {"criteria": criteria, "channel": channel | payload}
    extensions = [
        {"url": TIMEOUT, "valueUnsignedInt": asked.answer_s},
        {"url": AT_ONCE, "valuePositiveInt": asked.events_at_once},
    ]
    if asked.heartbeat_s:
        extensions.insert(0, {"url": HEARTBEAT, "valueUnsignedInt": asked.heartbeat_s})
    found |= {"meta": {"profile": [PROFILE]}, "criteria": asked.topic}
    if asked.filters:
        found["_criteria"] = {"extension": [{"url": FILTER, "valueString": one} for one in asked.filters]}
    found["channel"] = {
        "extension": extensions,
        **channel,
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
