"""A printable certificate with its details, a QR code for entry checks and a QR code with all fields."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape
from pathlib import Path
from typing import Final, NamedTuple

from consilium.appkit import qr
from consilium.applications.vaccination.cli.output import FIELD_LABELS
from consilium.applications.vaccination.formats import qr_codes
from consilium.applications.vaccination.model import certificate, fields
from consilium.applications.vaccination.model.certificate import Certificate
from consilium.client import SECRET_MODE, write_new

_PAGE: Final = """<!doctype html>
<html lang="en"><meta charset="utf-8"><title>Vaccination certificate</title>
<style>
  body {{ font: 11pt/1.4 sans-serif; margin: 1.5cm; }}
  section {{ break-after: page; }}
  th {{ text-align: left; font-weight: normal; padding-right: 1em; }}
  figure {{ break-inside: avoid; display: inline-block; margin: 1em 1em 0 0; }}
  svg {{ display: block; width: 8.5cm; height: 8.5cm; }}
</style>
{certificates}
</html>
"""
_CERTIFICATE: Final = """<section>
<h1>{title}</h1>
<table>{rows}</table>
<p>Certified by {called}. Anyone can check the codes offline with the genesis file of the network “{network}”.</p>
{figures}
</section>"""


class Sheet(NamedTuple):
    """A certificate and the name of the institution that issued it."""

    certificate: Certificate
    institution_name: str


def write(path: Path, sheets: Sequence[Sheet], network: str) -> None:
    """Write certificates as a printable web page, which contains no secret other than their fields.

    Raises:
        Refused: `cli.unwritable` or `vaccination.no_certificate`.
    """
    page = _PAGE.format(certificates="\n".join(_section(sheet, network) for sheet in sheets))
    write_new(path, page.encode(), SECRET_MODE)


def _section(sheet: Sheet, network: str) -> str:
    field_texts = sheet.certificate.texts
    rows = "".join(
        f"<tr><th>{FIELD_LABELS[name]}</th><td>{escape(text)}</td></tr>"
        for name, text in field_texts.items()
        if text
    )
    qr_views: list[tuple[str, Sequence[str]]] = []
    if field_texts.keys() == set(fields.NAMES):
        qr_views.append(("For entry checks: your name and vaccination status", fields.ENTRY_CHECK_FIELDS))
    qr_views.append(("All the details above", tuple(field_texts)))
    figures = "".join(
        _figures(title, certificate.show(sheet.certificate, names)) for title, names in qr_views
    )
    return _CERTIFICATE.format(
        title=escape(
            f"Vaccination: {field_texts.get('against') or field_texts.get('vaccine') or field_texts.get('name') or ''}"
        ),
        rows=rows,
        called=escape(sheet.institution_name),
        network=escape(network),
        figures=figures,
    )


def _figures(title: str, partial_certificate: Certificate) -> str:
    qr_texts = qr_codes.write(partial_certificate)
    has_several = len(qr_texts) > 1
    return "".join(
        f"<figure>{qr.inline(text)}"
        f"<figcaption>{escape(title)}{f' ({number} of {len(qr_texts)})' if has_several else ''}"
        "</figcaption></figure>"
        for number, text in enumerate(qr_texts, 1)
    )
