"""`POST /staff/note-categories` suggests the sensitivity categories of a note that a clinician is writing."""

from __future__ import annotations

import asyncio
import base64
from typing import Annotated

import msgspec
from aiohttp import web

from consilium.gateway.protocols.rest.authentication import TokenResolver
from consilium.gateway.protocols.rest.values import private_json_response, read_value
from consilium.gateway.workflows.staff.routes import ROOT, person
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.file_text import TEXT_CHARS_MAX
from consilium.ingest.classification.table import Table


class Draft(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The text of a note. The request names no patient, and the gateway stores nothing."""

    text: Annotated[str, msgspec.Meta(max_length=TEXT_CHARS_MAX)]


def routes(token_resolver: TokenResolver, table: Table) -> list[web.RouteDef]:
    """Return the route. It answers with the categories in which an import would file the text."""

    async def suggest(request: web.Request) -> web.Response:
        await person(request, token_resolver)
        draft = await read_value(request, Draft)
        attachment = {"contentType": "text/plain", "data": base64.b64encode(draft.text.encode()).decode()}
        note = {"resourceType": "DocumentReference", "content": [{"attachment": attachment}]}
        (classification,) = await asyncio.to_thread(classify, [SourcedResource(None, note)], table)
        return private_json_response({"categories": classification.names})

    return [web.post(f"{ROOT}/note-categories", suggest)]
