"""Readers and writers of general data formats: FHIR, CSV, JSON, money and identifiers.

The names in `__all__` are part of the application API (docs/reference/application-api.md). Each is imported on
first use.
"""

from typing import TYPE_CHECKING, Final

from consilium.formats import errors  # noqa: F401 (declares the package's error codes)
from consilium.runtime.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from consilium.formats import (
        csv_reader,
        csv_writer,
        dates,
        decision_support,
        money,
        person_matching,
        query_terms,
        recognition,
        secret_codes,
        signed_tokens,
        strict,
        terminology,
        text_files,
        typed_dates,
        views,
    )
    from consilium.formats.attestation_kinds import attestation_problem
    from consilium.formats.clinical import decision_records
    from consilium.formats.clinical.exported_chart import ListedMedication, list_medications
    from consilium.formats.clinical.reconcile import INCOMPLETE_NOTICE
    from consilium.formats.csv_reader import SAMPLE_ROWS, TITLE_ROWS_MAX, Row
    from consilium.formats.dates import day_of
    from consilium.formats.decision_support import adherence
    from consilium.formats.fhir import builders, code_systems, elements, values
    from consilium.formats.fhir.builders import Json, coded, concept, identity, lean, reference
    from consilium.formats.fhir.coded_facts import (
        Resource,
        codes as codes_of,
        is_denied,
        years as age_in_years,
    )
    from consilium.formats.fhir.definitions import types as fhir_types
    from consilium.formats.fhir.document import (
        DOCUMENT_BYTES_MAX,
        Document,
        Found,
        LocatedResource,
        encoded as encode_document,
    )
    from consilium.formats.fhir.dosage import dosage_text
    from consilium.formats.fhir.elements import YEARS, Member, bounded, in_a_line
    from consilium.formats.fhir.patient_details import is_deceased, name_of
    from consilium.formats.fhir.primitives import REASON
    from consilium.formats.fhir.strict import read_resource
    from consilium.formats.fhir.strict_json import read_json
    from consilium.formats.fhir.values import codings, parts
    from consilium.formats.fhir.xml import parse as parse_xml, parser_for as xml_parser_for, xml_of
    from consilium.formats.json_duplicate_keys import refuse_repeated
    from consilium.formats.money import currency_code, digits_of, minor_units, written as format_money
    from consilium.formats.national_identifiers import ANYWHERE, SCHEMES, OfficialNumber, official_number
    from consilium.formats.patient_numbers import unstated_number
    from consilium.formats.secret_codes import CODE_CHARS, CODE_TEXT_CHARS_MAX, GROUP_CHARS, SECRET_BYTES
    from consilium.formats.us_core import missing_data
    from consilium.runtime.display_names import (
        NAME_CHARS_MAX,
        KnownName as KnownName,
        sanitise_name as clean_name,
        visual_skeleton as name_likeness,
    )
    from consilium.runtime.edited_files import TomlFile, parse_toml, read_edited
    from consilium.runtime.encodings import as_utf8
    from consilium.runtime.local_zone import local_zone
else:
    __getattr__ = lazy_exports(__name__)

