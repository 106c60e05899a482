"""Build the patient summary as a FHIR document: a Composition and the resources that it references.

An empty section always reads "no information", whatever the cause. Only an author can assert that there are no
entries, and that assertion is shown with its name and date.

The document claims no profile in `meta.profile`. It contains resources as their authors wrote them, and one error in
any of them would make the claim false.

Source: HL7 IPS 2.0.0; FHIR R4 documents.html.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from hashlib import blake2b
from html import escape
from typing import Any, Final
from uuid import UUID

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names, instant
from consilium.formats.fhir.builders import coded
from consilium.formats.fhir.values import references
from consilium.gateway.bulk.summary.ips_rules import disallowed_entries, with_required_elements
from consilium.gateway.bulk.summary.narrative_text import what, when, who
from consilium.gateway.bulk.summary.sections import PopulatedSection, Section, fill
from consilium.gateway.charts.assembly import placeholder_patient
from consilium.gateway.charts.chart import Entry, OpenChart
from consilium.gateway.core import partial_results
from consilium.gateway.rest.bundles import raw

PROFILES: Final = "http://hl7.org/fhir/uv/ips/StructureDefinition/"
SECTION_SYSTEM: Final = "urn:consilium:summary-section"
"""The code system of the non-IPS sections: `silence` (the incompleteness warning), `related` and `unconfirmed`."""

_LOINC: Final = "http://loinc.org"
_XHTML: Final = "http://www.w3.org/1999/xhtml"
_NOT_XML: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
_ALONG: Final = frozenset(
    {
        *("Practitioner", "PractitionerRole", "Organization", "Location", "Medication", "Device", "Specimen"),
        "Observation",
    }
)
"""Referenced resources of these types are included in the document."""
_SILENCE: Final = f"{partial_results.TEXT} {partial_results.REMEDY}"
_UNCONFIRMED: Final = (
    "These records come from institutions with no known treatment relationship or order for this patient. "
    "The patient has not confirmed them."
)
_RELATED: Final = Section("related", "Related records", lambda record: False)
_RELATED_NOTE: Final = (
    "The sections above describe these records, but IPS does not allow them as entries there."
)


def summarize(
    chart: OpenChart,
    *,
    base: str,
    made_ms: int,
    names: Names = NO_NAMES,
    may_read: Callable[[str], bool] = lambda kind: True,
) -> dict[str, Any]:
    """Return the IPS document for a chart. The same chart and time always give the same document.

    `base` is the endpoint's base URL, and `names` are institution names.
    """
    # The narrative follows references, so it must not see the types that the requester may not read.
    patient = with_required_elements(_patient(chart))
    caveat = f"{partial_results.MISSING} {_SILENCE}" if chart.is_incomplete else _SILENCE
    status = "preliminary" if chart.is_incomplete else "final"
    chart = OpenChart(chart.patient, [entry for entry in chart if may_read(entry.type)], chart.until_ms)
    sections, apart = fill(chart, made_ms)
    shown = [one.entry for filled in (*sections, apart) for one in filled.entries]
    related = PopulatedSection(
        _RELATED, apart.now, [one for filled in sections for one in disallowed_entries(filled)]
    )
    about = f"{base}/Patient/{patient['id']}"
    composition = {
        "resourceType": "Composition",
        "text": _narrative("additional", f"<p>{_escaped(caveat)}</p>"),
        "status": status,
        "type": coded(_LOINC, "60591-5", display="Patient summary Document"),
        "subject": {"reference": about},
        "date": instant(made_ms),
        "author": [{"type": "Device", "display": "Consilium, from the records that the reader may read"}],
        "title": "Patient summary",
        "section": [
            _text_section("silence", "What may be missing", caveat),
            *(_section(one, chart, base, names) for one in sections if one.entries or one.section.required),
            *(
                _additional_section(one, note, chart, base, names)
                for one, note in ((related, _RELATED_NOTE), (apart, _UNCONFIRMED))
                if one.entries
            ),
        ],
    }
    identifier = _uuid(chart.patient, made_ms, shown)
    along = _with_referenced(chart, shown)
    entries = [
        {"fullUrl": identifier, "resource": {**composition, "id": identifier.removeprefix("urn:uuid:")}},
        {"fullUrl": about, "resource": patient},
        *(
            {"fullUrl": f"{base}/{one.type}/{one.id}", "resource": raw(one)}
            for one in along
            if (one.type, one.id) != ("Patient", patient["id"])
        ),
    ]
    return {
        "resourceType": "Bundle",
        "identifier": {"system": "urn:ietf:rfc:3986", "value": identifier},
        "type": "document",
        "timestamp": instant(made_ms),
        "entry": entries,
    }


def _patient(chart: OpenChart) -> dict[str, Any]:
    """Return the chart's Patient resource, or a minimal one with only the ledger id."""
    found = chart.find("Patient", chart.patient.hex())
    if found is None:
        told = [one for one in chart.of_types(["Patient"]) if one.confirmed]
        found = told[-1] if told else None
    return dict((found or placeholder_patient(chart.patient)).resource)


