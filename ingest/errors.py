"""The error codes of record ingestion."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Importing and recording": {
        "bundle.another_patient": CatalogueEntry(
            "A resource, or a whole file, is about another patient than the bundle or the wallet that it came with.",
            "Import each patient's records in a bundle of their own, with their own wallet. If it is the same person, "
            "the message says how to confirm that.",
        ),
        "bundle.bad_message": CatalogueEntry(
            "An HL7 v2 message is cut off or damaged, or a clinical document has something that cannot be converted.",
            "Export it again. `--partial` takes the file's other messages.",
        ),
        "bundle.condition_failed": CatalogueEntry(
            "An entry of the transaction asks to be recorded only if something holds (`ifMatch`, `ifNoneExist`, or an "
            "update by identifier). That does not hold, or a program asks that does not know what was recorded before.",
            "Fetch the newest version from the system that sent the file, and export it again. `consilium records "
            "import` knows what the institution recorded.",
        ),
        "bundle.dangling_reference": CatalogueEntry(
            "A reference leads to no entry of the bundle and to no contained resource.",
            "Add the entry with that fullUrl, or correct the reference that the message names.",
        ),
        "bundle.invalid_resource": CatalogueEntry(
            "A resource in the bundle is not valid FHIR R4.",
            "Correct the element that the message names, or leave such records out with `records import --partial`.",
        ),
        "bundle.malformed": CatalogueEntry(
            "The bundle around the resources breaks a rule of FHIR R4 transactions.",
            "Correct the entry that the message names: each needs a request (POST or PUT), a resource and its own "
            "fullUrl.",
        ),
        "bundle.no_patient": CatalogueEntry(
            "No Patient resource comes with the records, so nothing says whose they are.",
            "Export them with their patient, or say whose they are, with `--patient ID` or `--patient-wallet FILE`.",
        ),
        "bundle.not_bundle": CatalogueEntry(
            "The file is JSON, but neither a FHIR Bundle nor a resource.",
            "Import FHIR R4: a Bundle, a resource, or NDJSON of them.",
        ),
        "bundle.not_fhir": CatalogueEntry(
            "The file is no health record in a form that is known.",
            "Import FHIR R4: as JSON, NDJSON or XML.",
        ),
        "bundle.not_transaction": CatalogueEntry(
            "The bundle is of a type that holds no chart, such as a history; or a program asked for a transaction.",
            "Export the chart as it is today: as a transaction, searchset, document, collection or batch.",
        ),
        "bundle.other_format": CatalogueEntry(
            "The file is no FHIR. The message says what it is.",
            "Export the chart as FHIR R4, or as the message says.",
        ),
        "bundle.other_release": CatalogueEntry(
            "The file is of another release of FHIR than R4, and would be misread.",
            "Ask the system for FHIR R4 (4.0.1): most have an address or a setting for each release.",
        ),
        "bundle.person_differs": CatalogueEntry(
            "A file has the record number of a patient who is known here, but birth date, sex or name are another's.",
            "Look at the chart. Import the file by itself: with `--confirm-person REASON` if it is the same person, "
            "else with `--patient ID` or `--patient new`.",
        ),
        "bundle.person_unclear": CatalogueEntry(
            "Nothing in a file says for sure to which account its patient belongs.",
            "Import the file by itself, and say whose it is as the message tells.",
        ),
        "bundle.several_patients": CatalogueEntry(
            "The records are about several patients, where one was expected.",
            "Let `records import --patients DIR` give each their own account, or export each patient by themselves.",
        ),
        "bundle.unreadable": CatalogueEntry(
            "The bundle's file does not exist, is not a regular file, or may not be read.",
            "Check the path and the file's permissions.",
        ),
        "classification.bad_table": CatalogueEntry(
            "A table of classification is not JSON of the right shape and version, or names an unknown class.",
            "Correct the document that the message names; docs/concepts/classification.md describes its shape.",
        ),
        "receiving.unknown_patient": CatalogueEntry(
            "The records are about a patient of whom nothing has come here.",
            "Send the Patient first, or with them. If nobody new is taken in, `[intake] patients_folder` is empty.",
        ),
        "records.imported_before": CatalogueEntry(
            "This institution has imported the same file before, and its records are on the ledger.",
            "Nothing to do. To have every record a second time nevertheless, say `--again`.",
        ),
        "records.journal_unusable": CatalogueEntry(
            "The institution's journal of imports, beside its node's keys, cannot be read or written.",
            "Check the file, its permissions and the free space. Without it, nobody knows what was imported.",
        ),
        "records.other_custodian": CatalogueEntry(
            "Another institution keeps the patient's compartments, and this one runs no validator's node from which "
            "the custodian could fetch the envelopes.",
            "Import at a node of the custodian that the message names, or of an institution with a validator.",
        ),
    },
}
declare_areas(AREAS)
