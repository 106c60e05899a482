"""The error codes of the readers of data formats."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Images": {
        "dicom.bad_key": CatalogueEntry(
            "A parameter of the DICOMweb search is invalid.",
            "Name an attribute by its keyword or its tag, and write dates as `20240305` or `20240101-20241231`.",
        ),
        "dicom.invalid": CatalogueEntry(
            "The file is not a complete DICOM instance.",
            "Export it again from its source as a DICOM Part 10 file.",
        ),
        "dicom.not_acceptable": CatalogueEntry(
            "The gateway cannot provide the images in the requested format.",
            'Retrieve the original files with `Accept: multipart/related; type="application/dicom"; '
            "transfer-syntax=*`.",
        ),
        "dicom.wrong_patient": CatalogueEntry(
            "The study was moved from another patient's chart, and its files lack the right patient's details.",
            "Correct the patient in the archive, and send the files again. Until then, view the study's frames and "
            "metadata.",
        ),
        "dicom.not_installed": CatalogueEntry(
            "DICOMweb needs pydicom, an optional extra that is not installed.",
            "Run `pip install '.[imaging]'` in a clone, and restart the gateway.",
        ),
        "dicom.unmatched_patient": CatalogueEntry(
            "The images cannot be matched to exactly one registered patient.",
            "Assign the study in the review queue. Alternatively, register the patient or correct her details in the "
            "archive, and send the study again.",
        ),
    },
    "Importing and recording": {
        "bundle.duplicate_key": CatalogueEntry(
            "A JSON object has a duplicate key. Different parsers could read different records from it.",
            "Remove one of the duplicate keys at the path shown in the message.",
        ),
        "bundle.empty": CatalogueEntry(
            "The file, or the bundle's list of entries, is empty.",
            "Check that the export finished, and import its result.",
        ),
        "bundle.not_json": CatalogueEntry(
            "The file is not JSON (RFC 8259).",
            "Check that the export finished, and that the file was not edited by hand since.",
        ),
        "bundle.not_xml": CatalogueEntry(
            "The file is not valid FHIR XML.",
            "Check that the export finished, and that the file was not edited by hand since.",
        ),
        "bundle.not_utf8": CatalogueEntry(
            "The file is not encoded in UTF-8, which FHIR requires, or in UTF-16.",
            "Save or convert the file as UTF-8.",
        ),
        "bundle.other_format": CatalogueEntry(
            "The file is in a recognised format that this command does not read. The message names the format.",
            "Export the data in the format that the message suggests.",
        ),
        "bundle.oversized": CatalogueEntry(
            "The file, a resource, or the number of entries or values exceeds its limit.",
            "Split the patient's records into several bundles; the message names the limit.",
        ),
        "bundle.too_deep": CatalogueEntry(
            "The document exceeds the nesting depth limit.",
            "Check the program that wrote the file. Valid medical records are not nested this deeply.",
        ),
    },
    "Patient discovery": {
        "patients.bad_number": CatalogueEntry(
            "The national identifier has the wrong length or invalid check digits.",
            "Check it against the patient's identity document. For privacy, messages never show the "
            "identifier.",
        ),
        "patients.placeholder": CatalogueEntry(
            "The national identifier is a placeholder that is commonly entered for an unknown value.",
            "Ask for the patient's real identifier, or find the patient by their card. A patient without a "
            "national identifier cannot be found this way.",
        ),
        "patients.unknown_scheme": CatalogueEntry(
            "The national identifier scheme is not supported.",
            "Prefix the identifier with its scheme, such as `us-ssn:` or `gb-nhs:`. For a passport, use the "
            "country code, as in `us-passport:`.",
        ),
    },
    "Terminology": {
        "terminology.bad_table": CatalogueEntry(
            "The file is not a valid value set, drug table or table of decision support rules.",
            "Correct the line or element that the message names. Nothing was loaded.",
        ),
    },
    "SQL on FHIR views": {
        "views.bad_input": CatalogueEntry(
            "A file cannot be read as FHIR resources.",
            "Pass resources or bundles of up to 16 MiB, or NDJSON in a file whose name ends in `.ndjson`.",
        ),
        "views.failed": CatalogueEntry(
            "An expression of the view cannot be evaluated on a resource.",
            "Correct the element that the message names, so that it suits every resource.",
        ),
        "views.identifying": CatalogueEntry(
            "The view selects data that could identify a patient. Research views run on de-identified resources.",
            "Select codes, numbers and years. Use `coding.code` or `coding.display` instead of free text.",
        ),
        "views.invalid": CatalogueEntry(
            "The ViewDefinition is invalid, or uses a feature that is not supported.",
            "Correct the element that the message names.",
        ),
        "views.over_limit": CatalogueEntry(
            "The view produces too many rows, or needs too much work.",
            "Simplify the view. Sibling `forEach` selections multiply their rows.",
        ),
    },
    "Amounts of money": {
        "money.bad_currency": CatalogueEntry(
            "The currency is not a three-letter code.",
            "Use an ISO 4217 currency code, such as `USD`.",
        ),
        "money.bad_sum": CatalogueEntry(
            "The amount is not a number, or its separators are ambiguous.",
            "Use a decimal point and no thousands separators: `1234.50`.",
        ),
        "money.not_positive": CatalogueEntry(
            "The amount to pay or reserve is zero or negative.",
            "Enter a positive amount without a sign. To reverse a payment, the recipient must pay it back.",
        ),
        "money.too_large": CatalogueEntry(
            "The amount in minor units does not fit in 64 bits.",
            "Check the amount for extra digits.",
        ),
        "money.too_precise": CatalogueEntry(
            "The amount has more decimal places than its currency allows.",
            "Correct the amount in the source system. Consilium never rounds amounts.",
        ),
    },
    "A FHIR endpoint": {
        "care_plan.needs_cql": CatalogueEntry(
            "The plan definition needs CQL (Clinical Quality Language), which Consilium does not evaluate.",
            "Use a definition without libraries, conditions and dynamic values.",
        ),
        "care_plan.selection": CatalogueEntry(
            "The chosen actions do not fit the plan definition.",
            "Choose the actions that the message offers, and send each id in the parameter `action`.",
        ),
        "care_plan.unsupported": CatalogueEntry(
            "The plan definition uses a feature that Consilium cannot apply.",
            "Change the element that the message names.",
        ),
    },
}
declare_areas(AREAS)
