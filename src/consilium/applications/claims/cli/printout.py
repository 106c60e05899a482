"""The printable member card, with the code for providers and the patient's private code."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape
from pathlib import Path
from typing import Final, NamedTuple

from rich.console import Group

from consilium.appkit import Answer, qr
from consilium.applications.claims.cli.tables import Json, WrappedSentence
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.model.cards import LINK, Card
from consilium.applications.claims.model.documents import CoverageDocument
from consilium.applications.claims.model.explanations import day_in_words
from consilium.client import SECRET_MODE, write_new

_PAGE: Final = """<!doctype html>
<html lang="en"><meta charset="utf-8"><title>Card</title>
<style>
  body {{ font: 11pt/1.4 sans-serif; margin: 2cm; }}
  section {{ break-inside: avoid; border: 1px solid; padding: 1em 1.5em; margin-bottom: 1.5em; overflow: hidden; }}
  svg {{ float: right; width: 4.5cm; height: 4.5cm; }}
  code {{ font-size: 13pt; }}
</style>
{cards}
</html>
"""
_CARD: Final = """<section>
{picture}
<h1>{payer}</h1>
<p>{name}</p>
<p>{period}</p>
<p>Show this code at reception or at the pharmacy:</p>
<p><code>{shown}</code></p>
</section>
<section>
<h1>Your private code</h1>
<p>Use this code to see the claims for your care and to confirm treatment that you have had. Do not share it.</p>
<p><code>{own}</code></p>
<p>If you have a second insurer, give it this number: {person}</p>
</section>"""


class IssuedCard(NamedTuple):
    """A member card with its coverage and patient. `payer` is the payer's display name."""

    card: Card
    cover: CoverageDocument
    person: bytes
    payer: str

    @property
    def link(self) -> str:
        """The provider-facing code as a URI for a QR code."""
        return LINK + self.card.shown.code

    @property
    def name(self) -> str:
        """The patient's name, if the coverage gives it."""
        return patient_of(self.cover)

    @property
    def period(self) -> str:
        """A sentence that states the coverage period."""
        cover = self.cover
        if cover.cancelled:
            return "It has ended."
        start_text = "" if cover.first_day is None else f" from {day_in_words(cover.first_day)}"
        end_text = "" if cover.last_day is None else f" until the end of {day_in_words(cover.last_day)}"
        return f"It is valid{start_text}{end_text}."


def value(issued_card: IssuedCard) -> Json:
    """Return the card as JSON fields."""
    card, cover = issued_card.card, issued_card.cover
    return {
        "shown": card.shown.code,
        "own": card.code,
        "link": issued_card.link,
        "name": issued_card.name,
        "person": issued_card.person.hex(),
        "first_day": None if cover.first_day is None else cover.first_day.isoformat(),
        "last_day": None if cover.last_day is None else cover.last_day.isoformat(),
        "cancelled": cover.cancelled,
    }


def answer(issued_card: IssuedCard) -> Answer:
    """Format the card as text with a QR code, and as JSON."""
    display = Group(
        WrappedSentence(f"Member card for {issued_card.name}. {issued_card.period}"),
        qr.shown(issued_card.link),
        WrappedSentence(f"Code to show to providers: {issued_card.card.shown.code}"),
        WrappedSentence(f"Private code for the patient only: {issued_card.card.code}"),
    )
    return Answer(value(issued_card), display)


def write(path: Path, issued_cards: Sequence[IssuedCard]) -> None:
    """Write the cards to a printable HTML page. Raises Refused `cli.unwritable`."""
    cards_html = "\n".join(
        _CARD.format(
            picture=qr.inline(issued_card.link),
            payer=escape(issued_card.payer),
            name=escape(issued_card.name),
            period=escape(issued_card.period),
            shown=issued_card.card.shown.code,
            own=issued_card.card.code,
            person=issued_card.person.hex(),
        )
        for issued_card in issued_cards
    )
    write_new(path, _PAGE.format(cards=cards_html).encode(), SECRET_MODE)
