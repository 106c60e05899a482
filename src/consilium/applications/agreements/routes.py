"""The HTTP routes behind the staff portal's page. Every write is made in the institution's name."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Struct

from consilium.appkit import Context, Request, Role, Route, Routes, hooks
from consilium.applications.agreements import client
from consilium.applications.agreements.client import inputs
from consilium.applications.agreements.contract import model
from consilium.applications.agreements.contract.template import Template
from consilium.applications.agreements.formats import source
from consilium.applications.agreements.model import analysis, sentences
from consilium.applications.agreements.workflows import details
from consilium.client import institutions_of
from consilium.ledger.api import codec

Id = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{32}$", max_length=32)]


class TemplateText(Struct, forbid_unknown_fields=True):
    """A template as TOML."""

    text: str


class Proposal(TemplateText, forbid_unknown_fields=True):
    """A proposal. `terms` are decimal text, and amounts are in the currency with the code `currency`."""

    parties: dict[str, Id]
    end_ms: codec.Uint
    terms: dict[str, str] = {}
    currency: str | None = None
    replaces: Id | None = None


class Move(Struct, forbid_unknown_fields=True):
    """A transition. `moves` is the number of moves that the sender has seen, and `attestations` lists ids."""

    transition: str
    moves: codec.Uint
    arguments: dict[str, int] = {}
    attestations: str = ""


class Options(Struct):
    """What a proposal can use: the bundled templates' TOML by title, the institutions and the currencies."""

    templates: dict[str, str]
    institutions: list[str]
    currencies: list[str]


class Explanation(Struct):
    """A valid template with its terms' defaults. The default of an amount of money is None."""

    title: str
    roles: list[str]
    terms: dict[str, int | None]
    sentences: list[str]
    warnings: list[str]


def _id(request: Request) -> bytes:
    if not re.fullmatch(r"[0-9a-f]{32}", request.path["id"]):
        raise model.UNKNOWN("the id must have 32 hexadecimal digits")
    return bytes.fromhex(request.path["id"])


def _template(text: str) -> Template:
    return source.parse(Path("template"), text.encode()).checked()


async def _details(context: Context, identifier: bytes) -> details.Details:
    session = context.session
    return await details.details(session, await client.agreement(session, identifier), session.identity)


async def list_agreements(context: Context, request: Request) -> list[details.Summary]:
    return [
        details.summary(one, context.session.identity) for one in await client.agreements(context.session)
    ]


async def show(context: Context, request: Request) -> details.Details:
    return await _details(context, _id(request))


async def proposal_options(context: Context, request: Request) -> Options:
    files = await asyncio.to_thread(lambda: [source.read(name) for name in source.BUNDLED])
    prices = await hooks.PRICES.provider()(context.session)
    institutions = [one.hex() for one in await institutions_of(context.session.rpc)]
    codes = sorted({one.code for one in prices.values()})
    return Options({one.template.title: one.file.text for one in files}, institutions, codes)


async def explain(context: Context, request: Request) -> Explanation:
    template = await asyncio.to_thread(_template, request.value.text)
    amounts = [one.amount for one in template.payments]
    terms = {
        one.name: None if one.name in amounts else one.initial
        for one in template.variables
        if one.name in template.terms
    }
    warnings = [one.reason for one in await asyncio.to_thread(analysis.findings, template)]
    return Explanation(template.title, list(template.roles), terms, sentences.explain(template), warnings)


async def propose(context: Context, request: Request) -> details.Details:
    body: Proposal = request.value
    session, made = context.session, context.stable_secret("agreement")[:16]
    template = await asyncio.to_thread(_template, body.text)
    terms, currency = await inputs.typed_terms(session, template, body.terms, body.currency)
    parties = {role: bytes.fromhex(who) for role, who in body.parties.items()}
    old = bytes.fromhex(body.replaces) if body.replaces else None
    await context.once(
        "propose",
        lambda keep: client.propose(
            session,
            template,
            parties,
            body.end_ms,
            terms=terms,
            currency=currency,
            replaces=old,
            identifier=made,
            keep=keep,
        ),
    )
    return await _details(context, made)


async def sign(context: Context, request: Request) -> details.Details:
    await context.once("sign", lambda keep: client.sign(context.session, _id(request), keep=keep))
    return await show(context, request)


async def decline(context: Context, request: Request) -> details.Details:
    await context.once("decline", lambda keep: client.decline(context.session, _id(request), keep=keep))
    return await show(context, request)


async def move(context: Context, request: Request) -> details.Details:
    body: Move = request.value
    given = (
        context.session,
        _id(request),
        body.transition,
        body.arguments,
        inputs.attestation_ids(body.attestations),
    )
    await context.once("move", lambda keep: client.move(*given, moves=body.moves, keep=keep))
    return await show(context, request)


async def settle(context: Context, request: Request) -> details.Details:
    await client.settle(context.session, _id(request))
    return await show(context, request)


_ONE: Final = details.Details
ROUTES: Final = Routes(
    permissions={
        "read": "Read the institution's agreements.",
        "sign": "Propose, sign and decline agreements. A signature can put the institution's money in escrow.",
        "move": "Make transitions and settle payments.",
    },
    roles={
        "contract-manager": Role("Contract manager", ("read", "sign", "move")),
        "contract-clerk": Role("Contract clerk", ("read", "move")),
    },
    statuses={model.UNKNOWN.code: 404, model.NOT_A_PARTY.code: 403, model.WRONG_STATE.code: 409},
    routes=(
        Route(
            "GET", "agreements", list_agreements, "read", "List agreements.", returns=list[details.Summary]
        ),
        Route("GET", "agreements/{id}", show, "read", "Show an agreement.", returns=_ONE),
        Route("GET", "options", proposal_options, "sign", "List what a proposal can use.", returns=Options),
        Route(
            "POST",
            "explanations",
            explain,
            "sign",
            "Check a template.",
            body=TemplateText,
            returns=Explanation,
        ),
        Route(
            "POST",
            "agreements",
            propose,
            "sign",
            "Propose an agreement.",
            body=Proposal,
            returns=_ONE,
            status=201,
        ),
        Route("POST", "agreements/{id}/sign", sign, "sign", "Sign a proposal.", returns=_ONE),
        Route("POST", "agreements/{id}/decline", decline, "sign", "Decline a proposal.", returns=_ONE),
        Route("POST", "agreements/{id}/moves", move, "move", "Make a transition.", body=Move, returns=_ONE),
        Route("POST", "agreements/{id}/settle", settle, "move", "Collect or return payments.", returns=_ONE),
    ),
)
