"""The `consilium claims` commands for payer-to-payer data exchange and for archiving claims.

`ask-move`, `hand-over`, `take-over` and `authorised` apply when a patient changes payers. `keep` and `check-copy`
preserve a claim for longer than the ledger does.
"""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

from consilium.appkit import (
    Answer,
    Node,
    anybody,
    argument,
    example,
    group,
    identity_id,
    option,
    options,
    signed,
    table,
    unsigned,
    variant,
)
from consilium.applications.claims import client
from consilium.applications.claims.cli.context import BookOption, ClaimArgument, card_secret, open_claims
from consilium.applications.claims.database.store import ClaimsDatabase, KnownCover
from consilium.applications.claims.errors import UNKNOWN_CARD
from consilium.applications.claims.formats.fhir_payer_transfer import read_bundle
from consilium.applications.claims.model import archive
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.workflows import payer_transfer
from consilium.applications.claims.workflows.billing import own_view
from consilium.client import SECRET_MODE, Session, free_path, read_given, write_new
from consilium.ledger.api import RECEIPT_BYTES_MAX

app = group()

Out = Annotated[Path, variant(options.OutFile, "The file to write.")]
File = Annotated[Path, argument("FILE", "The file that you received.")]
Coverage = Annotated[
    str, argument("COVERAGE", "The identifier of the patient's coverage with your institution.")
]


# --- payer-to-payer exchange ------------------------------------------------------------------------------------------


@app.command(
    "ask-move",
    epilog=example(
        "consilium claims ask-move card.txt --to node-2 --until 30d --out move.json --node demo/node-0"
    ),
)
@unsigned
async def ask_move(
    session: Session,
    card: Annotated[
        bytes,
        argument(
            "CARD", "The private code from your member card, or a file that contains it.", parser=card_secret
        ),
    ],
    to: Annotated[bytes, option("--to PAYER", "The new payer.", parser=identity_id)],
    until: options.Until,
    out: Out,
) -> Answer:
    """Ask your old insurer to send your claims history to your new one. Give the file to either of them.

    Only your old insurer can read who you are and what cover you have.
    """
    public_card = await client.payer_of(session, Card(b"", card).look)
    transfer_request = await payer_transfer.ask(session, Card(public_card.payer, card), to, until)
    write_new(out, transfer_request, SECRET_MODE)
    json_output = {"file": str(out), "payer": public_card.payer.hex(), "to": to.hex(), "until_ms": until}
    return Answer(json_output, f"{out}: give it to {public_card.payer.hex()}, or to {to.hex()}")


@app.command(
    "hand-over",
    epilog=example("consilium claims hand-over move.json --out history.sealed --node demo/node-1"),
)
@signed(by=anybody)
async def hand_over(session: Session, chosen: Node, file: File, out: Out, book: BookOption = None) -> Answer:
    """Export a patient's claims history at their request, encrypted for their new payer.

    The history covers five years. It omits payments, the patient's cost sharing and denied authorisations.
    """
    async with open_claims(session, chosen, book) as claims_context:
        history = await payer_transfer.hand_over(
            session, claims_context.book, read_given(file, payer_transfer.REQUEST_BYTES_MAX)
        )
    write_new(out, history, SECRET_MODE)
    return Answer({"file": str(out), "bytes": len(history)}, f"{out}: send it to the patient's new payer")


@app.command("take-over", epilog=example("consilium claims take-over history.sealed 4711 --node demo/node-2"))
@signed(by=anybody)
async def take_over(
    session: Session, chosen: Node, file: File, coverage: Coverage, book: BookOption = None
) -> Answer:
    """Import a member's claims history from their previous payer. Repeating the import changes nothing."""
    async with open_claims(session, chosen, book) as claims_context:
        cover = await _find_cover(claims_context.book, coverage)
        history = await payer_transfer.take(
            session, claims_context.book, read_given(file, payer_transfer.HISTORY_BYTES_MAX), cover
        )
    claim_count = len(read_bundle(history.bundle))
    json_output = {"from": history.payer.hex(), "claims": claim_count}
    return Answer(json_output, f"Imported {claim_count} claims and authorisations from {history.payer.hex()}")


