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
    """A request to make a transition.

    `moves` is the number of transitions that the sender has seen, and `attestations` is a list of ids as text.
    """

    transition: str
    moves: codec.Uint
    arguments: dict[str, int] = {}
    attestations: str = ""


class Options(Struct):
    """The choices for a new proposal: the TOML of each bundled template by title, the institutions and the
    currencies.
    """

    templates: dict[str, str]
    institutions: list[str]
    currencies: list[str]


class Explanation(Struct):
    """The description of a valid template. `terms` maps each term to its default, which is None for amounts of
    money.
    """

    title: str
    roles: list[str]
    terms: dict[str, int | None]
    sentences: list[str]
    warnings: list[str]


def _agreement_id(request: Request) -> bytes:
    if not re.fullmatch(r"[0-9a-f]{32}", request.path["id"]):
        raise model.UNKNOWN("the id must have 32 hexadecimal digits")
    return bytes.fromhex(request.path["id"])


def _parse_template(text: str) -> Template:
    return source.parse(Path("template"), text.encode()).checked()


async def _load_details(context: Context, agreement_id: bytes) -> details.Details:
    session = context.session
    return await details.details(session, await client.agreement(session, agreement_id), session.identity)


async def list_agreements(context: Context, request: Request) -> list[details.Summary]:
    return [
        details.summary(agreement, context.session.identity)
        for agreement in await client.agreements(context.session)
    ]


async def show(context: Context, request: Request) -> details.Details:
    return await _load_details(context, _agreement_id(request))


async def proposal_options(context: Context, request: Request) -> Options:
    template_sources = await asyncio.to_thread(lambda: [source.read(name) for name in source.BUNDLED])
    prices = await hooks.PRICES.provider()(context.session)
    institutions = [institution.hex() for institution in await institutions_of(context.session.rpc)]
    codes = sorted({currency.code for currency in prices.values()})
    return Options(
        {template_source.template.title: template_source.file.text for template_source in template_sources},
        institutions,
        codes,
    )


async def explain(context: Context, request: Request) -> Explanation:
    template = await asyncio.to_thread(_parse_template, request.value.text)
    amount_names = [payment.amount for payment in template.payments]
    terms = {
        variable.name: None if variable.name in amount_names else variable.initial
        for variable in template.variables
        if variable.name in template.terms
    }
    warnings = [finding.reason for finding in await asyncio.to_thread(analysis.findings, template)]
    return Explanation(template.title, list(template.roles), terms, sentences.explain(template), warnings)


async def propose(context: Context, request: Request) -> details.Details:
    body: Proposal = request.value
    session, agreement_id = context.session, context.stable_secret("agreement")[:16]
    template = await asyncio.to_thread(_parse_template, body.text)
    terms, currency_id = await inputs.parse_terms(session, template, body.terms, body.currency)
    parties = {role: bytes.fromhex(identity_hex) for role, identity_hex in body.parties.items()}
    amended_id = bytes.fromhex(body.replaces) if body.replaces else None
    await context.once(
        "propose",
        lambda keep: client.propose(
            session,
            template,
            parties,
            body.end_ms,
            terms=terms,
            currency=currency_id,
            replaces=amended_id,
            identifier=agreement_id,
            keep=keep,
        ),
    )
    return await _load_details(context, agreement_id)


async def sign(context: Context, request: Request) -> details.Details:
    await context.once("sign", lambda keep: client.sign(context.session, _agreement_id(request), keep=keep))
    return await show(context, request)


async def decline(context: Context, request: Request) -> details.Details:
    await context.once(
        "decline", lambda keep: client.decline(context.session, _agreement_id(request), keep=keep)
    )
    return await show(context, request)


async def move(context: Context, request: Request) -> details.Details:
    body: Move = request.value
    move_arguments = (
        context.session,
        _agreement_id(request),
        body.transition,
        body.arguments,
        inputs.attestation_ids(body.attestations),
    )
    await context.once("move", lambda keep: client.move(*move_arguments, moves=body.moves, keep=keep))
    return await show(context, request)


async def settle(context: Context, request: Request) -> details.Details:
    await client.settle(context.session, _agreement_id(request))
    return await show(context, request)


_DETAILS: Final = details.Details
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
        Route("GET", "agreements/{id}", show, "read", "Show an agreement.", returns=_DETAILS),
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
            returns=_DETAILS,
            status=201,
        ),
        Route("POST", "agreements/{id}/sign", sign, "sign", "Sign a proposal.", returns=_DETAILS),
        Route("POST", "agreements/{id}/decline", decline, "sign", "Decline a proposal.", returns=_DETAILS),
        Route(
            "POST", "agreements/{id}/moves", move, "move", "Make a transition.", body=Move, returns=_DETAILS
        ),
        Route(
            "POST", "agreements/{id}/settle", settle, "move", "Collect or return payments.", returns=_DETAILS
        ),
    ),
)
