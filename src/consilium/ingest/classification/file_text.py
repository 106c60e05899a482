"""Read the text of a letter's file in bounded time and memory: plain text, HTML, XML such as C-CDA, RTF and PDF.

Every function here blocks, so call it off the event loop.
"""

from __future__ import annotations

import codecs
import html
import json
import re
import subprocess
import sys
from pathlib import Path
from threading import BoundedSemaphore
from typing import Final, NamedTuple

MARKUP_BYTES_MAX: Final = 2 * 1024**2
PDF_BYTES_MAX: Final = 16 * 1024**2
TEXT_CHARS_MAX: Final = 200_000
READER_TIMEOUT_S: Final = 30
READERS_MAX: Final = 2
TOO_LONG: Final = "text beyond the size limit"

_reader_slots: Final = BoundedSemaphore(READERS_MAX)
_CHARSET: Final = re.compile(r"charset=\"?([\w-]{1,40})", re.IGNORECASE)
_MARKUP_TYPE: Final = re.compile(r"(text|application)/([\w.+-]*xml|html)\b")
_MARKUP_START: Final = re.compile(r"\s*<(\?xml|!doctype|html|body|div|p\b|ClinicalDocument)", re.IGNORECASE)
_TAG: Final = re.compile(r"</?(?:[\w-]++:)?([A-Za-z][\w-]*+)([^<>]*+)>")
_ATTRIBUTE_TEXT: Final = re.compile(r"\b(?:alt|title|displayName|value)=(?:\"([^\"]*)\"|'([^']*)')")
_INLINE_TAGS: Final = frozenset(
    {"a", "b", "content", "em", "font", "i", "mark", "span", "strong", "sub", "sup", "u", "wbr"}
)
_TAGS_WITHIN_WORD: Final = re.compile(
    rf"(?<![^\W\d_])([^\W\d_]++)(?:</?(?:{'|'.join(sorted(_INLINE_TAGS))})\b[^<>]*+>)++(?=([^\W\d_]++))",
    re.IGNORECASE,
)
_EMBEDDING_TAGS: Final = frozenset(
    {"audio", "canvas", "embed", "iframe", "image", "img", "nonxmlbody", "object", "observationmedia"}
    | {"rendermultimedia", "script", "svg", "video"}
)
_STYLE_SHEET: Final = re.compile(r"<style\b[^<>]*>[^<]*</style>", re.IGNORECASE)
_EMBEDDED_DATA: Final = re.compile(r";base64,|representation=.B64|<!ENTITY|\burl\(", re.IGNORECASE)
_ENCODED_TEXT: Final = re.compile(
    r"(?<![A-Za-z0-9+/])[A-Za-z0-9+/]{72}|[\x00-\x08\x0e-\x1b\ufffd\ue000-\uefff]"
)


class FileText(NamedTuple):
    """A file's text. `unread` describes a part that could not be read, and is empty if there is none."""

    text: str
    unread: str = ""


def read_file(content_type: str, content: bytes) -> FileText:
    """Return a file's text. The content decides between the formats, because senders often declare the wrong one."""
    if b"%PDF-" in content[:1024]:
        file_text = _read_isolated(content)
    elif len(content) > MARKUP_BYTES_MAX:
        file_text = FileText("", TOO_LONG)
    elif content.lstrip().startswith(b"{\\rtf"):
        file_text = _read_isolated(content)
    elif (media_type := content_type.strip().lower()).startswith("text/") or _MARKUP_TYPE.match(media_type):
        text = _decode(content, content_type)
        is_markup = _MARKUP_TYPE.match(media_type) or _MARKUP_START.match(text)
        file_text = read_markup(text) if is_markup else FileText(text)
    else:
        file_text = FileText("", f"a file of type {content_type or 'unknown'}")
    if len(file_text.text) > TEXT_CHARS_MAX:
        return FileText(file_text.text[:TEXT_CHARS_MAX], TOO_LONG)
    if not file_text.unread and _ENCODED_TEXT.search(file_text.text):
        return FileText(file_text.text, "encoded or damaged text")
    return file_text


def read_markup(markup: str) -> FileText:
    """Return the text of HTML or XML. One linear scan finds the tags, so no entity or deep nesting can expand."""
    if len(markup) > MARKUP_BYTES_MAX:
        return FileText("", TOO_LONG)
    tag_names: set[str] = set()
    attribute_texts: list[str] = []

    def replace_tag(tag: re.Match[str]) -> str:
        name = tag[1].lower()
        tag_names.add(name)
        attribute_texts.extend("".join(quoted) for quoted in _ATTRIBUTE_TEXT.findall(tag[2]))
        if "=" not in tag[2] and tag[2].strip(" /"):
            attribute_texts.append(name + tag[2])  # This is text in angle brackets rather than a tag.
        return "" if name in _INLINE_TAGS else "\n\n"

    body = _STYLE_SHEET.sub("", markup)
    # An inline tag may divide one word or separate two. Two adjacent tags usually separate words.
    text = _TAG.sub(replace_tag, body.replace("><", "> <"))
    # The search reads letters on both sides of a line break as two words and as one.
    divided_words = dict.fromkeys(map("\n".join, _TAGS_WITHIN_WORD.findall(body)))
    has_embedded_part = not tag_names.isdisjoint(_EMBEDDING_TAGS) or _EMBEDDED_DATA.search(markup)
    return FileText(
        html.unescape("\n\n".join([text, *attribute_texts, *divided_words])),
        "an image or an embedded file" if has_embedded_part else "",
    )


def _decode(content: bytes, content_type: str) -> str:
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16", "replace")
    declared = _CHARSET.search(content_type) or _CHARSET.search(content[:1024].decode("latin-1"))
    is_wide = declared is not None and declared[1].lower().startswith(("utf-16", "utf-32"))
    for encoding in (*(() if is_wide else ("utf-8-sig",)), *(declared.groups() if declared else ())):
        try:
            return content.decode(encoding)
        except (LookupError, ValueError):
            continue
    return content.decode("cp1252", "replace")


def _read_isolated(content: bytes) -> FileText:
    """Read a PDF or RTF file in a process of its own, because a small file can take hours or gigabytes to parse."""
    if len(content) > PDF_BYTES_MAX:
        return FileText("", TOO_LONG)
    command = [sys.executable, "-P", str(Path(__file__).with_name("isolated_reader.py"))]
    try:
        with _reader_slots:
            process = subprocess.run(
                command,
                input=content,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                timeout=READER_TIMEOUT_S,
                check=True,
            )
    except (subprocess.SubprocessError, OSError):
        return FileText("", "a file that is damaged, encrypted or too complex")
    return FileText(**json.loads(process.stdout))
