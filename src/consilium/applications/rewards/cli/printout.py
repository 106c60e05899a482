"""Write printable pages of member codes and attendance codes."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape
from pathlib import Path
from typing import Final

from consilium.appkit import qr
from consilium.applications.rewards.model import codes
from consilium.applications.rewards.model.codes import Member
from consilium.client import SECRET_MODE, write_new

_PAGE: Final = """<!doctype html>
<html lang="en"><meta charset="utf-8"><title>{title}</title>
<style>
  body {{ font: 11pt/1.4 sans-serif; margin: 2cm; }}
  section {{ break-inside: avoid; border: 1px solid; padding: 1em 1.5em; margin-bottom: 1.5em; min-height: 4.5cm; }}
  svg {{ float: right; width: 4.5cm; height: 4.5cm; }}
  code {{ font-size: 12pt; }}
</style>
{sections}
</html>
"""
_SECTION: Final = """<section>
{picture}
<h1>{heading}</h1>
<p>{about}</p>
<p><code>{code}</code></p>
</section>"""


def write_member(path: Path, member: Member, programme_name: str) -> None:
    """Write a page with a member's secret code. Raises `cli.unwritable`."""
    description = (
        "Use this code to claim and view your rewards. Look after it like cash, and do not share it."
    )
    _write(path, programme_name, [(programme_name, description, member.code)])


def write_attendance_codes(path: Path, attendance_codes: Sequence[str], network: str) -> None:
    """Write a page with one attendance code per person. Raises `cli.unwritable`."""
    description = (
        f"Thank you for coming. If you are in a rewards programme on the {network} network, you can use this "
        "code once to claim a reward."
    )
    _write(path, "You attended", [("You attended", description, code) for code in attendance_codes])


def _write(path: Path, title: str, cards: Sequence[tuple[str, str, str]]) -> None:
    sections = "\n".join(
        _SECTION.format(
            picture=qr.inline(codes.link(code)), heading=escape(heading), about=escape(description), code=code
        )
        for heading, description, code in cards
    )
    write_new(path, _PAGE.format(title=escape(title), sections=sections).encode(), SECRET_MODE)
