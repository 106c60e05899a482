"""The query interface of the EPCIS 2.0 REST bindings: events, the top-level resources and named queries."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Annotated, Any, Final, NamedTuple

import msgspec

from consilium.appkit import Response, Route, wall_ms
from consilium.applications.supply.database import event_search, named_queries
from consilium.applications.supply.database.event_search import Page, Position
from consilium.applications.supply.errors import BAD_HEADER, BAD_QUERY, NOT_FOUND, TOO_MANY_EVENTS
from consilium.applications.supply.formats import epcis_writer, event_queries
from consilium.applications.supply.formats.event_bodies import decode, encode
from consilium.applications.supply.formats.event_queries import EventQuery
from consilium.applications.supply.formats.problems import quote_value
from consilium.applications.supply.model.vocabulary import is_uri
from consilium.applications.supply.routes import protocol
from consilium.applications.supply.routes.protocol import PAGING, Call, route
from consilium.formats import read_json

DEFINITION_BYTES_MAX: Final = 64 * 1024
DEFINITION_DEPTH_MAX: Final = 8
SEARCH_TIMEOUT_S: Final = 300.0
"""The timeout of a search. It is long because the first search after a large capture also indexes its events."""
RESOURCES: Final = {
    "eventTypes": ("eventType", "eventType"),
    "epcs": ("epc", "MATCH_anyEPC"),
    "bizSteps": ("bizStep", "EQ_bizStep"),
    "bizLocations": ("bizLocation", "EQ_bizLocation"),
    "readPoints": ("readPoint", "EQ_readPoint"),
    "dispositions": ("disposition", "EQ_disposition"),
}
"""The indexed field of each top-level resource, and the query parameter that selects its events."""

_QUERY_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._~ -]{0,99}")
_Number = Annotated[int, msgspec.Meta(ge=-(2**62), le=2**62)]


class _Token(NamedTuple):
    """The position after a page of events, and the number of events on the pages so far."""

    sort_value: _Number
    sequence: _Number
    returned: _Number


async def _events(call: Call, fixed_parameters: Iterable[tuple[str, str]] = ()) -> Response:
    return await _results(
        call,
        event_queries.parse([*fixed_parameters, *_parameters(call)], _prefixes(call)),
        "SimpleEventQuery",
    )


async def _event(call: Call) -> Response:
    event_id = call.request.path["event_id"]
    if is_uri(event_id):
        page = await call.run(
            event_search.search,
            event_queries.parse([("EQ_eventID", event_id)]),
            None,
            protocol.PAGE_ITEMS_MAX,
        )
        if page.events:
            return await _reply(call, page, "SimpleEventQuery", {})
    raise NOT_FOUND(f"there is no event {quote_value(event_id)}")


async def _results(call: Call, query: EventQuery, query_name: str) -> Response:
    token, page_size = call.position(_Token), call.page_size()
    after_position, returned_count = (Position(*token[:2]), token.returned) if token else (None, 0)
    if query.count_max is not None and token is None:
        await _require_at_most(call, query, query.count_max)
    if query.count_limit is not None:
        page_size = max(0, min(page_size, query.count_limit - returned_count))
    page = await call.run(event_search.search, query, after_position, page_size)
    returned_count += len(page.events)
    is_last = page.after is None or (query.count_limit is not None and returned_count >= query.count_limit)
    return await _reply(
        call, page, query_name, call.next_link(None if is_last else (*(page.after or ()), returned_count))
    )


async def _require_at_most(call: Call, query: EventQuery, count_max: int) -> None:
    after, match_count = None, 0
    while match_count <= count_max:
        page = await call.run(event_search.search, query, after, protocol.PAGE_ITEMS_MAX)
        after, match_count = page.after, match_count + len(page.events)
        if after is None:
            break
    if match_count > count_max:
        raise TOO_MANY_EVENTS(f"maxEventCount: more than {count_max} events match")


async def _reply(call: Call, page: Page, query_name: str, headers: Mapping[str, str]) -> Response:
    wants_links = _wants_links(call)

    def encode_document() -> bytes:
        events = page.events
        if wants_links:
            events = [
                event._replace(fields=epcis_writer.with_digital_links(event.fields)) for event in events
            ]
        return encode(epcis_writer.query_document(events, wall_ms(), query_name))

    epc_format = protocol.DIGITAL_LINKS if wants_links else "Never_Translates"
    return call.reply(
        await asyncio.to_thread(encode_document), headers={**headers, "GS1-EPC-Format": epc_format}
    )


def _wants_links(call: Call) -> bool:
    return call.request.headers.get("gs1-epc-format") == protocol.DIGITAL_LINKS


def _parameters(call: Call) -> list[tuple[str, str]]:
    """Return the query's parameters. A repeated parameter is refused, because it could mean "and" or "or"."""
    values_by_name = {name: values for name, values in call.request.query.items() if name not in PAGING}
    for name, values in values_by_name.items():
        if len(values) > 1:
            raise BAD_QUERY(f"{name}: it is repeated: give it once, and separate its values with |")
    return [(name, values[0]) for name, values in values_by_name.items()]


