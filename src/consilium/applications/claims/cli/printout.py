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
from consilium.applications.claims.model.documents import Cover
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
    cover: Cover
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
        begins = "" if cover.first_day is None else f" from {day_in_words(cover.first_day)}"
        ends = "" if cover.last_day is None else f" until the end of {day_in_words(cover.last_day)}"
        return f"It is valid{begins}{ends}."


def value(covered: IssuedCard) -> Json:
    """Return the card as JSON fields."""
    card, cover = covered.card, covered.cover
    return {
        "shown": card.shown.code,
        "own": card.code,
        "link": covered.link,
        "name": covered.name,
        "person": covered.person.hex(),
        "first_day": None if cover.first_day is None else cover.first_day.isoformat(),
        "last_day": None if cover.last_day is None else cover.last_day.isoformat(),
        "cancelled": cover.cancelled,
    }


def answer(covered: IssuedCard) -> Answer:
    """Format the card as text with a QR code, and as JSON."""
    shown = Group(
        WrappedSentence(f"Member card for {covered.name}. {covered.period}"),
        qr.shown(covered.link),
        WrappedSentence(f"Code to show to providers: {covered.card.shown.code}"),
        WrappedSentence(f"Private code for the patient only: {covered.card.code}"),
    )
    return Answer(value(covered), shown)


def write(path: Path, covered: Sequence[IssuedCard]) -> None:
    """Write the cards to a printable HTML page. Raises Refused `cli.unwritable`."""
    cards = "\n".join(
        _CARD.format(
            picture=qr.inline(one.link),
            payer=escape(one.payer),
            name=escape(one.name),
            period=escape(one.period),
            shown=one.card.shown.code,
            own=one.card.code,
            person=one.person.hex(),
        )
        for one in covered
    )
    write_new(path, _PAGE.format(cards=cards).encode(), SECRET_MODE)
