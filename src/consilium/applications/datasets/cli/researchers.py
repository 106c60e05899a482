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
    trusted_issuers = visas.read_issuers(read_given(issuers, documents.FILE_BYTES_MAX))
    checked_visas = visas.read_passport(read_given(passport, documents.FILE_BYTES_MAX), trusted_issuers)
    now_s = session.clock_ms / 1000
    unlocked_views = None
    if policies is not None:
        valid_visas = [checked_visa.visa for checked_visa in checked_visas if not checked_visa.fault]
        unlocked_views = visa_requirements.read_policies(
            read_given(policies, documents.FILE_BYTES_MAX)
        ).views(valid_visas, now_s)
    return output.visas(checked_visas, now_s, unlocked_views)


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
    trusted_issuers = visas.read_issuers(read_given(issuers, documents.FILE_BYTES_MAX))
    checked_visas = visas.read_passport(read_given(passport, documents.FILE_BYTES_MAX), trusted_issuers)
    data_request = documents.read_request(read_given(request, documents.FILE_BYTES_MAX), diseases)
    offer_description = (
        None if terms is None else documents.read_offer(read_given(terms, documents.FILE_BYTES_MAX), diseases)
    )
    if order is None:
        ledger_offer = (await queries.offer(session, offer)).offered.offer
    else:
        ledger_offer = (await queries.order(session, order)).offer
    researcher_checks.require_own_file(
        offer_description, ledger_offer.terms, await queries.fetch_description(session, ledger_offer)
    )
    approved_parties, required_visas = (
        (offer_description.named, offer_description.demands) if offer_description else ({}, ())
    )
    visa_result = researcher_checks.check_visas(
        checked_visas,
        data_request,
        approved_parties,
        required_visas,
        trusted_issuers,
        session.clock_ms / 1000,
    )
    if order is None:
        await _require_use(
            session, offer, data_request, visa_result.met, has_offer_file=offer_description is not None
        )
    attestation = await client.vouch(
        session, offer, buyer, visa_result.met, int(visa_result.until_s * 1000), order
    )
    write_new(out, encode_json(researcher_checks.to_file_format(offer, attestation)) + b"\n")
    json_output = {"word": str(out), "met": visa_result.met, "until_ms": attestation.until_ms}
    conditions_note = f"met: {', '.join(visa_result.met)}; " if visa_result.met else ""
    return Answer(
        json_output,
        f"{out}: {conditions_note}until {when(attestation.until_ms)}. Send this file to the buyer",
    )


async def _require_use(
    session: Session,
    offer_id: bytes,
    data_request: documents.DataRequest,
    met_conditions: list[duo.Condition],
    *,
    has_offer_file: bool,
) -> None:
    """Raise `datasets.forbidden` if the terms deny the request, so that no unusable attestation is written."""
    decision = await client.judge(
        session, await queries.offer(session, offer_id), data_request.asked, met_conditions
    )
    if decision.verdict == "no":
        needs_offer_file = decision.code in documents.NAMED and not has_offer_file
        raise FORBIDDEN(
            str(decision).removeprefix("no: ")
            + (
                ". The approved parties are listed in the original offer file: pass it with --terms"
                if needs_offer_file
                else ""
            )
        )
