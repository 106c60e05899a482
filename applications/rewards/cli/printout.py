"""Codes on paper: for who was admitted at a desk, and for who came."""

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


def write_member(path: Path, member: Member, programme: str) -> None:
    """A member's own code. Raises Refused `cli.unwritable`."""
    about = "With this code you earn, and find what you earned. Keep it like cash, and show it to nobody."
    _write(path, programme, [(programme, about, member.code)])


def write_kept(path: Path, found: Sequence[str], network: str) -> None:
    """A code for each who came. Raises Refused `cli.unwritable`."""
    about = f"Thank you for coming. Members of a rewards programme of the network {network} earn by this code, once."
    _write(path, "You came", [("You came", about, code) for code in found])


def _write(path: Path, title: str, found: Sequence[tuple[str, str, str]]) -> None:
    sections = "\n".join(
        _SECTION.format(
            picture=qr.inline(codes.link(code)), heading=escape(heading), about=escape(about), code=code
        )
        for heading, about, code in found
    )
    write_new(path, _PAGE.format(title=escape(title), sections=sections).encode(), SECRET_MODE)
