"""The error codes of the readers of data formats."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Importing and recording": {
        "bundle.duplicate_key": CatalogueEntry(
            "A JSON object has the same member name twice, so that two readers could read two different records.",
            "Remove one of the two members at the path that the message names.",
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
            "The file is not XML as FHIR has it.",
            "Check that the export finished, and that the file was not edited by hand since.",
        ),
        "bundle.not_utf8": CatalogueEntry(
            "The file is not encoded in UTF-8, as FHIR demands, nor in UTF-16.",
            "Save or convert the file as UTF-8.",
        ),
        "bundle.oversized": CatalogueEntry(
            "The file, a resource, or the number of entries or values exceeds its limit.",
            "Split the patient's records into several bundles; the message names the limit.",
        ),
        "bundle.too_deep": CatalogueEntry(
            "The JSON nests deeper than its limit.",
            "No medical record nests so deep: check what wrote the file.",
        ),
    },
    "Finding patients": {
        "patients.bad_number": CatalogueEntry(
            "The text is no number of this kind: too short or long, or its check digits are wrong.",
            "Compare it with the document that it stands on. The number itself is never repeated in a message.",
        ),
        "patients.placeholder": CatalogueEntry(
            "This is what people type where they do not know the number.",
            "Ask for the person's own number, or find them by a card. Someone without a number cannot be found by "
            "one.",
        ),
        "patients.unknown_scheme": CatalogueEntry(
            "This kind of official number is not known.",
            "Write the kind before the number, as in `us-ssn:` or `gb-nhs:`. Any country's passport is `us- "
            "passport:` and the like.",
        ),
    },
    "Sums of money": {
        "money.bad_currency": CatalogueEntry(
            "A currency is named otherwise than by three letters.",
            "Write its code of ISO 4217, such as `USD`.",
        ),
        "money.bad_sum": CatalogueEntry(
            "A sum is no number, or can be read in two ways.",
            "Write it with a point and without signs for thousands: `1234.50`.",
        ),
        "money.not_positive": CatalogueEntry(
            "A sum is zero or less, where something is to be paid or held.",
            "Write what is to move, without a sign. Money comes back when whoever has it pays it.",
        ),
        "money.too_large": CatalogueEntry(
            "A sum has more minor units than 64 bits hold.",
            "Check the number: it is larger than all money there is.",
        ),
        "money.too_precise": CatalogueEntry(
            "A sum has more digits behind the point than its currency.",
            "Correct the sum where it comes from: nobody rounds what somebody else is to pay.",
        ),
    },
}
declare_areas(AREAS)
