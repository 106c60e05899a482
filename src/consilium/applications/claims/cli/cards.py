"""The `consilium claims replace-card` command for payers."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from consilium.appkit import Answer, Node, anybody, argument, example, group, naming, option, signed
from consilium.applications.claims.cli import printout
from consilium.applications.claims.cli.context import BookOption, opened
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
    async with opened(session, chosen, book) as office:
        found = [one for one in await cards_numbered(office.book, member) if one.card is not None]
        published = [one for one in found if one.version >= 0]
        # If a run was interrupted after it blocked the lost card, only blocked cards are published.
        current = [one for one in published if not is_replaced(one.text.cover)] or published[:1]
        if len(current) != 1:
            raise UNKNOWN_CARD(f"{member!r} is the number of {len(current) or 'none'} of your coverages")
        card = await replace_card(office.session, office.book, current[0])
        text = next(one.text for one in await office.book.cards_of(card.look) if one.card == card)
    issued = printout.IssuedCard(card, text.cover, text.person, naming.current().called(session.identity))
    if print_to is not None:
        printout.write(print_to, [issued])
    return printout.answer(issued)
