"""The `consilium datasets` commands that verify a researcher's GA4GH visas and attest to the result."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit import (
    Answer,
    argument,
    example,
    group,
    identifier,
    identity_id,
    institution,
    option,
    options,
    signed,
    unsigned,
    when,
)
from consilium.applications.datasets import client
from consilium.applications.datasets.cli import output
from consilium.applications.datasets.cli.parsers import (
    Diseases,
    IssuersOption,
    OfferArgument,
    RequestArgument,
)
from consilium.applications.datasets.client import queries, researcher_checks
from consilium.applications.datasets.contract import FORBIDDEN, duo
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import visa_requirements, visas
from consilium.client import Session, encode_json, read_given, write_new

app = group()


@app.command(
    "visas",
    epilog=example("consilium datasets visas passport.json --issuers issuers.json --node demo/node-0"),
)
@unsigned
async def visas_(
    session: Session,
    passport: Annotated[Path, argument("PASSPORT", "A researcher's GA4GH passport.")],
    issuers: IssuersOption,
    policies: Annotated[
        Path | None,
        option("--policies FILE", "A file of access policies, to show which views the visas unlock."),
    ] = None,
) -> Answer:
    """Show which of a researcher's visas are currently valid, and why the others are not."""
    trusted = visas.read_issuers(read_given(issuers, documents.FILE_BYTES_MAX))
    read = visas.read_passport(read_given(passport, documents.FILE_BYTES_MAX), trusted)
    now_s = session.clock_ms / 1000
    opened = None
    if policies is not None:
        sound = [one.visa for one in read if not one.fault]
        opened = visa_requirements.read_policies(read_given(policies, documents.FILE_BYTES_MAX)).views(
            sound, now_s
        )
    return output.visas(read, now_s, opened)


@app.command(
    "check",
    epilog=example(
        "consilium datasets check 5b0c… passport.json request.json --for node-1 --issuers issuers.json "
        "--terms offer.json --out word.json --node demo/node-0"
    ),
)
@signed(by=institution)
async def check(
    session: Session,
    offer: OfferArgument,
    passport: Annotated[Path, argument("PASSPORT", "The researcher's GA4GH passport.")],
    request: RequestArgument,
    buyer: Annotated[
        bytes, option("--for WHO", "The institution that will order for the researcher.", parser=identity_id)
    ],
    issuers: IssuersOption,
    out: options.OutFile,
    terms: Annotated[
        Path | None,
        option(
            "--terms FILE",
            "The original offer file. Needed if it lists approved parties or required visas.",
        ),
    ] = None,
    order: Annotated[
        bytes | None,
        option(
            "--renew ORDER",
            "Renew the attestation for this existing order.",
            parser=identifier("an order's id"),
        ),
    ] = None,
    diseases: Diseases = None,
) -> Answer:
    """Verify a researcher's visas and write the anonymous attestation that the buyer needs to order.

    Compare the names in the request with the visas first: this institution vouches for the user, institution,
    project and ethics approval that the request states.
    """
    trusted = visas.read_issuers(read_given(issuers, documents.FILE_BYTES_MAX))
    read = visas.read_passport(read_given(passport, documents.FILE_BYTES_MAX), trusted)
    wanted = documents.read_request(read_given(request, documents.FILE_BYTES_MAX), diseases)
    own = (
        None if terms is None else documents.read_offer(read_given(terms, documents.FILE_BYTES_MAX), diseases)
    )
    if order is None:
        offered = (await queries.offer(session, offer)).offered.offer
    else:
        offered = (await queries.order(session, order)).offer
    researcher_checks.require_own_file(own, offered.terms, await queries.fetch_description(session, offered))
    named, asked = (own.named, own.demands) if own else ({}, ())
    found = researcher_checks.check_visas(read, wanted, named, asked, trusted, session.clock_ms / 1000)
    if order is None:
        await _require_use(session, offer, wanted, found.met, is_named=own is not None)
    word = await client.vouch(session, offer, buyer, found.met, int(found.until_s * 1000), order)
    write_new(out, encode_json(researcher_checks.written(offer, word)) + b"\n")
    value = {"word": str(out), "met": found.met, "until_ms": word.until_ms}
    told = f"met: {', '.join(found.met)}; " if found.met else ""
    return Answer(value, f"{out}: {told}until {when(word.until_ms)}. Send this file to the buyer")


async def _require_use(
    session: Session, offer: bytes, wanted: documents.DataRequest, met: list[duo.Condition], *, is_named: bool
) -> None:
    """Raise `datasets.forbidden` if the terms deny the request, so that no unusable attestation is written."""
    answer = await client.judge(session, await queries.offer(session, offer), wanted.asked, met)
    if answer.verdict == "no":
        missing = answer.code in documents.NAMED and not is_named
        raise FORBIDDEN(
            str(answer).removeprefix("no: ")
            + (
                ". The approved parties are listed in the original offer file: pass it with --terms"
                if missing
                else ""
            )
        )
