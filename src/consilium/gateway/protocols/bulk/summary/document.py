"""Build the patient summary as a FHIR document: a Composition and the resources that it references.

An empty section always reads "no information", whatever the cause. Only an author can assert that there are no
entries, and that assertion is shown with its name and date.

The document claims no profile in `meta.profile`. It contains resources as their authors wrote them, and one error in
any of them would make the claim false.

Source: HL7 IPS 2.0.0; FHIR R4 documents.html.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from hashlib import blake2b
from html import escape
from typing import Any, Final
from uuid import UUID

from consilium.client.operations.charts.accounting_export import NO_NAMES, Names, instant
from consilium.formats.clinical.reconcile import INCOMPLETE_NOTICE
from consilium.formats.fhir.builders import coded
from consilium.formats.fhir.values import references
from consilium.formats.terminology import Tables
from consilium.gateway.protocols.bulk.summary.ips_rules import disallowed_entries, with_required_elements
from consilium.gateway.protocols.bulk.summary.narrative_text import (
    author_text,
    content_text,
    date_text,
    review_text,
)
from consilium.gateway.protocols.bulk.summary.sections import (
    MEDICINES,
    PopulatedSection,
    Section,
    populate_sections,
)
from consilium.gateway.protocols.rest.bundles import raw
from consilium.gateway.shared.charts.assembly import placeholder_patient
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.core import partial_results

PROFILES: Final = "http://hl7.org/fhir/uv/ips/StructureDefinition/"
SECTION_SYSTEM: Final = "urn:consilium:summary-section"
"""The code system of the non-IPS sections: `silence` (the incompleteness warning), `related` and `unconfirmed`."""
_DECLINABLE_SECTIONS: Final = ("10160-0", "11369-6")
"""The sections for medications and immunizations, which lack the entries that a patient has declined."""

_LOINC: Final = "http://loinc.org"
_XHTML: Final = "http://www.w3.org/1999/xhtml"
_NOT_XML: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
_INCLUDED_TYPES: Final = frozenset(
    {
        *("Practitioner", "PractitionerRole", "Organization", "Location", "Medication", "Device", "Specimen"),
        "Observation",
    }
)
"""Referenced resources of these types are included in the document."""
_INCOMPLETENESS_WARNING: Final = f"{partial_results.TEXT} {partial_results.REMEDY}"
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
    generated_ms: int,
    names: Names = NO_NAMES,
    tables: Tables | None = None,
    notices: Sequence[str] = (),
    may_read: Callable[[str], bool] = lambda resource_type: True,
) -> dict[str, Any]:
    """Return the IPS document for a chart. The same chart and time always give the same document.

    `base` is the endpoint's base URL, and `names` are institution names. `notices` say what else is missing. The
    drug tables in `tables` match brands with their ingredients.
    """
    # The narrative follows references, so it must not see the types that the requester may not read.
    patient = with_required_elements(_patient(chart))
    missing_warnings = [partial_results.MISSING] if chart.is_incomplete else []
    missing_warnings += filter(None, [partial_results.outage_notice()])
    caveat = " ".join([*missing_warnings, *notices, _INCOMPLETENESS_WARNING])
    status = "preliminary" if missing_warnings else "final"
    chart = OpenChart(chart.patient, [entry for entry in chart if may_read(entry.type)], chart.until_ms)
    sections, unconfirmed_section = populate_sections(chart, generated_ms, tables)
    shown_entries = [
        record.entry for section in (*sections, unconfirmed_section) for record in section.entries
    ]
    related_section = PopulatedSection(
        _RELATED,
        unconfirmed_section.now,
        [record for section in sections for record in disallowed_entries(section)],
    )
    patient_url = f"{base}/Patient/{patient['id']}"
    composition = {
        "resourceType": "Composition",
        "text": _narrative("additional", f"<p>{_escaped(caveat)}</p>"),
        "status": status,
        "type": coded(_LOINC, "60591-5", display="Patient summary Document"),
        "subject": {"reference": patient_url},
        "date": instant(generated_ms),
        "author": [{"type": "Device", "display": "Consilium, from the records that the reader may read"}],
        "title": "Patient summary",
        "section": [
            _text_section("silence", "What may be missing", caveat),
            *(
                _section(populated_section, chart, base, names)
                for populated_section in sections
                if populated_section.entries or populated_section.section.required
            ),
            *(
                _additional_section(populated_section, note, chart, base, names)
                for populated_section, note in (
                    (related_section, _RELATED_NOTE),
                    (unconfirmed_section, _UNCONFIRMED),
                )
                if populated_section.entries
            ),
        ],
    }
    identifier = _uuid(chart.patient, generated_ms, shown_entries)
    included_entries = _with_referenced(chart, shown_entries)
    entries = [
        {"fullUrl": identifier, "resource": {**composition, "id": identifier.removeprefix("urn:uuid:")}},
        {"fullUrl": patient_url, "resource": patient},
        *(
            {"fullUrl": f"{base}/{chart_entry.type}/{chart_entry.id}", "resource": raw(chart_entry)}
            for chart_entry in included_entries
            if (chart_entry.type, chart_entry.id) != ("Patient", patient["id"])
        ),
    ]
    return {
        "resourceType": "Bundle",
        "identifier": {"system": "urn:ietf:rfc:3986", "value": identifier},
        "type": "document",
        "timestamp": instant(generated_ms),
        "entry": entries,
    }


def _patient(chart: OpenChart) -> dict[str, Any]:
    """Return the chart's Patient resource, or a minimal one with only the ledger id. It has the death that any
    confirmed Patient resource reports, because the preferred one may come from a source that does not know of it.
    """
    confirmed_entries = [chart_entry for chart_entry in chart.of_types(["Patient"]) if chart_entry.confirmed]
    patient_entry = chart.find("Patient", chart.patient.hex()) or next(reversed(confirmed_entries), None)
    patient = dict((patient_entry or placeholder_patient(chart.patient)).resource)
    for resource in (chart_entry.resource for chart_entry in confirmed_entries):
        if "deceasedDateTime" in patient:
            break
        if "deceasedDateTime" in resource:
            patient.pop("deceasedBoolean", None)
            patient["deceasedDateTime"] = resource["deceasedDateTime"]
        elif resource.get("deceasedBoolean") is True:
            patient["deceasedBoolean"] = True
    return patient


def _section(
    populated_section: PopulatedSection, chart: OpenChart, base: str, names: Names
) -> dict[str, Any]:
    section = populated_section.section
    heading = {"title": section.title, "code": coded(_LOINC, section.code, section.title)}
    notes = "".join(
        f"<p><b>Contradiction:</b> {_escaped(contradiction)}</p>"
        for contradiction in populated_section.contradictions
    )
    notes += "".join(f"<p>{_escaped(remark)}</p>" for remark in populated_section.remarks)
    if section is MEDICINES and (review := review_text(chart)):
        notes += f"<p>{_escaped(review)}</p>"
    if section.code in _DECLINABLE_SECTIONS:
        notes += f"<p>{INCOMPLETE_NOTICE}</p>"
    if not populated_section.entries:
        narrative = _narrative(
            "generated", f"{notes}<p>{_escaped(partial_results.NO_INFORMATION['text'])}</p>"
        )
        return {**heading, "text": narrative, "emptyReason": partial_results.NO_INFORMATION}
    return {**heading, **_section_body(populated_section, chart, base, names, notes)}


def _additional_section(
    populated_section: PopulatedSection, note: str, chart: OpenChart, base: str, names: Names
) -> dict[str, Any]:
    return {
        "title": populated_section.section.title,
        "code": coded(
            SECTION_SYSTEM, populated_section.section.code, display=populated_section.section.title
        ),
        **_section_body(populated_section, chart, base, names, f"<p>{note}</p>"),
    }


def _text_section(code: str, title: str, text: str) -> dict[str, Any]:
    narrative = _narrative("generated", f"<p>{_escaped(text)}</p>")
    return {"title": title, "code": coded(SECTION_SYSTEM, code, display=title), "text": narrative}


def _section_body(
    populated_section: PopulatedSection, chart: OpenChart, base: str, names: Names, intro_html: str = ""
) -> dict[str, Any]:
    table_rows = []
    for record in populated_section.entries:
        cells = (
            content_text(record, chart, populated_section.now),
            date_text(record),
            author_text(record, chart, names),
        )
        table_rows.append(f"<tr>{''.join(f'<td>{_escaped(cell)}</td>' for cell in cells)}</tr>")
    header_row = "<tr><th>What</th><th>When</th><th>Recorded by</th></tr>"
    table = f"<table><thead>{header_row}</thead><tbody>{''.join(table_rows)}</tbody></table>"
    truncation_note = (
        f"<p>The newest {len(populated_section.entries)}; "
        f"{populated_section.omitted_count} more are in the chart.</p>"
    )
    disallowed_records = disallowed_entries(populated_section)
    entries = [
        {"reference": f"{base}/{record.entry.type}/{record.entry.id}"}
        for record in populated_section.entries
        if record not in disallowed_records
    ]
    narrative = _narrative(
        "generated", intro_html + table + (truncation_note if populated_section.omitted_count else "")
    )
    return {"text": narrative, **({"entry": entries} if entries else {})}


def _with_referenced(chart: OpenChart, shown_entries: Iterable[Entry]) -> list[Entry]:
    """Return the shown entries and the resources that they reference, without duplicates."""
    entries_by_key = {(shown_entry.type, shown_entry.id): shown_entry for shown_entry in shown_entries}
    pending_entries = list(entries_by_key.values())
    while pending_entries:
        for reference in reversed(list(references(pending_entries.pop().resource))):
            resource_key = reference.partition("/")[::2]
            referenced_entry = (
                chart.find(*resource_key)
                if resource_key[0] in _INCLUDED_TYPES and resource_key not in entries_by_key
                else None
            )
            if referenced_entry is not None and referenced_entry.confirmed:
                entries_by_key[resource_key] = referenced_entry
                pending_entries.append(referenced_entry)
    return list(entries_by_key.values())


def _uuid(patient_id: bytes, generated_ms: int, shown_entries: Iterable[Entry]) -> str:
    """Derive a deterministic UUID from the patient, time and contents."""
    digest = blake2b(patient_id + generated_ms.to_bytes(8, "big"), digest_size=16)
    for shown_entry in shown_entries:
        digest.update(shown_entry.record)
    return f"urn:uuid:{UUID(bytes=digest.digest(), version=4)}"


def _narrative(status: str, inner_html: str) -> dict[str, str]:
    return {"status": status, "div": f'<div xmlns="{_XHTML}">{inner_html}</div>'}


def _escaped(text: str) -> str:
    """Escape text for XHTML, dropping characters that XML forbids."""
    return escape(_NOT_XML.sub("", text), quote=True)
