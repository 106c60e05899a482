"""Recognise a document's format by its content, because senders often declare the wrong one or none.

For example, a text field that begins with `{\\rtf1` is an RTF file, and one that begins with `JVBERi` is a PDF file in
Base64. `web/portal/records/documents/format.ts` recognises the same formats in the browser.
"""

from __future__ import annotations

import base64
import re
from typing import Final

PDF: Final = "application/pdf"
RTF: Final = "application/rtf"
HTML: Final = "text/html"
XML: Final = "application/xml"
RTF_START: Final = "{\\rtf"
HEAD_BYTES: Final = 1_024

_SIGNATURES: Final = {
    "image/png": rb"\x89PNG",
    "image/jpeg": rb"\xff\xd8\xff",
    "image/tiff": rb"II\*\0|MM\0\*",
    "image/gif": rb"GIF8[79]a",
    RTF: rb"(?:\xef\xbb\xbf)?\s*\{\\rtf",
    HTML: rb"(?is:(?:\xef\xbb\xbf)?\s*(?:<\?xml[^>]*>\s*)?<(?:!doctype html|html|body|div|p)(?:>|\s[^<>]*>))",
    XML: rb"(?:\xef\xbb\xbf)?\s*<(?:\?xml|ClinicalDocument)",
    PDF: rb"(?s:.*)%PDF-",
}
_ENDINGS: Final = {PDF: b"%%EOF", RTF: b"}", "image/png": b"IEND", "image/jpeg": b"\xff\xd9"}
_HTML_TAG: Final = re.compile(
    r"<(/?)(a|b|big|blockquote|body|br|caption|center|code|col|colgroup|dd|del|div|dl|dt|em|font|h[1-6]|head|hr|html|i|img"
    r"|ins|li|mark|meta|ol|p|pre|s|small|span|strike|strong|style|sub|sup|table|tbody|td|tfoot|th|thead|tr|tt|u|ul)"
    r"(?:\s+[\w:-]+\s*=[^<>]*|\s*/?)>",
    re.IGNORECASE | re.ASCII,
)
"""`web/clinical/markup.ts` has the same pattern."""
_ENCODED_FILE: Final = re.compile(r"[A-Za-z0-9+/\r\n]{40,}=*\s*")
_BASE64_START: Final = re.compile(r"(?:[A-Za-z0-9+/]{4}){2,4}")


def media_type_of(content: bytes) -> str:
    """Return the media type that a file's beginning shows, or an empty string."""
    head = content[:HEAD_BYTES]
    return next((name for name, signature in _SIGNATURES.items() if re.match(signature, head)), "")


def has_markup(text: str) -> bool:
    """Return whether a text field holds RTF or HTML."""
    head = text[:HEAD_BYTES].encode(errors="replace")
    return RTF_START in text or media_type_of(head) == HTML or has_html_fragment(text)


def has_html_fragment(text: str) -> bool:
    """Return whether a text has `<br>`, or a known tag that is closed later. `a<b` and `<normal>` are plain text."""
    opened_names = set()
    for tag in _HTML_TAG.finditer(text):
        is_closing, name = bool(tag[1]), tag[2].lower()
        if name == "br" or (is_closing and name in opened_names):
            return True
        if not is_closing:
            opened_names.add(name)
    return False


def without_markup(text: str) -> str:
    """Return a text field for a one-line display, which must not show markup and cannot show its formatting."""
    return "formatted text, which only the record shows" if has_markup(text) else text


def is_encoded_file(text: str) -> bool:
    """Return whether a text begins like a known format in Base64."""
    start = _BASE64_START.match(text)
    return start is not None and bool(media_type_of(base64.b64decode(start[0])))


def decoded_file(text: str) -> bytes:
    """Return the file that a text holds in Base64, which may have line breaks, or no bytes if it holds none."""
    try:
        return (
            base64.b64decode("".join(text.split()).rstrip("=") + "==")
            if _ENCODED_FILE.fullmatch(text) and is_encoded_file(text)
            else b""
        )
    except ValueError:
        return b""


def is_whole_file(text: str) -> bool:
    """Return whether a text is a PDF, RTF or image file in Base64, and not only its first part."""
    content = decoded_file(text)
    ending = _ENDINGS.get(media_type_of(content))
    return ending is not None and ending in content[-16:]


def rtf_bytes(source: str) -> bytes:
    """Encode RTF that has arrived as text. Characters outside ASCII get escapes, which suit every code page."""

    def escape(character: re.Match[str]) -> str:
        units = memoryview(character[0].encode("utf-16", "replace")[2:]).cast("h")
        return "{\\uc1" + "".join(f"\\u{unit}?" for unit in units) + "}"

    return re.sub(r"[^\x00-\x7f]", escape, source.lstrip("\ufeff")).encode()
