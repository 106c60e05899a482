"""QR codes: what a terminal shows is what the library made, and a picture is written where it was asked for."""

from __future__ import annotations

from pathlib import Path

import pytest
import segno

from consilium.appkit.cli import qr
from consilium.ledger.errors import Refused

TEXT = "A2" * 76


def test_a_terminal_qr_code_packs_two_modules_into_each_character() -> None:
    dark = {"█": (1, 1), "▀": (1, 0), "▄": (0, 1), " ": (0, 0)}
    lines = qr.shown(TEXT).plain.split("\n")
    rows = [[dark[one][half] for one in line] for line in lines for half in (0, 1)]
    made = [list(row) for row in segno.make_qr(TEXT, error="l").matrix_iter(border=4)]
    assert rows[: len(made)] == made
    assert not any(map(any, rows[len(made) :]))


def test_an_image_is_written_as_png_or_svg(tmp_path: Path) -> None:
    qr.draw(TEXT, tmp_path / "card.png")
    qr.draw(TEXT, tmp_path / "card.SVG")
    assert (tmp_path / "card.png").read_bytes().startswith(b"\x89PNG")
    assert b"<svg" in (tmp_path / "card.SVG").read_bytes()
    for path, code in (
        (tmp_path / "card.pdf", "cli.bad_value"),
        (tmp_path / "none" / "card.png", "cli.unwritable"),
    ):
        with pytest.raises(Refused) as refused:
            qr.draw(TEXT, path)
        assert refused.value.code == code


def test_an_inline_svg_is_scalable() -> None:
    element = qr.inline(TEXT)
    width, height = segno.make_qr(TEXT, error="m").symbol_size(scale=8, border=4)
    assert element.startswith(f'<svg width="{width}" height="{height}" viewBox="0 0 {width} {height}"')
