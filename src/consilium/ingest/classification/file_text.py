"""Read the text of a letter's file in bounded time and memory: plain text, HTML, XML such as C-CDA, RTF and PDF.

Every function here blocks, so call it off the event loop.
"""

from __future__ import annotations

import codecs
import hashlib
import html
import json
import re
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from threading import BoundedSemaphore, Lock
from typing import Final, NamedTuple

from consilium.formats import file_types
from consilium.runtime.cache import BoundedCache

MARKUP_BYTES_MAX: Final = 2 * 1024**2
PDF_BYTES_MAX: Final = 16 * 1024**2
TEXT_CHARS_MAX: Final = 200_000
READER_TIMEOUT_S: Final = 30
READERS_MAX: Final = 2
TEXTS_CACHED_MAX: Final = 32
TOO_LONG: Final = "text beyond the size limit"
BUSY: Final = "a file that this machine was too busy to read"
"""The unread part of a file whose reading may succeed later."""

_reader_slots: Final = BoundedSemaphore(READERS_MAX)
_CHARSET: Final = re.compile(r"charset=\"?([\w-]{1,40})", re.IGNORECASE)
_MARKUP_TYPE: Final = re.compile(r"(text|application)/([\w.+-]*xml|html)\b")
_PLAIN_MARKUP: Final = re.compile(
    r"<!doctype[^<>]*>|</?(?:html|head|title|meta|body|div|p|br|hr|h[1-6]|pre|span|font|b|i|u|em|strong|sub|sup|ul|li"
    r"|table|thead|tbody|tr|td|th)(?:\s+(?!hidden|title)[\w:-]+=(?:\"[^\"<>]*\"|'[^'<>]*'))*\s*/?>",
    re.IGNORECASE,
)
"""The tags that plain text can do without."""
_HIDING_STYLE: Final = re.compile(r"line-through|display\s*:\s*none|hidden|vertical-align", re.IGNORECASE)
_SPACED_LETTERS: Final = re.compile(r"(?<!\S)(?:[^\W\d_] ){2,}[^\W\d_](?![^\W_])")
_SPACED_WORD_CHARS_MAX: Final = 24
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
    """A file's text, and a description of a part that could not be read, which is empty if there is none.

    `images` has the SHA-256 hash of each image that may hold text. An institution can approve its logos by them.
    `shown` is the text that a reader of RTF sees. It is empty if plain text would change the meaning.
    """

    text: str
    unread: str = ""
    images: tuple[str, ...] = ()
    shown: str = ""


_texts_by_digest: Final[BoundedCache[bytes, FileText]] = BoundedCache(TEXTS_CACHED_MAX)
"""The texts of recent files, because a conversion and each classification read them."""
_cache_lock: Final = Lock()


def read_file(content_type: str, content: bytes) -> FileText:
    """Return a file's text. The content decides between the formats, because senders often declare the wrong one."""
    declared_type, media_type = content_type.strip().lower(), file_types.media_type_of(content)
    if media_type in (file_types.PDF, file_types.RTF):
        file_text = _read_isolated(
            "isolated_reader" if media_type == file_types.PDF else "rtf_reader", content
        )
    elif media_type.startswith("image/"):
        file_text = FileText("", images=(hashlib.sha256(content).hexdigest(),))
    elif len(content) > MARKUP_BYTES_MAX:
        file_text = FileText("", TOO_LONG)
    elif media_type or _MARKUP_TYPE.match(declared_type):
        file_text = read_markup(_decode(content, content_type))
    elif declared_type.startswith("text/"):
        return read_text(_decode(content, content_type))
    else:
        file_text = FileText("", f"a file of type {content_type or 'unknown'}")
    return _checked(file_text)


def read_text(text: str) -> FileText:
    """Return the text of a field that may hold RTF, HTML or a file in Base64 instead of plain text."""
    if content := file_types.decoded_file(text):
        return read_file("", content)
    if file_types.RTF_START in text:
        return _checked(_read_isolated("rtf_reader", text.encode(errors="replace")))
    return _checked(read_markup(text) if _is_markup(text) else FileText(text))


def is_plain(text: str) -> bool:
    """Return whether a text field holds neither markup nor an encoded file."""
    return not (file_types.RTF_START in text or _is_markup(text) or file_types.decoded_file(text))


