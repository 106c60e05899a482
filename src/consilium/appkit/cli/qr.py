"""Render QR codes for terminals, web pages and image files.

Source: ISO/IEC 18004, implemented by segno.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import segno
from rich.text import Text

from consilium.ledger.errors import Refused

QUIET_MODULES: Final = 4
"""The width of the quiet zone that the standard requires around a code."""
PICTURE_SCALE: Final = 8
PICTURES: Final = (".png", ".svg")
_HALVES: Final = {(0, 0): " ", (1, 0): "▀", (0, 1): "▄", (1, 1): "█"}


def shown(text: str) -> Text:
    """Render a QR code for a terminal, with two modules per character, dark on light in any colour scheme."""
    rows = [
        [int(module) for module in row]
        for row in segno.make_qr(text, error="l").matrix_iter(border=QUIET_MODULES)
    ]
    rows += [[0] * len(rows[0])] * (len(rows) % 2)
    lines = (
        "".join(_HALVES[pair] for pair in zip(upper, lower, strict=True))
        for upper, lower in zip(rows[::2], rows[1::2], strict=True)
    )
    return Text("\n".join(lines), style="black on bright_white", no_wrap=True)


def inline(text: str) -> str:
    """Render a QR code as a scalable inline SVG element."""
    code = segno.make_qr(text, error="m")
    width, height = code.symbol_size(scale=PICTURE_SCALE, border=QUIET_MODULES)
    element = str(code.svg_inline(border=QUIET_MODULES, scale=PICTURE_SCALE, omitsize=True))
    return f'<svg width="{width}" height="{height}"{element.removeprefix("<svg")}'


def draw(text: str, path: Path) -> None:
    """Write a QR code as a PNG or SVG image, depending on the file extension.

    Raises:
        Refused: `cli.bad_value` for another extension, or `cli.unwritable`.
    """
    if path.suffix.lower() not in PICTURES:
        raise Refused("cli.bad_value", f"{path}: the image file name must end in {' or '.join(PICTURES)}")
    try:
        segno.make_qr(text, error="m").save(str(path), border=QUIET_MODULES, scale=PICTURE_SCALE)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error.strerror}") from None
