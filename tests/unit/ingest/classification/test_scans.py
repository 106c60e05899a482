"""Tesseract's text releases a scan only if it explains every mark on the page."""

import io
import math

import pytest
from PIL import ImageDraw, ImageFilter

from consilium.ingest.classification import scan_reader, scans
from consilium.ingest.classification.file_text import read_file
from consilium.ledger.errors import Refused
from scripts.tooling import faxes

pytestmark = [pytest.mark.integration, pytest.mark.extended]

LETTER = """\n\n\n\n\n\n\nDear colleague,

We treated your patient for pneumonia of the right lower lobe. She went home on the fifth day.
Please stop ramipril, and check her kidney function in one week.

Yours sincerely



Jonas Weber
"""


def scribble(draw, left, top, shade=0):
    points = [
        (left + step + 14 * math.cos(step / 4), top + 28 * math.sin(step / 4) * math.sin(step / 23))
        for step in range(330)
    ]
    draw.line(points, shade, 3)


MARKS = {
    "nothing": (lambda draw: None, True),
    "a signature": (lambda draw: scribble(draw, 150, 670), True),
    "a note below the name": (lambda draw: scribble(draw, 150, 850), False),
    "a note beside a logo": (
        lambda draw: (draw.ellipse((1350, 80, 1550, 280), "black"), scribble(draw, 800, 150)),
        False,
    ),
    "a rule and a box": (lambda draw: draw.rectangle((90, 360, 1600, 600), outline="black", width=2), True),
    "a logo": (lambda draw: draw.ellipse((1350, 80, 1550, 280), "black"), True),
    "a note below the letter": (lambda draw: scribble(draw, 500, 1400), False),
    "a note in the letterhead": (lambda draw: scribble(draw, 900, 150), False),
    "a picture": (lambda draw: draw.ellipse((500, 1200, 900, 1600), "black"), False),
}


def read(content):
    return scans.read_scan(content, read_file("", content).images, ["eng"])


@pytest.mark.parametrize("name", MARKS)
def test_only_a_signature_a_logo_and_lines_may_stay_unread(name):
    (page,), (draw_mark, is_read) = faxes.pages_of(LETTER), MARKS[name]
    draw_mark(ImageDraw.Draw(page))
    scan = read(faxes.fax_of([page]))
    assert (not scan.unread, "ramipril" in scan.text) == (is_read, True)


def test_every_page_of_a_pdf_file_is_read_and_a_blurred_or_turned_one_is_unread():
    first, second = (faxes.pages_of(text)[0] for text in (LETTER, "She takes dolutegravir every morning."))
    scan = read(faxes.fax_of([first, second], "PDF"))
    assert (scan.unread, "dolutegravir" in scan.text, len(scan.images)) == ("", True, 2)
    assert read(faxes.fax_of([first.filter(ImageFilter.GaussianBlur(2.2))])).unread
    assert read(faxes.fax_of([first.rotate(180)])).unread


def test_a_pencil_note_on_a_grey_scan_is_unread():
    (page,) = faxes.pages_of(LETTER)
    scribble(ImageDraw.Draw(page), 500, 1400, 190)
    page.save(file := io.BytesIO(), "PNG")
    assert read(file.getvalue()).unread


def test_a_missing_program_or_language_is_named(monkeypatch):
    with pytest.raises(Refused, match="lacks xyz"):
        scans.require_tesseract(["eng", "xyz"])
    monkeypatch.setenv("PATH", "")
    with pytest.raises(Refused, match="not on the PATH"):
        scans.require_tesseract(["eng"])


@pytest.mark.parametrize(
    ("confidence", "left", "height", "is_printed"),
    [(60, 170, 40, True), (40, 170, 40, False), (60, 400, 40, False), (60, 170, 60, False)],
)
def test_a_doubtful_heading_counts_as_print_only_if_it_is_like_the_next_line(
    confidence, left, height, is_printed
):
    heading = scan_reader._Word(("1", "1"), "1", left, 100, 200, height, confidence, "Diagnosis")
    next_word = scan_reader._Word(("1", "1"), "2", 168, 153, 200, 32, 96, "Sinusitis")
    assert (heading in scan_reader._printed([heading, next_word])) == is_printed
