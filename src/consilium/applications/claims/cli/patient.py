"""The `consilium claims mine` and `slip` commands for patients, who do not need to be enrolled."""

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
from consilium.applications.claims.formats.fhir_parties import institution_reference
from consilium.applications.claims.model import explanations
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.explanations import day_in_words
from consilium.applications.claims.workflows import confirmations, patient_claims
from consilium.applications.claims.workflows.patient_claims import PatientClaim
from consilium.applications.claims.workflows.payer import SLIPS_OF_A_DAY
from consilium.client import SECRET_MODE, Session, free_path, write_new
from consilium.formats import encode_document as encoded
from consilium.ledger.api import Refused

app = group()

OwnCard = Annotated[
    str | None,
    argument(
        "[CARD]",
        "The private code from your member card, or a file that contains it.",
        show_default="prompted for",
    ),
]


async def _card(session: Session, typed_card: str | None) -> Card:
    """Return the patient's member card with its payer. Raises Refused `claims.bad_code`, `claims.unknown_card`."""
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
            "Export the decided claims as FHIR ExplanationOfBenefit resources (CARIN Blue Button).",
            parser=free_path,
        ),
    ] = None,
) -> Answer:
    """See all claims for your care, from any provider: what your insurer pays, what you pay, and why.

    You do not need an account. You can use any node, and it does not learn who you are.
    """
    own = await _card(session, card)
    found = await patient_claims.mine(session, own)
    if fhir is not None:
        write_new(fhir, _statements(found), SECRET_MODE)
    time_ms = await session.tip_ms()
    told = [(one, _explanation(one, own.payer, time_ms)) for one in found]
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
        return Answer(values, "There are no claims for your care.")
    return Answer(values, "\n\n".join("\n".join(says) for _, says in told))


def _explanation(one: PatientClaim, payer: bytes, time_ms: int) -> list[str]:
    """Explain a claim to the patient in plain language, as a list of paragraphs."""
    provider, insurer = (_called(who) for who in (one.state.provider, payer))
    if one.bill is None:
        return [f"{provider} sent a claim, but its details are no longer available. Ask {provider} for them."]
    reply = None if one.reply is None else one.reply.reply
    said = explanations.explain_claim(
        one.bill.bill, one.state, reply, time_ms, provider=provider, payer=insurer
    )
    return [one_line(paragraph) for paragraph in said]


def _called(who: bytes) -> str:
    """Return an institution's display name, or its id if the name is unknown."""
    return naming.current().called(who) or who.hex()


def _statements(found: Sequence[PatientClaim]) -> bytes:
    """Return a FHIR Bundle with an ExplanationOfBenefit for each adjudicated claim."""
    statements = [
        write_explanation(
            one.bill.bill,
            one.reply.reply,
            institution_reference(one.state.payer, naming.current().called(one.state.payer)),
        )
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
    provider: Annotated[bytes, option("--for WHO", "The provider that treated you.", parser=identity_id)],
    out: options.OutFile,
    card: OwnCard = None,
    day: Annotated[
        date | None,
        option("--day DAY", "The date of the treatment.", parser=parsers.day, show_default="today"),
    ] = None,
    again: Annotated[
        int,
        option(
            "--again N",
            "Use 2, 3 and so on for further treatments by the same provider on the same day.",
            min=1,
            max=SLIPS_OF_A_DAY,
            show_default=False,
        ),
    ] = 1,
) -> Answer:
    """Confirm that a provider treated you, by writing a file to give to them. Nothing is sent.

    The file does not say what the treatment was. Some insurers require this confirmation for some treatments.
    """
    own = await _card(session, card)
    known = await client.identity_of(session, provider)
    if known.author_point is None:
        raise Refused("cli.bad_value", f"{provider.hex()} is not an institution")
    when = day or context.today(session)
    if when > context.today(session):
        raise Refused("cli.bad_value", f"{when} is in the future: confirm only treatment that you have had")
    signed = client.slip(session, own, provider, when, session.clock_ms, again - 1)
    write_new(out, confirmations.write(own, signed), SECRET_MODE)
    value = {"file": str(out), "provider": provider.hex(), "day": when.isoformat()}
    return Answer(value, f"{out}: give it to {provider.hex()}, for {day_in_words(when)}")
