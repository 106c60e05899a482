"""The slip that the patient receives, on screen or on paper: its code, a QR code and the medicine."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from rich.console import Group, RenderableType
from rich.text import Text

from consilium.appkit import Answer, qr
from consilium.applications.prescription.formats.fhir import Order
from consilium.applications.prescription.model.last_seen import Seen
from consilium.applications.prescription.model.slip import View
from consilium.applications.prescription.workflows.dispensing_point import value
from consilium.applications.prescription.workflows.status_text import details, ordered
from consilium.client import SECRET_MODE, write_new

if TYPE_CHECKING:
    from consilium.formats import decision_support

_PAGE: Final = """<!doctype html>
<html lang="en"><meta charset="utf-8"><title>Prescription</title>
<style>
  body {{ font: 11pt/1.4 sans-serif; margin: 2cm; }}
  section {{ break-inside: avoid; border: 1px solid; padding: 1em 1.5em; margin-bottom: 1.5em; }}
  svg {{ float: right; width: 4.5cm; height: 4.5cm; }}
  code {{ font-size: 13pt; }}
</style>
{slips}
</html>
"""
_SLIP: Final = """<section>
{picture}
<h1>{medicine}</h1>
<p>{patient}</p>
<p>{amount}</p>
<p>{directions}</p>
<p>Until {last_day}, at any pharmacy. Prescribed by {doctor}.</p>
<p><code>{code}</code></p>
<p>Anyone who has this slip can collect the medicine. Keep it safe.</p>
</section>"""


class IssuedSlip(NamedTuple):
    """A newly issued slip. `called` is its short name in the institution's folder."""

    slip: View
    seen: Seen
    called: str
    directions: str

    def value(self) -> dict[str, Any]:
        """Return the slip as JSON fields."""
        return {"code": self.slip.code, "link": self.slip.link(), **value(self.called, self.seen)}


def answer(
    issued: Sequence[IssuedSlip], skipped: Sequence[Order] = (), cards: Sequence[decision_support.Card] = ()
) -> Answer:
    """Describe the slips that were issued, and the requests that were skipped. The JSON also has the `cards`."""
    parts: list[RenderableType] = []
    for one in issued:
        parts += [
            Text(f"{one.seen.medicine}: {ordered(one.seen)} until {one.seen.last_day}, at any pharmacy."),
            *map(Text, details(one.seen)),
            qr.shown(one.slip.link()),
            f"Slip: {one.slip.code}",
            f"Link: {one.slip.link()}",
        ]
    if parts:
        parts.append("Give the slip to the patient. Anyone who has it can collect the medicine.")
    ended = [
        {"request": one.prescription.request, "medicine": one.prescription.medicine, "status": one.status}
        for one in skipped
    ]
    parts += [
        Text("Not issued: {medicine} ({request}), because it is {status}.".format_map(one)) for one in ended
    ]
    result = {"slips": [one.value() for one in issued], "skipped": ended}
    return Answer({**result, "cards": [one.to_json() for one in cards]}, Group(*parts))


def write(path: Path, issued: Sequence[IssuedSlip], doctor: str) -> None:
    """Write the slips to a printable HTML page. Raises Refused `cli.unwritable`."""
    slips = "\n".join(
        _SLIP.format(
            picture=qr.inline(one.slip.link()),
            medicine=escape(one.seen.product or one.seen.medicine),
            patient=escape(one.seen.patient),
            amount=escape(ordered(one.seen)),
            directions=escape(one.directions),
            last_day=one.seen.last_day,
            doctor=escape(doctor),
            code=one.slip.code,
        )
        for one in issued
    )
    write_new(path, _PAGE.format(slips=slips).encode(), SECRET_MODE)
