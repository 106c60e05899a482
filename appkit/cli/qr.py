"""A QR code in a terminal, and as a picture.

Source: ISO/IEC 18004, by way of segno.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import segno
from rich.text import Text

from consilium.ledger.errors import Refused

QUIET_MODULES: Final = 4
"""What the standard leaves free around a code."""
PICTURE_SCALE: Final = 8
PICTURES: Final = (".png", ".svg")
_HALVES: Final = {(0, 0): " ", (1, 0): "▀", (0, 1): "▄", (1, 1): "█"}


def shown(text: str) -> Text:
    """Two modules in each character, dark on light whatever the terminal's colours are."""
    rows = [
        [int(one) for one in row] for row in segno.make_qr(text, error="l").matrix_iter(border=QUIET_MODULES)
    ]
    rows += [[0] * len(rows[0])] * (len(rows) % 2)
    lines = (
        "".join(_HALVES[pair] for pair in zip(upper, lower, strict=True))
        for upper, lower in zip(rows[::2], rows[1::2], strict=True)
    )
    return Text("\n".join(lines), style="black on bright_white", no_wrap=True)


def inline(text: str) -> str:
    """An SVG element, for a page, which may draw it in another size."""
    code = segno.make_qr(text, error="m")
    width, height = code.symbol_size(scale=PICTURE_SCALE, border=QUIET_MODULES)
    element = str(code.svg_inline(border=QUIET_MODULES, scale=PICTURE_SCALE, omitsize=True))
    return f'<svg width="{width}" height="{height}"{element.removeprefix("<svg")}'


def draw(text: str, path: Path) -> None:
    """Write a picture, PNG or SVG by the name's end. Raises Refused `cli.bad_value`, `cli.unwritable`."""
    if path.suffix.lower() not in PICTURES:
        raise Refused("cli.bad_value", f"{path}: a picture's name ends in {' or '.join(PICTURES)}")
    try:
        segno.make_qr(text, error="m").save(str(path), border=QUIET_MODULES, scale=PICTURE_SCALE)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error.strerror}") from None
