"""Recognise the text of a scan with Tesseract, and find out whether it has read every mark on each page.

`scans` runs this module as a program, to limit its resources. The arguments are Tesseract's languages and the hashes of
the images to read. The file comes from standard input, and its text and unread part go to standard output as JSON.
"""

from __future__ import annotations

import io
import json
import re
import statistics
import subprocess
import sys
from collections.abc import Collection, Iterator
from itertools import groupby
from typing import Any, Final, NamedTuple, TypeAlias

import numpy as np
from numpy.typing import NDArray
from PIL import Image, ImageFilter, ImageOps, ImageSequence
from pypdf import PdfReader

from consilium.ingest.classification.isolated_reader import HEADER_SHARE, image_hash
from consilium.ingest.classification.resource_limits import limit_resources

MEMORY_BYTES_MAX: Final = 2 * 1024**3
CPU_S_MAX: Final = 120
"""The limit for this process, and again for Tesseract on each page."""
PAGES_MAX: Final = 30
PIXELS_MAX: Final = 40_000_000
PAGE_WIDTH: Final = 2_400
"""Each page is scaled to this width, which is about 290 pixels an inch. The other lengths are in those pixels."""
FAX_WIDTH: Final = 1_728
CONFIDENCE_MIN: Final = 70
DOUBTFUL_SHARE_MAX: Final = 0.05
"""The share of a page's words that may have a lower confidence."""
LONE_CONFIDENCE_MIN: Final = 55
"""The confidence that suffices for a short page's only doubtful word, or for a heading in line with the print."""
HEADING_HEIGHT_RATIO_MAX: Final = 1.4
HEADING_OFFSET_MAX: Final = 15
"""The distance between the left edges of such a heading and of the line before or after it."""
WORD_HEIGHT_MAX: Final = 130
"""Tesseract can take a picture for one large character."""
LINE_LENGTH_MIN: Final = 90
"""A straight run of ink of this length is a rule, an underline or the edge of the paper."""
CELL_SIDE: Final = 24
CELL_INK_MIN: Final = 40
STRAY_CELLS_MAX: Final = 3
"""The cells with ink outside all words that count as dust."""
LOGO_INK_SHARE_MIN: Final = 0.9
"""A logo fills its cells, and handwriting does not."""
SIGNATURE_HEIGHT: Final = 330
"""A signature lies between the greeting and the printed name, and is at most this high."""
SIGNATURE_WIDTH: Final = 900
_INK_CONTRAST_MIN: Final = 40
"""The difference from the paper's grey level that a pencil still reaches."""
_WORD_MARGIN: Final = 10
_CLOSING: Final = re.compile(
    r"(?i)\W*(yours|sincerely|faithfully|truly|regards|wishes|signed|signature|gr[uü](ß|ss|b)(en?)?|unterschrift"
    r"|hochachtung\w*|cordialement|confraternellement|atentamente|saluti|groet|hoogachtend|cumprimentos)\W*"
)

_Mask: TypeAlias = NDArray[np.bool_]


class _Word(NamedTuple):
    paragraph: tuple[str, str]
    line: str
    left: int
    top: int
    width: int
    height: int
    confidence: float
    text: str