@app.command(
    "authorised",
    epilog=example(
        "consilium claims authorised 4711 --node demo/node-2",
        "consilium claims authorised 4711 --out history.json --node demo/node-2",
    ),
)
@signed(by=anybody)
async def authorised(
    session: Session,
    chosen: Node,
    coverage: Coverage,
    out: Annotated[
        Path | None, variant(options.OutFile, "Export the latest imported history as a FHIR Bundle.")
    ] = None,
    book: BookOption = None,
) -> Answer:
    """Show the prior authorisations from a patient's previous payers that still have units left today."""
    async with open_claims(session, chosen, book) as claims_context:
        histories = await claims_context.book.imported_histories(
            (await _find_cover(claims_context.book, coverage)).view.look
        )
    if out is not None and histories:
        write_new(out, max(histories, key=lambda history: history.made_ms).bundle, SECRET_MODE)
    today = datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).date()
    authorisations = [
        {
            "number": authorisation.number,
            "service": list(authorisation.service.names),
            "units": authorisation.service.units,
            "until": None
            if authorisation.service.last_day is None
            else authorisation.service.last_day.isoformat(),
            "provider": list(authorisation.provider),
            "payer": authorisation.payer.hex(),
        }
        for authorisation in payer_transfer.running(histories, today)
    ]
    return Answer(
        authorisations,
        _table(authorisations) if authorisations else "No authorisations from previous payers remain.",
    )


# --- archiving --------------------------------------------------------------------------------------------------------


@app.command("keep", epilog=example("consilium claims keep 2027-0815 --out 0815.claim --node demo/node-0"))
@signed(by=anybody)
async def keep(
    session: Session,
    chosen: Node,
    claim: ClaimArgument,
    out: Out,
    book: BookOption = None,
) -> Answer:
    """Archive a closed claim with all of its documents and a proof.

    Nodes delete a claim 400 days after its last change. The proof is written to FILE.receipt.
    """
    receipt_path = free_path(f"{out}.receipt")
    async with open_claims(session, chosen, book) as claims_context:
        known_claim = await claims_context.claim(claim)
        cover = await claims_context.book.cover(known_claim.look)
    if cover is None:
        raise UNKNOWN_CARD(f"the card for claim {known_claim.id.hex()}")
    if cover.card is None:
        view = own_view(session.wallet, cover, known_claim)
    else:
        view = await client.view_of(session, cover.card, known_claim.provider, known_claim.id)
    archive_copy, proof = (
        await archive.keep(session, view, known_claim.id),
        await archive.proof(session, known_claim.id),
    )
    verified_copy = archive.checked(archive_copy, proof, session.genesis)
    write_new(out, archive_copy, SECRET_MODE)
    write_new(receipt_path, proof)
    json_output = {
        "claim": known_claim.id.hex(),
        "state": verified_copy.state.state,
        "file": str(out),
        "receipt": str(receipt_path),
    }
    return Answer(json_output, f"{out}: {verified_copy.state.state}; {receipt_path} proves it")


@app.command("check-copy", epilog=example("consilium claims check-copy 0815.claim --node demo/node-1"))
@unsigned
async def check_copy(session: Session, file: File) -> Answer:
    """Verify an archived claim against its FILE.receipt, and show the parties, services and decision."""
    archive_copy = read_given(file, archive.COPY_BYTES_MAX)
    verified_copy = archive.checked(
        archive_copy, read_given(Path(f"{file}.receipt"), RECEIPT_BYTES_MAX), session.genesis
    )
    bill = verified_copy.bill.bill
    json_output = {
        "state": verified_copy.state.state,
        "provider": verified_copy.state.provider.hex(),
        "payer": verified_copy.state.payer.hex(),
        "numbers": list(bill.numbers),
        "services": [list(line.service) for line in bill.lines],
        "answer": None if verified_copy.reply is None else verified_copy.reply.reply.outcome,
    }
    return Answer(
        json_output, f"The copy matches the ledger: {', '.join(bill.numbers)}, {verified_copy.state.state}."
    )


# --- internals --------------------------------------------------------------------------------------------------------


async def _find_cover(database: ClaimsDatabase, identifier: str) -> KnownCover:
    """Look up a coverage by its identifier. Raises Refused `claims.unknown_card`."""
    covers = await database.covers((identifier, identifier.replace("/", "|"), f"Coverage|{identifier}"))
    if len(covers) != 1:
        raise UNKNOWN_CARD(
            f"{identifier!r}: expected one coverage with this identifier but found {len(covers) or 'none'}"
        )
    return covers[0]


def _table(authorisations: list[dict[str, Any]]) -> Any:
    rows = [
        (
            authorisation["number"],
            ", ".join(authorisation["service"]),
            authorisation["units"],
            authorisation["until"] or "",
            authorisation["payer"],
        )
        for authorisation in authorisations
    ]
    return table("Authorised by earlier payers", ("number", "service", "units left", "until", "payer"), rows)
