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
from consilium.applications.prescription.workflows.dispensing_point import summary_json
from consilium.applications.prescription.workflows.status_text import details, format_prescribed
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
        return {"code": self.slip.code, "link": self.slip.link(), **summary_json(self.called, self.seen)}


def answer(
    issued_slips: Sequence[IssuedSlip],
    skipped_orders: Sequence[Order] = (),
    cards: Sequence[decision_support.Card] = (),
) -> Answer:
    """Return the command's output: the issued slips and the skipped requests. The JSON also has the decision support
    cards.
    """
    output_parts: list[RenderableType] = []
    for issued_slip in issued_slips:
        output_parts += [
            Text(
                f"{issued_slip.seen.medicine}: "
                f"{format_prescribed(issued_slip.seen)} until {issued_slip.seen.last_day}, at any pharmacy."
            ),
            *map(Text, details(issued_slip.seen)),
            qr.shown(issued_slip.slip.link()),
            f"Slip: {issued_slip.slip.code}",
            f"Link: {issued_slip.slip.link()}",
        ]
    if output_parts:
        output_parts.append("Give the slip to the patient. Anyone who has it can collect the medicine.")
    skipped_requests = [
        {
            "request": order.prescription.request,
            "medicine": order.prescription.medicine,
            "status": order.status,
        }
        for order in skipped_orders
    ]
    output_parts += [
        Text("Not issued: {medicine} ({request}), because it is {status}.".format_map(skipped_request))
        for skipped_request in skipped_requests
    ]
    json_value = {"slips": [issued_slip.value() for issued_slip in issued_slips], "skipped": skipped_requests}
    return Answer({**json_value, "cards": [card.to_json() for card in cards]}, Group(*output_parts))


def write(path: Path, issued_slips: Sequence[IssuedSlip], doctor_name: str) -> None:
    """Write the slips to a printable HTML page. Raises Refused `cli.unwritable`."""
    slips_html = "\n".join(
        _SLIP.format(
            picture=qr.inline(issued_slip.slip.link()),
            medicine=escape(issued_slip.seen.product or issued_slip.seen.medicine),
            patient=escape(issued_slip.seen.patient),
            amount=escape(format_prescribed(issued_slip.seen)),
            directions=escape(issued_slip.directions),
            last_day=issued_slip.seen.last_day,
            doctor=escape(doctor_name),
            code=issued_slip.slip.code,
        )
        for issued_slip in issued_slips
    )
    write_new(path, _PAGE.format(slips=slips_html).encode(), SECRET_MODE)