def read_page(image: Image.Image, languages: str) -> tuple[str, str]:
    """Return a page's text, and a description of a part that was not read, which is empty if there is none."""
    page = _normalised(image)
    words = _recognise(page, languages)
    closings = [word for word in words if _CLOSING.fullmatch(word.text)]
    signature_top = closings[-1].top if closings else page.height
    name_bottoms = (
        word.top + word.height
        for word in words
        if closings and word.confidence >= CONFIDENCE_MIN and len(word.text) > 2
        if word.top > signature_top + closings[-1].height
    )
    signature = range(signature_top, min(signature_top + SIGNATURE_HEIGHT, *name_bottoms, page.height))

    def is_in_signature(word: _Word) -> bool:
        return word.confidence < CONFIDENCE_MIN and word.top in signature

    words = [word for word in words if not is_in_signature(word)]
    text = "\n\n".join(
        "\n".join(
            " ".join(word.text for word in line) for _, line in groupby(paragraph, lambda word: word.line)
        )
        for _, paragraph in groupby(words, lambda word: word.paragraph)
    )
    if _is_poor([word.confidence for word in words if re.search(r"[^\W\d_]{3}", word.text)]):
        return text, "a page with poor recognition"
    shades = np.asarray(page)
    stray_ink = _without_lines(shades < np.median(shades[::8, ::8]) - _INK_CONTRAST_MIN)
    for word in _printed(words):
        top, left = max(word.top - _WORD_MARGIN, 0), max(word.left - _WORD_MARGIN, 0)
        stray_ink[
            top : word.top + word.height + _WORD_MARGIN, left : word.left + word.width + _WORD_MARGIN
        ] = False
    return text, "handwriting or a picture" if _has_unread_marks(stray_ink, signature) else ""


def _normalised(image: Image.Image) -> Image.Image:
    """Return a grey page of PAGE_WIDTH with square pixels. A slight blur removes a fax's specks."""
    image = ImageOps.exif_transpose(image)
    if image.has_transparency_data:
        image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image.convert("RGBA"))
    is_standard_fax = image.width == FAX_WIDTH and image.height < FAX_WIDTH
    height = round(image.height * PAGE_WIDTH / image.width) * (2 if is_standard_fax else 1)
    if height * PAGE_WIDTH > PIXELS_MAX:
        raise ValueError("the image is no page")
    page = image.convert("L").resize((PAGE_WIDTH, max(height, 1)), Image.Resampling.BICUBIC)
    return ImageOps.autocontrast(page).filter(ImageFilter.GaussianBlur(1.2))


def _recognise(page: Image.Image, languages: str) -> list[_Word]:
    page.save(page_file := io.BytesIO(), "PPM")
    command = ["tesseract", "stdin", "stdout", "-l", languages, "--dpi", "290", "-c", "tessedit_create_tsv=1"]
    table = subprocess.run(command, input=page_file.getvalue(), stdout=subprocess.PIPE, check=True).stdout
    words = []
    for row in table.decode().splitlines()[1:]:
        _, _, block, paragraph, line, _, left, top, width, height, confidence, text = row.split("\t")
        if text.strip():
            box = int(left), int(top), int(width), int(height)
            words.append(_Word((block, paragraph), line, *box, float(confidence), text))
    return words


def _is_poor(confidences: list[float]) -> bool:
    doubtful = [confidence for confidence in confidences if confidence < CONFIDENCE_MIN]
    is_lone_doubt = len(doubtful) == 1 < len(confidences) and doubtful[0] >= LONE_CONFIDENCE_MIN
    return len(doubtful) > DOUBTFUL_SHARE_MAX * len(confidences) and not is_lone_doubt


def _printed(words: list[_Word]) -> list[_Word]:
    """Return the sure words, and the doubtful ones that have the size of the sure words in or next to their line."""
    printed_words: list[_Word] = []
    lines = [list(line) for _, line in groupby(words, lambda word: (word.paragraph, word.line))]
    for number, line in enumerate(lines):
        height_max = min(2 * _print_height(line), WORD_HEIGHT_MAX)
        if not height_max and all(word.confidence >= LONE_CONFIDENCE_MIN for word in line):
            neighbours = lines[max(number - 1, 0) : number + 2]
            aligned_lines = (
                other for other in neighbours if abs(other[0].left - line[0].left) <= HEADING_OFFSET_MAX
            )
            height_max = min(
                HEADING_HEIGHT_RATIO_MAX * max(map(_print_height, aligned_lines)), WORD_HEIGHT_MAX
            )
        printed_words += (
            word
            for word in line
            if word.height <= (WORD_HEIGHT_MAX if word.confidence >= CONFIDENCE_MIN else height_max)
        )
    return printed_words


def _print_height(line: list[_Word]) -> float:
    """Return the usual height of a line's sure words, or 0 if it has none."""
    heights = [
        word.height for word in line if word.confidence >= CONFIDENCE_MIN and re.search(r"\w", word.text)
    ]
    return statistics.median(heights) if heights else 0