def _prefixes(call: Call) -> dict[str, str]:
    """Return the namespaces in the header `GS1-Extensions`: `prefix=URI` pairs, or a JSON object."""
    text = call.request.headers.get("gs1-extensions", "").strip()
    try:
        if text.startswith("{"):
            return msgspec.json.decode(text, type=dict[str, str])
        return dict(map(str.strip, pair.split("=", 1)) for pair in text.split(",") if pair.strip())  # type: ignore[misc]
    except ValueError, msgspec.DecodeError:
        raise BAD_HEADER("GS1-Extensions: write it as prefix=URI, with commas between entries") from None


# --- top-level resources ----------------------------------------------------------------------------------------------


async def _resources(call: Call) -> Response:
    return _collection(call, ["capture", "events", *RESOURCES, "queries"], {})


async def _values(call: Call, field: str) -> Response:
    values, position = await call.run(
        event_search.values, field, call.position(bytes) or b"", call.page_size()
    )
    members = epcis_writer.with_digital_links(values) if _wants_links(call) else values
    return _collection(call, members, call.next_link(position))


async def _subresources(call: Call, field: str, parameter: str) -> Response:
    value = call.request.path["value"]
    if not (await call.run(event_search.search, event_queries.parse([(parameter, value)]), None, 1)).events:
        raise NOT_FOUND(f"there is no event with the {field} {quote_value(value)}")
    return _collection(call, ["events"], {})


async def _events_of(call: Call, parameter: str) -> Response:
    return await _events(call, [(parameter, call.request.path["value"])])


def _collection(call: Call, members: list[str], headers: Mapping[str, str]) -> Response:
    return call.reply(
        {"@context": epcis_writer.CONTEXT, "type": "Collection", "member": members}, headers=headers
    )


def _resource_routes() -> Iterator[Route]:
    for path, (field, parameter) in RESOURCES.items():
        summary = f"List the values of {field} in the events."
        yield route(
            "GET", path, partial(_values, field=field), "query", summary, PAGING, timeout_s=SEARCH_TIMEOUT_S
        )
        handler = partial(_subresources, field=field, parameter=parameter)
        yield route("GET", f"{path}/{{value}}", handler, "query", f"List the sub-resources of one {field}.")
        events_handler, summary = (
            partial(_events_of, parameter=parameter),
            f"Query the events with one {field}.",
        )
        yield route(
            "GET",
            f"{path}/{{value}}/events",
            events_handler,
            "query",
            summary,
            None,
            timeout_s=SEARCH_TIMEOUT_S,
        )


# --- named queries ----------------------------------------------------------------------------------------------------


