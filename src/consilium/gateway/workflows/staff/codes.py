"""`POST /staff/codes/_search` suggests codes for an allergy, a problem or a medicine that a clinician is entering."""

from __future__ import annotations

import asyncio
from functools import lru_cache
from typing import Annotated, Final, get_args

import msgspec
from aiohttp import web

from consilium.database.terminology import TableCache
from consilium.formats.terminology import Tables
from consilium.formats.terminology.code_search import CodeIndex, Kind
from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.workflows.staff.routes import ROOT, person

CODINGS_MAX: Final = 8
TEXT_CHARS_MAX: Final = 200


class Search(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the clinician has typed. The request names no patient, and the gateway stores nothing."""

    kind: Kind
    text: Annotated[str, msgspec.Meta(max_length=TEXT_CHARS_MAX)]


def routes(token_resolver: TokenResolver, tables: TableCache | None) -> list[web.RouteDef]:
    """Return the route."""
    index_of = lru_cache(maxsize=len(get_args(Kind)))(CodeIndex)

    async def search(request: web.Request) -> web.Response:
        await person(request, token_resolver)
        query = await read_value(request, Search)
        index = await asyncio.to_thread(index_of, await tables.current() if tables else Tables(), query.kind)
        return private_json_response(
            {"codings": await asyncio.to_thread(index.search, query.text, CODINGS_MAX)}
        )

    return [web.post(f"{ROOT}/codes/_search", search)]