__all__ = [
    "ANYWHERE",
    "CODE_CHARS",
    "CODE_TEXT_CHARS_MAX",
    "DOCUMENT_BYTES_MAX",
    "GROUP_CHARS",
    "INCOMPLETE_NOTICE",
    "NAME_CHARS_MAX",
    "REASON",
    "SAMPLE_ROWS",
    "SCHEMES",
    "SECRET_BYTES",
    "TITLE_ROWS_MAX",
    "YEARS",
    "Document",
    "Found",
    "Json",
    "KnownName",
    "ListedMedication",
    "LocatedResource",
    "Member",
    "OfficialNumber",
    "Resource",
    "Row",
    "TomlFile",
    "adherence",
    "age_in_years",
    "as_utf8",
    "attestation_problem",
    "bounded",
    "builders",
    "clean_name",
    "code_systems",
    "coded",
    "codes_of",
    "codings",
    "concept",
    "csv_reader",
    "csv_writer",
    "currency_code",
    "dates",
    "day_of",
    "decision_records",
    "decision_support",
    "digits_of",
    "dosage_text",
    "elements",
    "encode_document",
    "fhir_types",
    "format_money",
    "identity",
    "in_a_line",
    "is_deceased",
    "is_denied",
    "lean",
    "list_medications",
    "local_zone",
    "minor_units",
    "missing_data",
    "money",
    "name_likeness",
    "name_of",
    "official_number",
    "parse_toml",
    "parse_xml",
    "parts",
    "person_matching",
    "query_terms",
    "read_edited",
    "read_json",
    "read_resource",
    "recognition",
    "reference",
    "refuse_repeated",
    "secret_codes",
    "signed_tokens",
    "strict",
    "terminology",
    "text_files",
    "typed_dates",
    "unstated_number",
    "values",
    "views",
    "xml_of",
    "xml_parser_for",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "adherence": ("Adherence", "NOTICE", "RESOURCE_TYPES", "Status", "cards", "measure", "names_medication"),
    "builders": ("reference",),
    "code_systems": (
        *(
            "CODE_FORMS",
            "HCPCS",
            "ICD_9",
            "ICD_10",
            "LOINC",
            "NDC",
            "RANGE_SEPARATOR",
            "SNOMED",
            "STRUCTURED",
        ),
        *("code_ranges", "is_in_range"),
    ),
    "csv_reader": (
        "NotText",
        "Row",
        "SAMPLE_CHARS",
        "TITLE_ROWS_MAX",
        "TooManyRows",
        "UNNAMED_VALUE",
        "column_key",
        "read_exact",
        "read_sheet",
        "read_table",
    ),
    "csv_writer": ("escape_formula", "unescape_formula", "write"),
    "decision_records": (
        *("MedicationGroup", "Record", "asserted_ms", "current_among"),
        *(
            "decision",
            "decision_of",
            "dosage_steps",
            "instant",
            "overruling_among",
            "review",
            "substance_key",
        ),
    ),
    "dates": ("EPOCH", "day_of", "format_instant", "parse", "parse_datetime", "parse_day", "to_ms"),
    "decision_support": (
        "Card",
        "Chart",
        "ChartRecord",
        "RESOURCE_TYPES",
        "Rule",
        "Rules",
        "check_cells",
        "check_orders",
        "check_patient",
        "not_checked",
        "read_rules",
    ),
    "elements": ("bounded",),
    "missing_data": ("is_placeholder", "unknown"),
    "money": ("ambiguity", "currency_code", "digits_of", "minor_units", "with_currency", "written"),
    "person_matching": (
        "IdentityCheck",
        "Likeness",
        "check_people",
        "is_generation",
        "likeness",
        "named_person",
    ),
    "query_terms": ("describe", "measurement_problem", "problem_of", "unit_problem"),
    "recognition": ("HEAD_BYTES", "recognise", "refuse_other_formats"),
    "secret_codes": (
        "CODE_TEXT_CHARS_MAX",
        "COVERAGE",
        "SECRET_BYTES",
        "SLIP",
        "SLIP_VIEW",
        "VOUCHER",
        "in_text",
        "read",
        "read_slip",
        "redact",
        "write",
    ),
    "signed_tokens": ("INVALID", "usable_keys", "verify"),
    "strict": (
        "collect",
        "date_zone",
        "institution_zone",
        "note",
        "notes_so_far",
        "reading",
        "report_unread",
        "skipped",
        "track",
        "unread",
        "use",
        "whole_numbers",
        "zone",
    ),
    "terminology": (
        "ATC",
        "CVX",
        "Code",
        "Concept",
        "Drug",
        "DrugTable",
        "Fact",
        "GTIN",
        "HCPCS",
        "ICD_10",
        "LOINC",
        "MEDICATIONS",
        "Matcher",
        "Measurement",
        "Medication",
        "NDC",
        "PZN",
        "Quantity",
        "RXNORM",
        "References",
        "SNOMED",
        "Tables",
        "Truth",
        "UCUM",
        "ValueSet",
        "analyte_of",
        "applies_to",
        "convert",
        "facts_of",
        "latest",
        "match",
        "may_be_related",
        "measurements",
        "medication_of",
        "system_name",
        "ucum",
        "value_concept",
    ),
    "text_files": ("decode", "decode_lines", "json_keys", "read_json"),
    "typed_dates": (
        "THIS_CENTURY",
        "is_day_first",
        "is_serial",
        "parse_clock",
        "parse_day",
        "parse_month",
        "possible_days",
        "split",
    ),
    "values": ("objects", "parts", "resources", "rewritten", "text"),
    "views": (
        "Budget",
        "Column",
        "Deidentifier",
        "Row",
        "VIEW_BYTES_MAX",
        "View",
        "cell_text",
        "read",
        "require_deidentified",
        "rows_of",
        "run",
        "view_of",
    ),
}
"""The names that applications may use in each exported module. If a module is not listed here, applications may use all
its names.
"""