def plain_text(text: str) -> str:
    """Return a text field without its RTF or HTML markup. It stays as it is if that could change its meaning."""
    if not (_is_markup(text) or file_types.has_markup(text)):
        return text
    file_text = _checked(read_markup(text)) if is_plain(text) else read_text(text)
    if file_text.unread or file_text.images:
        return text
    if file_types.RTF_START in text:
        return re.sub(r"\n\s*\n", "\n\n", file_text.shown).strip() or (
            "" if not file_text.text.strip() else text
        )

    def replace_tag(tag: re.Match[str]) -> str:
        name = re.split(r"[\s/>]", tag[0].lower().lstrip("</"))[0]
        return "^" if tag[0].lower().startswith("<sup") else "" if name in _INLINE_TAGS else "\n"

    body = _PLAIN_MARKUP.sub(replace_tag, _STYLE_SHEET.sub("", text))
    is_plain_enough = "<" not in body and not _HIDING_STYLE.search(text)
    return re.sub(r"\s*\n\s*", "\n", html.unescape(body)).strip() if is_plain_enough else text


def _is_markup(text: str) -> bool:
    head = text[: file_types.HEAD_BYTES]
    return head.lstrip().startswith("<") and bool(file_types.media_type_of(head.encode(errors="replace")))


def _checked(file_text: FileText) -> FileText:
    """Join widely spaced letters, and report text that is too long or cannot be searched."""
    text, unread_part = file_text.text[:TEXT_CHARS_MAX], file_text.unread
    spaced_words = [letters.replace(" ", "") for letters in _SPACED_LETTERS.findall(text)]
    if len(file_text.text) > TEXT_CHARS_MAX:
        unread_part = TOO_LONG
    elif _ENCODED_TEXT.search(text) or any(len(word) > _SPACED_WORD_CHARS_MAX for word in spaced_words):
        unread_part = unread_part or "encoded or damaged text"
    return file_text._replace(text=text, unread=unread_part)


def with_spaced_words(text: str) -> str:
    """Return a text that is followed by each line with widely spaced letters, in which those letters are joined."""
    joined_lines = (
        _SPACED_LETTERS.sub(lambda letters: letters[0].replace(" ", ""), line)
        for line in text.splitlines()
        if _SPACED_LETTERS.search(line)
    )
    return "\n\n".join((text, *joined_lines))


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
        except LookupError, ValueError:
            continue
    return content.decode("cp1252", "replace")


def _read_isolated(module: str, content: bytes) -> FileText:
    """Read a PDF or RTF file in a process of its own, because a small file can take hours or gigabytes to parse."""
    if len(content) > PDF_BYTES_MAX:
        return FileText("", TOO_LONG)
    digest = hashlib.sha256(module.encode() + content).digest()
    with _cache_lock:
        if (file_text := _texts_by_digest.get(digest)) is not None:
            return file_text
    command = [sys.executable, "-P", "-m", f"{__package__}.{module}"]
    with _reader_slots:
        file_text = run_reader(command, content, READER_TIMEOUT_S)
    if file_text.unread != BUSY:
        with _cache_lock:
            _texts_by_digest[digest] = file_text
    return file_text


def run_reader(
    command: Sequence[str], content: bytes, timeout_s: float, environment: Mapping[str, str] | None = None
) -> FileText:
    """Run a program that limits its own resources, and that answers a file with the fields of a `FileText` as JSON."""
    try:
        process = subprocess.run(
            command,
            input=content,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            timeout=timeout_s,
            env=environment,
            check=False,
        )
    except subprocess.TimeoutExpired, OSError:
        return FileText("", BUSY)
    if (
        process.returncode == -signal.SIGKILL
    ):  # The system was short of memory. Its own limits end it otherwise.
        return FileText("", BUSY)
    if process.returncode:
        return FileText("", "a file that is damaged, encrypted or too complex")
    file_text = FileText(*json.loads(process.stdout))
    text, shown_text = (text[: TEXT_CHARS_MAX + 1] for text in (file_text.text, file_text.shown))
    return FileText(text, file_text.unread, tuple(file_text.images), shown_text)
