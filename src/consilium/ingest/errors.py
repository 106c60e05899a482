"""The error codes of record ingestion."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Consents, treatment and representatives": {
        "consent.not_applied": CatalogueEntry(
            "A patient's choice about sharing was not applied, so other institutions may still read the records.",
            "Ask the patient, and record her choice at reception or with `consilium sharing refuse` or "
            "`consilium sharing agree`. For a narrower denial, ask her to use the portal, or run "
            "`consilium consent import` with her wallet.",
        ),
        "consent.not_representable": CatalogueEntry(
            "The FHIR Consent contains an element that the ledger cannot represent. The message names the "
            "element.",
            "Have the patient sign a Consent without that element. If a person or policy is only "
            "unrecognised, map it with `--name` or `--policy` of `consilium consent import`.",
        ),
    },
    "Importing and recording": {
        "bundle.another_patient": CatalogueEntry(
            "A resource or file belongs to a different patient than the bundle or wallet that it was "
            "imported with.",
            "Import each patient's records in a separate bundle, with that patient's wallet. If it is the "
            "same person, the message explains how to confirm that.",
        ),
        "bundle.not_protected": CatalogueEntry(
            "An import is recorded, but the earlier records that it made sensitive are not protected yet.",
            "Check the job `categories.charts` with `consilium jobs list`. Without a gateway, repeat the import "
            "after five minutes, and do not pass `--again`.",
        ),
        "bundle.bad_message": CatalogueEntry(
            "An HL7 v2 message is truncated or damaged, or part of a clinical document cannot be converted.",
            "Export it again, or use `--partial` to import the file's other messages.",
        ),
        "bundle.condition_failed": CatalogueEntry(
            "The condition of a transaction entry (`ifMatch`, `ifNoneExist` or an update by identifier) is "
            "not met, or cannot be checked without the import journal.",
            "Export the latest version from the source system. Use `consilium records import`, which can "
            "check conditions against the institution's earlier imports.",
        ),
        "bundle.dangling_reference": CatalogueEntry(
            "A reference does not resolve to a bundle entry or a contained resource.",
            "Add the entry with that fullUrl, or correct the reference that the message names.",
        ),
        "bundle.invalid_resource": CatalogueEntry(
            "A resource in the bundle is not valid FHIR R4.",
            "Correct the element shown in the message, or skip invalid records with `records import "
            "--partial`.",
        ),
        "bundle.malformed": CatalogueEntry(
            "The Bundle is not a valid FHIR R4 transaction.",
            "Correct the entry that the message names: each needs a request (POST or PUT), a resource and its own "
            "fullUrl.",
        ),
        "bundle.no_patient": CatalogueEntry(
            "The file has no Patient resource, so the patient cannot be identified.",
            "Include the Patient in the export, or specify the patient with `--patient ID` or "
            "`--patient-wallet FILE`.",
        ),
        "bundle.not_bundle": CatalogueEntry(
            "The file is JSON, but neither a FHIR Bundle nor a resource.",
            "Import FHIR R4: a Bundle, a resource, or NDJSON of them.",
        ),
        "bundle.not_fhir": CatalogueEntry(
            "The file is not in a recognised health record format.",
            "Import FHIR R4 as JSON, NDJSON or XML.",
        ),
        "bundle.not_transaction": CatalogueEntry(
            "This Bundle type, such as history, does not hold a chart, or the caller required a transaction "
            "Bundle.",
            "Export the current chart as a transaction, searchset, document, collection or batch Bundle.",
        ),
        "bundle.other_release": CatalogueEntry(
            "The file uses a FHIR release other than R4 and could be misread.",
            "Export it as FHIR R4 (4.0.1). Most systems have a URL or setting for each release.",
        ),
        "bundle.person_differs": CatalogueEntry(
            "The medical record number belongs to a known patient, but the birth date, sex or name "
            "does not match.",
            "Check the chart, then import the file separately. Use `--confirm-person REASON` if it is the "
            "same person, and otherwise `--patient ID` or `--patient new`.",
        ),
        "bundle.person_unclear": CatalogueEntry(
            "The patient cannot be matched to an account with certainty.",
            "Import the file separately and specify the patient as the message describes.",
        ),
        "bundle.several_patients": CatalogueEntry(
            "The records belong to several patients, but only one was expected.",
            "Use `records import --patients DIR` to give each patient an account, or export each patient "
            "separately.",
        ),
        "bundle.unreadable": CatalogueEntry(
            "The file does not exist, is not a regular file, or is not readable.",
            "Check the path and the file's permissions.",
        ),
        "classification.bad_table": CatalogueEntry(
            "A classification table is not valid JSON, has the wrong structure or version, or names an "
            "unknown sensitivity category.",
            "Correct the document that the message names; docs/concepts/classification.md describes its shape.",
        ),
        "classification.busy": CatalogueEntry(
            "This machine was too busy to read a letter's file, so the letter is still restricted.",
            "The gateway tries again. If that keeps failing, give it more processors or memory.",
        ),
        "classification.no_tesseract": CatalogueEntry(
            "intake.scan_languages is set, but this machine cannot read scans, so they stay restricted.",
            "Install Tesseract with those languages, for example with `apt-get install tesseract-ocr "
            "tesseract-ocr-deu`, and install Consilium with the extra `imaging`.",
        ),
        "receiving.unknown_patient": CatalogueEntry(
            "The records refer to a patient whom this node has not received.",
            "Send the Patient resource before or with the records. If no new patient is accepted, check "
            "that `[intake] patients_folder` is set.",
        ),
        "receiving.stuck": CatalogueEntry(
            "Accepted records have waited for the ledger for more than ten minutes. They are safe on disk.",
            "Check that a gateway or connector is running, and that the network commits blocks. The lines "
            "`receiving.put_off` in its log give the cause. After a large import, the queue may only need time.",
        ),
        "receiving.cannot_record": CatalogueEntry(
            "A running gateway cannot write to its database, or its recorder process does not work.",
            "Read the lines `database.failed` and `receiving.*` in the gateway's log, and repair the cause that they "
            "name. The gateway then continues without a restart.",
        ),
        "receiving.taken_over": CatalogueEntry(
            "Another process has taken over the recording of a patient's queued records, or the patient was erased.",
            "No action is needed. If it happens often, check the gateways' clocks and their database connections.",
        ),
        "records.enrolment_suspended": CatalogueEntry(
            "A restore has suspended the enrolment of new patients, because some may already have an account.",
            "Link the patients who were enrolled after the backup with `consilium records import --patient ID`. Then "
            "run `consilium database confirm`, and send the records again.",
        ),
        "records.imported_before": CatalogueEntry(
            "This institution has already imported this file, and its records are on the ledger.",
            "No action is needed. To import every record a second time, use `--again`.",
        ),
        "records.journal_unusable": CatalogueEntry(
            "The import journal of an earlier release, `intake.sqlite`, is damaged.",
            "Restore the file from a copy, and run `consilium node migrate`.",
        ),
        "records.other_custodian": CatalogueEntry(
            "Another institution is the patient's custodian. It cannot fetch the encrypted records from "
            "here, because this institution does not run a validator.",
            "Import at a node of the custodian that the message names, or of an institution with a validator.",
        ),
    },
    "The review queue": {
        "review.bad_original": CatalogueEntry(
            "The original of a review item does not have the item's format.",
            "Save it with `consilium review show --original`, edit that file, and keep its structure.",
        ),
        "review.full": CatalogueEntry(
            "The review queue has reached its limit, so content that needs review cannot be accepted.",
            "The sender should retry later. Decide the open items (`consilium review list`), or raise "
            "`[intake] review_bytes`.",
        ),
        "review.items_open": CatalogueEntry(
            "Some of the received content is not in a chart, and waits for a person's decision.",
            "Run `consilium review list`, and correct, replay or discard each item.",
        ),
        "review.no_reason": CatalogueEntry(
            "The decision about a review item has no reason, or the reason is too long.",
            "Give a short reason for the decision. It is stored with the item.",
        ),
        "review.not_a_reviewer": CatalogueEntry(
            "Only the staff whom the institution has named may use the review queue.",
            "Ask the operator for the role `console.reviewer`, or to add you to `[gateway] reviewers`.",
        ),
        "review.unknown_item": CatalogueEntry(
            "The review queue has no item with this number, or the item was erased with its patient.",
            "Run `consilium review list`.",
        ),
        "review.wrong_action": CatalogueEntry(
            "The review item does not allow this action, or another reviewer has already closed it.",
            "Look at the item again, and choose one of the actions that it allows.",
        ),
    },
}
declare_areas(AREAS)
