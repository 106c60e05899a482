"""`consilium claims mine`, `slip`: what patients do, who need not be enrolled."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date
from pathlib import Path
from typing import Annotated

import msgspec

from consilium.appkit import (
    Answer,
    argument,
    example,
    group,
    identity_id,
    naming,
    one_line,
    option,
    options,
    unsigned,
)
from consilium.applications.claims import client
from consilium.applications.claims.cli import context, parsers
from consilium.applications.claims.formats.fhir_explanation import write_explanation
from consilium.applications.claims.model import explanations
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.explanations import day_in_words
from consilium.applications.claims.workflows import confirmations, patient_claims
from consilium.applications.claims.workflows.patient_claims import Mine
from consilium.applications.claims.workflows.payer import SLIPS_OF_A_DAY
from consilium.client import SECRET_MODE, Session, free_path, write_new
from consilium.formats import encode_document as encoded
from consilium.ledger.api import Refused

app = group()

OwnCard = Annotated[
    str | None,
    argument("[CARD]", "The code that only you have, or a file with it.", show_default="you are asked"),
]


async def _card(session: Session, typed_card: str | None) -> Card:
    """The patient's card, with its payer. Raises Refused `claims.bad_code`, `claims.unknown_card`."""
    secret = context.whole_card(context.asked_card(typed_card))
    shown = await client.payer_of(session, Card(b"", secret).look)
    return Card(shown.payer, secret)


@app.command(
    "mine",
    epilog=example(
        "consilium claims mine ada.html --node demo/node-2",
        "consilium claims mine ada.html --fhir statements.json --node https://hospital.example:7200",
    ),
)
@unsigned
async def mine(
    session: Session,
    card: OwnCard = None,
    fhir: Annotated[
        Path | None,
        option(
            "--fhir FILE",
            "Write what was answered for your own programs: ExplanationOfBenefit, as CARIN Blue Button has it.",
            parser=free_path,
        ),
    ] = None,
) -> Answer:
    """Read all that was billed for you, whoever sent it: what your insurer pays, what you pay, and why.

    You need no account. Any node answers, and does not learn who asks.
    """
    own = await _card(session, card)
    found = await patient_claims.mine(session, own)
    if fhir is not None:
        write_new(fhir, _statements(found), SECRET_MODE)
    time_ms = await session.tip_ms()
    told = [(one, _told(one, own.payer, time_ms)) for one in found]
    values = [
        {
            "claim": one.id.hex(),
            "provider": one.state.provider.hex(),
            "payer": one.state.payer.hex(),
            "state": one.state.state,
            "says": says,
        }
        for one, says in told
    ]
    if not found:
        return Answer(values, "Nothing was billed for you.")
    return Answer(values, "\n\n".join("\n".join(says) for _, says in told))


def _told(one: Mine, payer: bytes, time_ms: int) -> list[str]:
    """A claim in plain words, a paragraph each."""
    provider, insurer = (_called(who) for who in (one.state.provider, payer))
    if one.bill is None:
        return [f"{provider} billed something. Its text is not to be had any more: ask {provider}."]
    reply = None if one.reply is None else one.reply.reply
    said = explanations.told(one.bill.bill, one.state, reply, time_ms, provider=provider, payer=insurer)
    return [one_line(paragraph) for paragraph in said]


def _called(who: bytes) -> str:
    """What people call an institution, or its id."""
    return naming.current().called(who) or who.hex()


def _statements(found: Sequence[Mine]) -> bytes:
    """A Bundle with a statement for each claim that was answered."""
    statements = [
        write_explanation(one.bill.bill, one.reply.reply)
        for one in found
        if one.bill is not None and one.reply is not None
    ]
    entries = [{"resource": msgspec.Raw(one)} for one in statements]
    return encoded({"resourceType": "Bundle", "type": "collection", "entry": entries})


@app.command(
    "slip",
    epilog=example("consilium claims slip ada.html --for 'Hill Clinic' --out visit.slip --node demo/node-2"),
)
@unsigned
async def slip(
    session: Session,
    provider: Annotated[bytes, option("--for WHO", "Who treated you.", parser=identity_id)],
    out: options.OutFile,
    card: OwnCard = None,
    day: Annotated[
        date | None, option("--day DAY", "When it was.", parser=parsers.day, show_default="today")
    ] = None,
    again: Annotated[
        int,
        option(
            "--again N",
            "The second, third… service of that day by the same provider.",
            min=1,
            max=SLIPS_OF_A_DAY,
            show_default=False,
        ),
    ] = 1,
) -> Answer:
    """Confirm that somebody treated you: a file for them, which does not say what for. Nothing is sent.

    Some insurers pay for some treatments only with it.
    """
    own = await _card(session, card)
    known = await client.identity_of(session, provider)
    if known.author_point is None:
        raise Refused("cli.bad_value", f"{provider.hex()} is no institution")
    when = day or context.today(session)
    if when > context.today(session):
        raise Refused("cli.bad_value", f"{when} has not come: confirm what you were given")
    signed = client.slip(session, own, provider, when, session.clock_ms, again - 1)
    write_new(out, confirmations.write(own, signed), SECRET_MODE)
    value = {"file": str(out), "provider": provider.hex(), "day": when.isoformat()}
    return Answer(value, f"{out}: give it to {provider.hex()}, for {day_in_words(when)}")
