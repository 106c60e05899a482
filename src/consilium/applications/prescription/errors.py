"""Errors that the prescription client raises, either before it signs or after it decrypts another party's data.

If the contract has an error code for the same condition, the client raises that code instead.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

AGAINST_THE_RULES: Final = Refusal(
    "prescription.against_the_rules",
    "The country's prescribing rules do not allow this prescription.",
    "Change the prescription to meet the rule that the message names, or choose another country's rules.",
)
NO_DRUG_TABLE: Final = Refusal(
    "prescription.no_drug_table",
    "Prescribing is off, because the institution is in strict mode and has loaded no drug table.",
    "Ask the operator to load a drug table with `consilium terminology load`. Until then, prescribe on paper.",
)
RESTRICTED: Final = Refusal(
    "prescription.restricted",
    "The patient has restricted your access to this prescription.",
    "Ask a colleague to handle it.",
)
BAD_CODE: Final = Refusal(
    "prescription.bad_code",
    "This is not a valid prescription code: a character is wrong, missing or extra.",
    "Check each group of characters against the slip, or scan its QR code.",
)
BAD_DOCUMENT: Final = Refusal(
    "prescription.bad_document",
    "The file is not FHIR R4, or it does not contain the expected prescription or dispense.",
    "Export a MedicationRequest or MedicationDispense as FHIR R4, in JSON or XML. The message says what was found.",
)
BAD_MEMBER: Final = Refusal(
    "prescription.bad_member",
    "An element of the FHIR resource is invalid or unsupported.",
    "Correct the element that the message names, in the system that exported the resource.",
)
BAD_PERMIT: Final = Refusal(
    "prescription.bad_permit",
    "This file is not a patient's permit to claim a prescription.",
    "Ask the patient to create the permit again, or use the code on the slip.",
)
BAD_PRODUCT_NUMBER: Final = Refusal(
    "prescription.bad_product_number",
    "The product number has the wrong length, or contains characters other than digits.",
    "Check it against the pack, or copy it from the product catalogue.",
)
BAD_RULES: Final = Refusal(
    "prescription.bad_rules",
    "This is not a valid prescribing rules file, or it requires a newer release.",
    "Compare it with the built-in files in applications/prescription/model/rules.",
)
DUPLICATE_ORDER: Final = Refusal(
    "prescription.duplicate_order",
    "This institution has already issued a prescription for this order.",
    "Find it with `consilium prescription list`. If its slip is lost or the order has changed, issue the order with "
    "--replaces. A new order needs its own identifier.",
)
GIVEN_ALREADY: Final = Refusal(
    "prescription.given_already",
    "This dispensing has already been recorded.",
    "No action is needed. To record a further dispensing, give its time or use a MedicationDispense with a "
    "new id.",
)
GIVEN_MEANWHILE: Final = Refusal(
    "prescription.given_meanwhile",
    "This pharmacy dispensed from this prescription in the last minute, after this command began or at "
    "another counter.",
    "Check what was dispensed with `consilium prescription show`. To dispense more, repeat the command.",
)
LOOK_ONLY: Final = Refusal(
    "prescription.look_only",
    "This is a read-only code. It can show the prescription but cannot authorise anything for the patient.",
    "Ask the patient for the slip itself, or for a permit for this pharmacy.",
)
NOT_SIGNED: Final = Refusal(
    "prescription.not_signed",
    "The prescription is not signed by a doctor who works at the issuing institution.",
    "Do not dispense it. Contact that institution, which must first enrol the doctor with `keys enrol`.",
)
NO_AMOUNT: Final = Refusal(
    "prescription.no_amount",
    "The quantity is missing or too small to record.",
    "Give the dispensed quantity in the prescription's unit.",
)
NO_REFILLS: Final = Refusal(
    "prescription.no_refills",
    "This kind of prescription cannot have refills.",
    "Prescribe it without refills, and issue a new prescription when it is needed.",
)
OTHER_ORDER: Final = Refusal(
    "prescription.other_order",
    "The dispense record names a different order from the one on this slip.",
    "Correct the dispense record, or use the slip of the order that it names.",
)
OTHER_PATIENT: Final = Refusal(
    "prescription.other_patient",
    "The dispense record is for a different patient from the prescription.",
    "Correct the dispense record, or use the other patient's slip.",
)
OTHER_UNIT: Final = Refusal(
    "prescription.other_unit",
    "The quantity is in a different unit from the prescription.",
    "Give the quantity in the prescription's unit.",
)
REST_TOO_LATE: Final = Refusal(
    "prescription.rest_too_late",
    "The prescription was partly dispensed, and the deadline for dispensing the rest has passed.",
    "Ask the prescriber for a new prescription.",
)
SUBSTITUTION_FORBIDDEN: Final = Refusal(
    "prescription.substitution_forbidden",
    "This is not the prescribed product, and the prescriber does not allow this kind of substitution.",
    "Dispense the prescribed product, or ask the prescriber for a new prescription.",
)
SUSPECTED_DUPLICATE: Final = Refusal(
    "prescription.suspected_duplicate",
    "This institution has issued a prescription that may be for the same order.",
    "Check it with `consilium prescription list`. If the patient needs both, the prescriber repeats the command with "
    "--not-duplicate and a reason.",
)
CRITICAL_ALERT: Final = Refusal(
    "prescription.critical_alert",
    "The patient's chart shows an allergy or another serious contraindication to this medication. Nothing was issued.",
    "Choose another medication. If it is needed, the prescriber repeats the command with --override and a reason.",
)
TEXT_DIFFERS: Final = Refusal(
    "prescription.text_differs",
    "The encrypted prescription is damaged or does not match the ledger.",
    "Do not dispense it. Contact the institution that issued it.",
)
TOO_LONG: Final = Refusal(
    "prescription.too_long",
    "The prescription document exceeds the size limit for private data.",
    "Remove anything that the pharmacy does not need, such as images.",
)
TOO_MANY_REFILLS: Final = Refusal(
    "prescription.too_many_refills",
    "The prescription has more refills than the country's rules allow.",
    "Reduce the refills to the number that the message gives.",
)
TOO_MANY_ORDERS: Final = Refusal(
    "prescription.too_many_orders",
    "This pharmacy has too many orders of this patient that it has not accepted.",
    "Contact the pharmacy, or show the prescription's code there.",
)
TOO_MANY_DRAFTS: Final = Refusal(
    "prescription.too_many_drafts",
    "Too many drafts are waiting for this prescriber's signature.",
    "Have the prescriber sign or cancel some of them. A draft expires after seven days.",
)
NO_CHART: Final = Refusal(
    "prescription.no_chart",
    "The patient is not known here, or you may not read the chart.",
    "Give the patient's id, record number or `system|value` identifier.",
)
NO_EARLIER_ORDER: Final = Refusal(
    "prescription.no_earlier_order",
    "There is no earlier order to refill. The chart has no confirmed order of this medication that you may read, or "
    "the refill request was not found.",
    "Name an order from the patient's chart, or write a new prescription.",
)
BAD_DECISION: Final = Refusal(
    "prescription.bad_decision",
    "The decision does not fit the medicine's present state, its dosage is invalid, or it would be unconfirmed.",
    "Reload the medication list, and correct what the message names.",
)
PRESCRIBER_SUSPENDED: Final = Refusal(
    "prescription.prescriber_suspended",
    "The prescription was issued after its prescriber had been suspended or had left the institution.",
    "Do not dispense it. Tell the issuing institution, and ask it for a new prescription if the patient needs one.",
)
PRESCRIBER_UNCONFIRMED: Final = Refusal(
    "prescription.prescriber_unconfirmed",
    "The prescriber has been suspended or has left, and the ledger does not show whether the prescription is older.",
    "Ask the issuing institution. If it confirms the prescription, dispense again with `--issuer-confirmed`, or with "
    "the parameter `issuer-confirmed` over HTTP.",
)
STOPPED: Final = Refusal(
    "prescription.stopped",
    "A prescriber has stopped, paused or changed this medicine, but its issuer has not blocked the prescription yet.",
    "Do not dispense it. If the patient needs the medicine, ask the prescriber for a new prescription.",
)
UNKNOWN_DRAFT: Final = Refusal(
    "prescription.unknown_draft",
    "This institution has no draft with this id. It may have expired, or its patient may have been erased.",
    "Use the id of a Task that `MedicationRequest/$draft` returned, or send the draft again.",
)

REFUSALS: Final = declared(
    AGAINST_THE_RULES,
    NO_DRUG_TABLE,
    BAD_CODE,
    BAD_DECISION,
    BAD_DOCUMENT,
    BAD_MEMBER,
    BAD_PERMIT,
    BAD_PRODUCT_NUMBER,
    BAD_RULES,
    CRITICAL_ALERT,
    DUPLICATE_ORDER,
    GIVEN_ALREADY,
    GIVEN_MEANWHILE,
    LOOK_ONLY,
    NOT_SIGNED,
    NO_AMOUNT,
    NO_CHART,
    NO_EARLIER_ORDER,
    NO_REFILLS,
    OTHER_ORDER,
    OTHER_PATIENT,
    OTHER_UNIT,
    PRESCRIBER_SUSPENDED,
    PRESCRIBER_UNCONFIRMED,
    REST_TOO_LATE,
    RESTRICTED,
    STOPPED,
    SUBSTITUTION_FORBIDDEN,
    SUSPECTED_DUPLICATE,
    TEXT_DIFFERS,
    TOO_LONG,
    TOO_MANY_DRAFTS,
    TOO_MANY_ORDERS,
    TOO_MANY_REFILLS,
    UNKNOWN_DRAFT,
)
