"""A patient's card on paper: what is shown at counters, and the code that the patient keeps."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape
from pathlib import Path
from typing import Final, NamedTuple

from rich.console import Group

from consilium.appkit import Answer, qr
from consilium.applications.claims.cli.tables import Json, Told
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
<p>Show this at the counter:</p>
<p><code>{shown}</code></p>
</section>
<section>
<h1>For you alone</h1>
<p>With this code you read all that is billed for you, and confirm what you were given. Show it to nobody.</p>
<p><code>{own}</code></p>
<p>If you have another insurer too, it needs your number: {person}</p>
</section>"""


class Covered(NamedTuple):
    """A patient's card, and whose it is. `payer` is the payer's name for people."""

    card: Card
    cover: Cover
    person: bytes
    payer: str

    @property
    def link(self) -> str:
        """Of what is shown, for a QR code."""
        return LINK + self.card.shown.code

    @property
    def name(self) -> str:
        """The patient's, where the coverage says it."""
        return patient_of(self.cover)

    @property
    def period(self) -> str:
        """From when until when, in a sentence."""
        cover = self.cover
        if cover.cancelled:
            return "It has ended."
        begins = "" if cover.first_day is None else f" from {day_in_words(cover.first_day)}"
        ends = "" if cover.last_day is None else f" until the end of {day_in_words(cover.last_day)}"
        return f"It is valid{begins}{ends}."


def value(covered: Covered) -> Json:
    """A card for programs."""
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


def answer(covered: Covered) -> Answer:
    """On a screen, and for programs."""
    shown = Group(
        Told(f"The card of {covered.name}. {covered.period}"),
        qr.shown(covered.link),
        Told(f"To be shown at counters: {covered.card.shown.code}"),
        Told(f"For the patient alone: {covered.card.code}"),
    )
    return Answer(value(covered), shown)


def write(path: Path, covered: Sequence[Covered]) -> None:
    """As a page that a browser prints. Raises Refused `cli.unwritable`."""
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
