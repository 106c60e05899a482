"""The `consilium claims replace-card` command for payers."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit import Answer, Node, anybody, argument, example, group, naming, option, signed
from consilium.applications.claims.cli import printout
from consilium.applications.claims.cli.context import BookOption, open_claims
from consilium.applications.claims.errors import UNKNOWN_CARD
from consilium.applications.claims.model.documents import is_replaced
from consilium.applications.claims.workflows.card_replacement import cards_numbered, replace_card
from consilium.client import Session, free_path

app = group()


@app.command(
    "replace-card", epilog=example("consilium claims replace-card M-1001 --print new.html --node demo/node-1")
)
@signed(by=anybody)
async def replace(
    session: Session,
    chosen: Node,
    member: Annotated[str, argument("MEMBER", "The member number, or the coverage's identifier.")],
    print_to: Annotated[
        Path | None, option("--print FILE", "Write the new card to a printable HTML page.", parser=free_path)
    ] = None,
    *,
    book: BookOption = None,
) -> Answer:
    """Block a lost member card and issue a new one. Claims, authorisations and the deductible carry over.

    Each run issues another card, unless it completes an interrupted run.
    """
    async with open_claims(session, chosen, book) as claims_context:
        matching_covers = [
            known_cover
            for known_cover in await cards_numbered(claims_context.book, member)
            if known_cover.card is not None
        ]
        published_covers = [known_cover for known_cover in matching_covers if known_cover.version >= 0]
        # If a run was interrupted after it blocked the lost card, only blocked cards are published.
        active_covers = [
            known_cover for known_cover in published_covers if not is_replaced(known_cover.text.cover)
        ] or published_covers[:1]
        if len(active_covers) != 1:
            raise UNKNOWN_CARD(
                f"{member!r} is the number of {len(active_covers) or 'none'} of your coverages"
            )
        card = await replace_card(claims_context.session, claims_context.book, active_covers[0])
        cover_text = next(
            known_cover.text
            for known_cover in await claims_context.book.cards_of(card.look)
            if known_cover.card == card
        )
    issued_card = printout.IssuedCard(
        card, cover_text.cover, cover_text.person, naming.current().called(session.identity)
    )
    if print_to is not None:
        printout.write(print_to, [issued_card])
    return printout.answer(issued_card)
