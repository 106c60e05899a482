"""Render an export as one HTML page that needs no script and no network.

The page shows every field of every record instead of a summary, so that it cannot drop a status or a negation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from html import escape
from itertools import groupby
from typing import Final

from consilium.client.crypto.envelope import TIME_MS_MAX
from consilium.client.documents.export_format import SCOPE_NOTES, Entry, Index, resource_in
from consilium.client.documents.package_files import PackageFiles
from consilium.formats.fhir import display

TEXT_CHARS_MAX: Final = 20_000
EARLIEST_MS: Final = 10**12
"""A smaller number of milliseconds is shown as a duration, not as a time before September 2001."""
_HEAD: Final = """<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>Your health data</title>
<style>body{font:1rem/1.5 system-ui;max-width:60rem;margin:auto;padding:1rem;overflow-wrap:anywhere}
dt{font-weight:600}dd{margin-left:1.2rem;white-space:pre-wrap}summary{cursor:pointer}</style>
<h1>Your health data</h1>
"""
_STATUSES: Final = {
    "current": "",
    "unconfirmed": "not confirmed by you",
    "hidden": "hidden by you",
    "superseded": "replaced by a correction",
}
_SUBJECTS: Final = ("code", "medicationCodeableConcept", "vaccineCode", "type")
_NOT_SHOWN: Final = frozenset({"proof", "digest", "receipt"})

Names = Callable[[bytes], str | None]
"""Returns an identity's display name, if it is known."""


def page_pieces(
    files: PackageFiles, index: Index, sections: Mapping[str, object], name_of: Names
) -> Iterator[bytes]:
    """Yield the page: what the export lacks, its records by type, and then `sections` under their headings."""
    return (text.encode("utf-8", "replace") for text in _page(files, index, sections, name_of))


def _page(files: PackageFiles, index: Index, sections: Mapping[str, object], name_of: Names) -> Iterator[str]:
    yield _HEAD
    as_of = display.date_at(index.as_of_ms)
    yield f"<p>Account {index.patient} has {len(index.records)} records here, as of {as_of}.</p>"
    if index.scope in SCOPE_NOTES:
        yield f"<p>{escape(SCOPE_NOTES[index.scope])}</p>"
    if index.omissions:
        yield f"<h2>This export is incomplete</h2><p>It lacks:</p>{_html([*map(str, index.omissions)], name_of)}"
    sorted_entries = sorted(index.records, key=lambda entry: (entry.resource_type, entry.recorded_ms))
    for resource_type, entries in groupby(sorted_entries, key=lambda entry: entry.resource_type):
        yield f"<h2>Records: {escape(resource_type or 'files')}</h2>\n"
        yield from (_render_record(files, entry, index.patient, name_of) for entry in entries)
    for heading, section in sections.items():
        yield f"<h2>{heading}</h2>{_html(section, name_of) if section else '<p>None in this export.</p>'}\n"


def _render_record(files: PackageFiles, entry: Entry, patient_hex: str, name_of: Names) -> str:
    resource = (resource_in(files, entry.file) if entry.resource_type else None) or {}
    concepts = (
        display.concept_text(resource[element_name])
        for element_name in _SUBJECTS
        if isinstance(resource.get(element_name), dict)
    )
    title = next(concepts, "") or entry.resource_type or entry.media_type
    author = f"recorded by {name_of(bytes.fromhex(entry.author)) or entry.author}"
    origin = f"{'patient-supplied' if entry.author == patient_hex else author} at {display.date_at(entry.recorded_ms)}"
    summary = display.qualified(f"Entry about {title}", _STATUSES[entry.status], origin)
    link = f'<p><a href="{entry.file.partition("/")[2]}">Open the original file</a></p>'
    notice = "" if entry.notice is None else f"<p>{escape(entry.notice)}</p>"
    return f"<details><summary>{escape(summary)}</summary>{link}{notice}{_html(resource)}</details>\n"


def _html(value: object, name_of: Names | None = None, field: str = "") -> str:
    """Render JSON as nested lists.

    `name_of` is passed only for data that Consilium generated, whose ids and times are then formatted for reading.
    """
    if isinstance(value, Mapping):
        definitions = (
            f"<dt>{escape(name.removesuffix('_ms').replace('_', ' ') if name_of else name)}</dt>"
            f"<dd>{_html(child, name_of, name)}</dd>"
            for name, child in value.items()
            if name_of is None or (child not in (None, "") and name not in _NOT_SHOWN)
        )
        return f"<dl>{''.join(definitions)}</dl>"
    if isinstance(value, list):
        return f"<ul>{''.join(f'<li>{_html(child, name_of)}</li>' for child in value)}</ul>"
    text = str(value)
    if name_of and isinstance(value, int) and field.endswith("_ms"):
        text = str(display.date_at(value)) if EARLIEST_MS <= value <= TIME_MS_MAX else f"{text} ms"
    elif name_of and len(text) == 32 and set(text) <= set("0123456789abcdef"):
        text = name_of(bytes.fromhex(text)) or text
    return escape(text) if len(text) <= TEXT_CHARS_MAX else f"({len(text)} characters: see the original file)"