def _without_lines(ink: _Mask) -> _Mask:
    def horizontal_lines(mask: _Mask) -> _Mask:
        thick = mask | np.roll(mask, 1, axis=0) | np.roll(mask, -1, axis=0)  # This follows a skewed line.
        ends = _window_sums(thick, LINE_LENGTH_MIN) == LINE_LENGTH_MIN
        return _window_sums(ends[:, ::-1], LINE_LENGTH_MIN)[:, ::-1] > 0

    lines = horizontal_lines(ink) | horizontal_lines(ink.T).T
    # A filled shape has long runs too, but unlike a line it is thick in both directions.
    is_thick = (_window_sums(lines, CELL_SIDE) == CELL_SIDE) & (
        _window_sums(lines.T, CELL_SIDE).T == CELL_SIDE
    )
    return ink & (is_thick | ~lines)


def _window_sums(mask: _Mask, length: int) -> NDArray[np.int16]:
    """Count the set pixels among each pixel and those before it in its row, `length` in all."""
    sums = np.cumsum(mask, axis=1, dtype=np.int16)
    sums[:, length:] -= sums[:, :-length].copy()
    return sums


def _has_unread_marks(stray_ink: _Mask, signature: range) -> bool:
    """Return whether there is more ink than dust, a logo in the letterhead and one signature explain."""
    rows, columns = (side // CELL_SIDE for side in stray_ink.shape)
    cells = stray_ink[: rows * CELL_SIDE, : columns * CELL_SIDE].reshape(rows, CELL_SIDE, columns, CELL_SIDE)
    ink_counts = cells.sum(axis=(1, 3))
    is_marked = ink_counts >= CELL_INK_MIN
    is_logo = ink_counts >= LOGO_INK_SHARE_MIN * CELL_SIDE**2
    is_logo[int(rows * HEADER_SHARE) :] = False
    for row, column in np.argwhere(is_logo):
        is_marked[max(row - 2, 0) : row + 3, max(column - 2, 0) : column + 3] = False
    signed_rows = slice(signature.start // CELL_SIDE, signature.stop // CELL_SIDE + 1)
    (signed_columns,) = np.nonzero(is_marked[signed_rows].any(axis=0))
    if signed_columns.size and np.ptp(signed_columns) * CELL_SIDE <= SIGNATURE_WIDTH:
        is_marked[signed_rows] = False
    return int(is_marked.sum()) > STRAY_CELLS_MAX


def _pages(content: bytes, image_hashes: Collection[str]) -> Iterator[Image.Image]:
    """Yield an image file's pages, or those images of a PDF file. Raises if the file lacks one of them."""
    if b"%PDF-" not in content[:1024]:
        yield from ImageSequence.Iterator(
            Image.open(io.BytesIO(content), formats=("TIFF", "PNG", "JPEG", "GIF"))
        )
        return
    missing_hashes = set(image_hashes)
    for page in PdfReader(io.BytesIO(content)).pages:
        page_image: Any
        for page_image in page.images:
            if (found_hash := image_hash(page_image.indirect_reference.get_object())) in missing_hashes:
                missing_hashes.remove(found_hash)
                yield page_image.image.rotate(-page.rotation, expand=True)
    if missing_hashes:
        raise ValueError("an image is on no page")


def main(languages: str, *image_hashes: str) -> None:
    """Read the file under the resource limits. Any failure ends the process with a status other than 0."""
    limit_resources(MEMORY_BYTES_MAX, CPU_S_MAX)
    Image.MAX_IMAGE_PIXELS = PIXELS_MAX
    texts, unread_part = [], ""
    for number, page in enumerate(_pages(sys.stdin.buffer.read(), image_hashes), 1):
        text, unread_part = read_page(page, languages) if number <= PAGES_MAX else ("", "too many pages")
        texts.append(text)
        if unread_part:
            break
    json.dump(["\n\n".join(texts), unread_part], sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