async def _create_query(call: Call) -> Response:
    body = read_json(call.request.body, DEFINITION_DEPTH_MAX, DEFINITION_BYTES_MAX)
    body = body if isinstance(body, dict) else {}
    name, query = body.get("name"), body.get("query")
    if not isinstance(name, str) or not _QUERY_NAME.fullmatch(name):
        raise BAD_QUERY("name: it needs up to 100 letters, digits, spaces and the characters . _ ~ -")
    if not isinstance(query, dict):
        raise BAD_QUERY("query: it must be an object of query parameters")
    for unknown_field in sorted(body.keys() - {"name", "query", "@context"}):
        raise BAD_QUERY(f"{unknown_field}: this field is not supported")
    prefixes = (
        _prefixes(call)
        | _context_prefixes(body.get("@context"))
        | _context_prefixes(query.pop("@context", None))
    )
    definition = {**({"@context": prefixes} if prefixes else {}), "name": name, "query": query}
    event_queries.parse(_stored_parameters(query), prefixes)
    await call.run(named_queries.create, name, encode(definition))
    return call.reply(definition, 201, {"Location": call.url("queries", name)})


async def _list_queries(call: Call) -> Response:
    definitions, position = await call.run(named_queries.page, call.position(bytes) or b"", call.page_size())
    return call.reply(
        [msgspec.Raw(definition) for definition in definitions], headers=call.next_link(position)
    )


async def _read_query(call: Call) -> Response:
    return call.reply(await _definition(call))


async def _delete_query(call: Call) -> Response:
    if not await call.run(named_queries.delete, call.request.path["name"]):
        raise NOT_FOUND(f"there is no query {quote_value(call.request.path['name'])}")
    return call.reply(None, 204)


async def _run_query(call: Call) -> Response:
    definition = await _definition(call)
    query = event_queries.parse(_stored_parameters(definition["query"]), definition.get("@context"))
    return await _results(call, query, definition["name"])


async def _definition(call: Call) -> Any:
    if (raw_definition := await call.run(named_queries.find, call.request.path["name"])) is None:
        raise NOT_FOUND(f"there is no query {quote_value(call.request.path['name'])}")
    return decode(raw_definition)


def _context_prefixes(context: Any) -> dict[str, str]:
    context_objects = [
        context_entry
        for context_entry in (context if isinstance(context, list) else [context])
        if isinstance(context_entry, dict)
    ]
    return {
        prefix: uri
        for context_entry in context_objects
        for prefix, uri in context_entry.items()
        if isinstance(uri, str)
    }


def _stored_parameters(query: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Convert the parameters of a query definition to their form in a URL."""
    for name, value in query.items():
        values = value if isinstance(value, list) else [value]
        if any(isinstance(alternative, list | dict) for alternative in values):
            raise BAD_QUERY(f"{name}: it must be a value or a list of values")
        yield (
            name,
            "|".join(
                ""
                if alternative is None
                else str(alternative).lower()
                if isinstance(alternative, bool)
                else str(alternative)
                for alternative in values
            ),
        )


ROUTES: Final = (
    route("GET", "", _resources, ("capture", "query"), "List the top-level EPCIS resources."),
    route("GET", "events", _events, "query", "Run a SimpleEventQuery.", None, timeout_s=SEARCH_TIMEOUT_S),
    route("GET", "events/{event_id}", _event, "query", "Read an event and its error declaration."),
    *_resource_routes(),
    route(
        "POST",
        "queries",
        _create_query,
        "query",
        "Store a named query.",
        accepts=("application/json", protocol.JSON_LD),
        bytes_max=DEFINITION_BYTES_MAX,
        status=201,
    ),
    route("GET", "queries", _list_queries, "query", "List the named queries.", PAGING),
    route("GET", "queries/{name}", _read_query, "query", "Read a named query."),
    route("DELETE", "queries/{name}", _delete_query, "query", "Delete a named query.", status=204),
    route(
        "GET",
        "queries/{name}/events",
        _run_query,
        "query",
        "Run a named query.",
        PAGING,
        timeout_s=SEARCH_TIMEOUT_S,
    ),
)
