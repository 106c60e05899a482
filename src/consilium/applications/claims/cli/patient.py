"""The `consilium claims mine`, `share` and `slip` commands for patients. Only `share` needs an account."""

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
    person,
    signed,
    unsigned,
    variant,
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


async def _load_card(session: Session, typed_card: str | None) -> Card:
    """Return the patient's member card with its payer. Raises Refused `claims.bad_code`, `claims.unknown_card`."""
    secret = context.card_secret(context.prompt_for_card(typed_card))
    public_card = await client.payer_of(session, Card(b"", secret).look)
    return Card(public_card.payer, secret)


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
    member_card = await _load_card(session, card)
    claims = await patient_claims.mine(session, member_card)
    if fhir is not None:
        write_new(fhir, _statement_bundle(claims), SECRET_MODE)
    time_ms = await session.tip_ms()
    explained_claims = [(claim, _explanation(claim, member_card.payer, time_ms)) for claim in claims]
    json_output = [
        {
            "claim": claim.id.hex(),
            "provider": claim.state.provider.hex(),
            "payer": claim.state.payer.hex(),
            "state": claim.state.state,
            "says": paragraphs,
        }
        for claim, paragraphs in explained_claims
    ]
    if not claims:
        return Answer(json_output, "There are no claims for your care.")
    return Answer(json_output, "\n\n".join("\n".join(paragraphs) for _, paragraphs in explained_claims))


def _explanation(claim: PatientClaim, payer: bytes, time_ms: int) -> list[str]:
    """Explain a claim to the patient in plain language, as a list of paragraphs."""
    provider, insurer = (_display_name(institution) for institution in (claim.state.provider, payer))
    if claim.bill is None:
        return [f"{provider} sent a claim, but its details are no longer available. Ask {provider} for them."]
    reply = None if claim.reply is None else claim.reply.reply
    paragraphs = explanations.explain_claim(
        claim.bill.bill, claim.state, reply, time_ms, provider=provider, payer=insurer
    )
    return [one_line(paragraph) for paragraph in paragraphs]


def _display_name(institution: bytes) -> str:
    """Return an institution's display name, or its id if the name is unknown."""
    return naming.current().called(institution) or institution.hex()


def _statement_bundle(claims: Sequence[PatientClaim]) -> bytes:
    """Return a FHIR Bundle with an ExplanationOfBenefit for each adjudicated claim."""
    statements = [
        write_explanation(
            claim.bill.bill,
            claim.reply.reply,
            institution_reference(claim.state.payer, naming.current().called(claim.state.payer)),
        )
        for claim in claims
        if claim.bill is not None and claim.reply is not None
    ]
    entries = [{"resource": msgspec.Raw(statement)} for statement in statements]
    return encoded({"resourceType": "Bundle", "type": "collection", "entry": entries})


@app.command(
    "share",
    epilog=example("consilium claims share ada.html --with node-0 --wallet ada.wallet --node demo/node-0"),
)
@signed(by=person)
async def share(
    session: Session,
    provider: Annotated[bytes, option("--with WHO", "The provider that treats you.", parser=identity_id)],
    card: OwnCard = None,
    stop: Annotated[bool, option("--stop", "Withdraw the card from the provider.")] = False,
    patient: Annotated[bytes | None, variant(options.Patient, "The patient whom you represent.")] = None,
) -> Answer:
    """Let a provider bill your visits with your member card. Your private code is not sent."""
    member_card = await _load_card(session, card)
    await client.share_card(session, provider, member_card.shown, patient, is_shared=not stop)
    effect = "can no longer" if stop else "can now"
    return Answer(
        {"provider": provider.hex(), "is_shared": not stop},
        f"{_display_name(provider)} {effect} bill your visits with this card.",
    )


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
    member_card = await _load_card(session, card)
    provider_identity = await client.identity_of(session, provider)
    if provider_identity.author_point is None:
        raise Refused("cli.bad_value", f"{provider.hex()} is not an institution")
    treatment_day = day or context.today(session)
    if treatment_day > context.today(session):
        raise Refused(
            "cli.bad_value", f"{treatment_day} is in the future: confirm only treatment that you have had"
        )
    confirmation = client.slip(session, member_card, provider, treatment_day, session.clock_ms, again - 1)
    write_new(out, confirmations.write(member_card, confirmation), SECRET_MODE)
    json_output = {"file": str(out), "provider": provider.hex(), "day": treatment_day.isoformat()}
    return Answer(json_output, f"{out}: give it to {provider.hex()}, for {day_in_words(treatment_day)}")
