"""Render a text like a fax, with skew and noise, to measure and test the reading of scans. These are not real faxes."""

from __future__ import annotations

import io
import random
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import matplotlib as mpl
import numpy as np
from PIL import Image, ImageDraw, ImageFilter, ImageFont

PAGE_SIZE: Final = (1_728, 2_292)
"""An A4 page at a fax's fine resolution of 204 by 196 pixels an inch."""
LINES_PER_PAGE: Final = 54
LINE_HEIGHT: Final = 38
MARGIN: Final = 120
SKEW_DEGREES_MAX: Final = 1.5
SPECK_SHARE: Final = 0.0005


def pages_of(text: str) -> list[Image.Image]:
    """Print a text in 10 points."""
    font = ImageFont.truetype(Path(mpl.get_data_path(), "fonts/ttf/DejaVuSans.ttf"), 28)
    lines = [part for line in text.expandtabs().splitlines() for part in textwrap.wrap(line, 85) or [""]]
    pages = []
    for start in range(0, len(lines), LINES_PER_PAGE):
        pages.append(page := Image.new("L", PAGE_SIZE, "white"))
        for number, line in enumerate(lines[start : start + LINES_PER_PAGE]):
            ImageDraw.Draw(page).text((MARGIN, MARGIN + number * LINE_HEIGHT), line, "black", font)
    return pages


def fax_of(pages: Sequence[Image.Image], file_format: str = "TIFF", seed: str = "") -> bytes:
    """Skew, blur and speckle pages, and save them in black and white."""
    chance, faxed_pages = random.Random(seed), []
    noise = np.random.default_rng(chance.getrandbits(32))
    for page in pages:
        angle = chance.uniform(-SKEW_DEGREES_MAX, SKEW_DEGREES_MAX)
        skewed = page.rotate(angle, Image.Resampling.BILINEAR, fillcolor="white")
        shades = np.asarray(skewed.filter(ImageFilter.GaussianBlur(0.6)))
        is_white = shades + noise.normal(0, 18, shades.shape) > 140
        faxed_pages.append(Image.fromarray(is_white ^ (noise.random(shades.shape) < SPECK_SHARE)))
    first_page, *other_pages = faxed_pages
    first_page.save(
        file := io.BytesIO(), file_format, save_all=True, append_images=other_pages, compression="group4"
    )
    return file.getvalue()
