"""Extract the text of RTF. `file_text` runs this module as a program, to limit its resources.

The program reads the file from standard input, and writes the fields of a `FileText` to standard output as JSON.
"""

from __future__ import annotations

import hashlib
import json
import re
import sys
from typing import Final

from striprtf.striprtf import destinations, rtf_to_text

from consilium.ingest.classification.resource_limits import limit_resources

_RTF_EMBEDDED: Final = re.compile(r"\\(object|objdata|bin\d)|INCLUDE(PICTURE|TEXT)")
_RTF_WITHOUT_TEXT: Final = frozenset(
    """
    author operator manager atnauthor atnid atndate atnicn atnparent atnref atntime atrfend atrfstart revtbl
    creatim revtim printim buptim generator template rsidtbl password passwordhash protusertbl protstart protend
    fonttbl falt fname panose fontemb fontfile colortbl stylesheet latentstyles lsdlockedexcept defchp defpap
    listtable listoverridetable pn pnseclvl pgptbl pgdsctbl themedata colorschememapping datastore xmlnstbl
    mmathPr wgrffmtfilter fchars lchars nesttableprops oldcprops oldpprops oldsprops oldtprops expandedcolortbl
    bkmkstart bkmkend datafield ffname ffformat ffentrymcr ffexitmcr sn propname pict picprop blipuid
    txfielddata
    """.split()  # noqa: SIM905
)
"""The destinations that hold only formatting, times and people's names. Every other destination is read as text."""
_RTF_TEXT_BOXES: Final = ("shptxt", "dptxbxtext")
"""striprtf reads these destinations, but joins their first word to the text before them."""
_RTF_TOKEN: Final = re.compile(r"(\\\*\s*)?\\([a-zA-Z]+)(-?\d+)?|\\.", re.DOTALL)
_RTF_BRACE: Final = re.compile(r"\\pict(?![a-z])|\\.|[{}]", re.DOTALL)
_RTF_NUMERIC_PROPERTY: Final = re.compile(r"\{\\sv -?\d*\}")
_RTF_MARGINS: Final = re.compile(
    r"(?:\\\*\s*)?\\(?:header[lrf]?|footer[lrf]?|footnote|shp|shpinst|shptxt|dptxbxtext)(?![a-z])"
)
"""The parts that a reader sees, but that striprtf would skip."""
_RTF_RAISED: Final = re.compile(r"\\(?:super|up[1-9]\d*)(?![a-z]) ?")
_RTF_NOT_PLAIN: Final = re.compile(r"\\(?:deleted|striked?|v|ffl|annotation)(?![a-z0])")
"""Revisions, hidden text, choices and comments, whose meaning plain text would change."""
_RTF_CHARSET: Final = re.compile(r"\\fcharset\d{1,10} ?")
"""striprtf searches for the semicolon after a font's character set, and takes cubic time if there is none."""
_RTF_PICTURE_MARKUP: Final = re.compile(r"\{[^{}]*\}|\\[a-z]+-?\d*|\s")


def read_rtf(source: str) -> tuple[str, str, list[str], str]:
    """Return the fields of a `FileText` for one or more RTF documents, and the plain text between them."""
    texts, shown_texts, image_hashes, position = list[str](), list[str](), list[str](), 0
    unread_part = "an image or an embedded file" if _RTF_EMBEDDED.search(source) else ""
    while (start := source.find("{\\rtf", position)) >= 0:
        end, pictures = _rtf_document(source, start)
        between, document = source[position:start], source[start:end]
        whole_document = _RTF_TOKEN.sub(_readable_destination, _RTF_NUMERIC_PROPERTY.sub("", document))
        texts += between, _rtf_text(whole_document)
        shown_texts += between, _rtf_text(_RTF_RAISED.sub("^", _RTF_MARGINS.sub(r"\\par ", document)))
        image_hashes += map(_picture_hash, pictures)
        if end is None:
            return "\n".join(texts), "a damaged part", image_hashes, ""
        position = end
    rest = source[position:].rstrip("\0")
    unread_part = unread_part or ("a damaged part" if re.search(r"\}|\\[a-z']", rest) else "")
    shown_text = "" if _RTF_NOT_PLAIN.search(source) else "\n".join([*shown_texts, rest])
    return "\n".join([*texts, rest]), unread_part, image_hashes, shown_text


def _rtf_text(document: str) -> str:
    document = _RTF_CHARSET.sub(r"\g<0>{\\*\\end;}", document)
    return rtf_to_text(document, errors="replace")


def _readable_destination(token: re.Match[str]) -> str:
    """Replace the start of a destination that striprtf would skip, unless it holds no text."""
    is_skipped = token[1] or token[2] in destinations or token[2] in _RTF_TEXT_BOXES
    return r"\par " if is_skipped and token[2] not in _RTF_WITHOUT_TEXT else token[0]


def _rtf_document(source: str, start: int) -> tuple[int | None, list[str]]:
    """Return the end of the document that begins at `start`, or None if it has none, and its pictures."""
    pictures: list[str] = []
    picture_starts: list[int | None] = []
    for token in _RTF_BRACE.finditer(source, start):
        if token[0] == "{":
            picture_starts.append(None)
        elif token[0] == r"\pict":
            picture_starts[-1] = token.start()
        elif token[0] == "}":
            if (picture_start := picture_starts.pop()) is not None:
                pictures.append(source[picture_start : token.start()])
            if not picture_starts:
                return token.end(), pictures
    return None, pictures


def _picture_hash(picture: str) -> str:
    digits = _RTF_PICTURE_MARKUP.sub("", picture[picture.rfind("}") + 1 :])
    try:
        return hashlib.sha256(bytes.fromhex(digits)).hexdigest()
    except ValueError:
        return hashlib.sha256(picture.encode(errors="replace")).hexdigest()


def main() -> None:
    """Read the file under the resource limits. Any failure ends the process with a status other than 0."""
    limit_resources()
    content = sys.stdin.buffer.read()
    try:
        source = content.decode("utf-8-sig")
    except UnicodeDecodeError:
        source = content.decode("cp1252", "replace")
    json.dump(read_rtf(source), sys.stdout)


if __name__ == "__main__":
    main()