def _section(filled: PopulatedSection, chart: OpenChart, base: str, names: Names) -> dict[str, Any]:
    section = filled.section
    found = {"title": section.title, "code": coded(_LOINC, section.code, section.title)}
    notes = "".join(f"<p><b>Contradiction:</b> {_escaped(one)}</p>" for one in filled.contradictions)
    if not filled.entries:
        said = _narrative("generated", f"{notes}<p>{_escaped(partial_results.NO_INFORMATION['text'])}</p>")
        return {**found, "text": said, "emptyReason": partial_results.NO_INFORMATION}
    return {**found, **_listed(filled, chart, base, names, notes)}


def _additional_section(
    filled: PopulatedSection, note: str, chart: OpenChart, base: str, names: Names
) -> dict[str, Any]:
    return {
        "title": filled.section.title,
        "code": coded(SECTION_SYSTEM, filled.section.code, display=filled.section.title),
        **_listed(filled, chart, base, names, f"<p>{note}</p>"),
    }


def _text_section(code: str, title: str, text: str) -> dict[str, Any]:
    narrative = _narrative("generated", f"<p>{_escaped(text)}</p>")
    return {"title": title, "code": coded(SECTION_SYSTEM, code, display=title), "text": narrative}


def _listed(
    filled: PopulatedSection, chart: OpenChart, base: str, names: Names, before: str = ""
) -> dict[str, Any]:
    lines = []
    for one in filled.entries:
        cells = (what(one, chart, filled.now), when(one), who(one, chart, names))
        lines.append(f"<tr>{''.join(f'<td>{_escaped(cell)}</td>' for cell in cells)}</tr>")
    head = "<tr><th>What</th><th>When</th><th>Recorded by</th></tr>"
    table = f"<table><thead>{head}</thead><tbody>{''.join(lines)}</tbody></table>"
    more = f"<p>The newest {len(filled.entries)}; {filled.left_out} more are in the chart.</p>"
    elsewhere = disallowed_entries(filled)
    entries = [
        {"reference": f"{base}/{one.entry.type}/{one.entry.id}"}
        for one in filled.entries
        if one not in elsewhere
    ]
    narrative = _narrative("generated", before + table + (more if filled.left_out else ""))
    return {"text": narrative, **({"entry": entries} if entries else {})}


def _with_referenced(chart: OpenChart, shown: Iterable[Entry]) -> list[Entry]:
    """Return the shown entries and the resources that they reference, without duplicates."""
    found = {(one.type, one.id): one for one in shown}
    waiting = list(found.values())
    while waiting:
        for place in references(waiting.pop().resource):
            one = chart.find(*place) if place[0] in _ALONG and place not in found else None
            if one is not None and one.confirmed:
                found[place] = one
                waiting.append(one)
    return list(found.values())


def _uuid(patient: bytes, made_ms: int, shown: Iterable[Entry]) -> str:
    """Derive a deterministic UUID from the patient, time and contents."""
    digest = blake2b(patient + made_ms.to_bytes(8, "big"), digest_size=16)
    for one in shown:
        digest.update(one.record)
    return f"urn:uuid:{UUID(bytes=digest.digest(), version=4)}"


def _narrative(status: str, inner: str) -> dict[str, str]:
    return {"status": status, "div": f'<div xmlns="{_XHTML}">{inner}</div>'}


def _escaped(text: str) -> str:
    """Escape text for XHTML, dropping characters that XML forbids."""
    return escape(_NOT_XML.sub("", text), quote=True)
