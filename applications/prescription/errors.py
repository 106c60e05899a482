"""What clients of prescriptions refuse beside the contract: before they sign, or once they opened what others sealed.

Where the contract has a code for the same reason, clients raise that one.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

AGAINST_THE_RULES: Final = Refusal(
    "prescription.against_the_rules",
    "The rules of the country do not allow such a prescription.",
    "The message names the rule. Prescribe otherwise, or say another country.",
)
BAD_CODE: Final = Refusal(
    "prescription.bad_code",
    "This is no code of a slip: a letter is wrong, missing or too many.",
    "Compare it with the slip, group by group, or scan the picture.",
)
BAD_DOCUMENT: Final = Refusal(
    "prescription.bad_document",
    "This is no prescription or dispense in FHIR R4, or not what was asked for.",
    "Export a MedicationRequest or MedicationDispense as FHIR R4, in JSON or XML. The message says what was found.",
)
BAD_MEMBER: Final = Refusal(
    "prescription.bad_member",
    "A member of the FHIR resource cannot be used.",
    "The message names the member: correct it in the system that wrote it.",
)
BAD_PERMIT: Final = Refusal(
    "prescription.bad_permit",
    "This file is no patient's permit to claim a prescription.",
    "Let the patient's wallet write it again, or take the slip's code.",
)
BAD_PRODUCT_NUMBER: Final = Refusal(
    "prescription.bad_product_number",
    "The product number has the wrong length.",
    "Compare it with the package, or take it from the list of products.",
)
BAD_RULES: Final = Refusal(
    "prescription.bad_rules",
    "This is no file of rules for prescriptions, or one for a newer program.",
    "Compare it with the files that come with the program, in applications/prescription/rules.",
)
GIVEN_ALREADY: Final = Refusal(
    "prescription.given_already",
    "This was booked before.",
    "Nothing is to be done. If more was given, say when that was, or book a MedicationDispense with an id of its own.",
)
GIVEN_MEANWHILE: Final = Refusal(
    "prescription.given_meanwhile",
    "This pharmacy gave some of it within the last minute, after this command had begun or at another desk.",
    "Look at what was given (`consilium prescription show`). If more is to be given, type the same again.",
)
LOOK_ONLY: Final = Refusal(
    "prescription.look_only",
    "This code lets its holder look at the prescription, and not speak for the patient.",
    "Ask the patient for the slip itself, or to sign for this pharmacy.",
)
NOT_SIGNED: Final = Refusal(
    "prescription.not_signed",
    "No doctor signed it who works at the institution that issued it.",
    "A pharmacy does not fill it, and asks that institution: there a doctor is enrolled first (`keys enrol`).",
)
NO_AMOUNT: Final = Refusal(
    "prescription.no_amount",
    "No amount is given, or one too small to count.",
    "Say how much is given, in the prescription's unit.",
)
NO_REFILLS: Final = Refusal(
    "prescription.no_refills",
    "Prescriptions of this kind are not refilled.",
    "Prescribe without refills, and write another when it is needed.",
)
OTHER_PATIENT: Final = Refusal(
    "prescription.other_patient",
    "What is given is booked for another patient than the prescription's.",
    "Correct the dispense, or take the other patient's slip.",
)
OTHER_UNIT: Final = Refusal(
    "prescription.other_unit",
    "The amount is in another unit than the prescription.",
    "Say the amount in the prescription's unit.",
)
REST_TOO_LATE: Final = Refusal(
    "prescription.rest_too_late",
    "A part was given, and the time for the rest is over.",
    "Ask the doctor for another prescription.",
)
SUBSTITUTION_FORBIDDEN: Final = Refusal(
    "prescription.substitution_forbidden",
    "It is another product than prescribed, and the doctor allows no other.",
    "Give the product that is prescribed, or ask the doctor for another prescription.",
)
TEXT_DIFFERS: Final = Refusal(
    "prescription.text_differs",
    "The sealed text is damaged, or says something else than the ledger.",
    "Do not fill it. Ask the institution that issued it.",
)
TOO_LONG: Final = Refusal(
    "prescription.too_long",
    "The prescription's document is longer than a sealed text may be.",
    "Leave out what the pharmacy does not need, such as pictures.",
)
TOO_MANY_REFILLS: Final = Refusal(
    "prescription.too_many_refills",
    "It has more refills than the rules of the country allow.",
    "The message says how many there may be.",
)

REFUSALS: Final = declared(
    AGAINST_THE_RULES,
    BAD_CODE,
    BAD_DOCUMENT,
    BAD_MEMBER,
    BAD_PERMIT,
    BAD_PRODUCT_NUMBER,
    BAD_RULES,
    GIVEN_ALREADY,
    GIVEN_MEANWHILE,
    LOOK_ONLY,
    NOT_SIGNED,
    NO_AMOUNT,
    NO_REFILLS,
    OTHER_PATIENT,
    OTHER_UNIT,
    REST_TOO_LATE,
    SUBSTITUTION_FORBIDDEN,
    TEXT_DIFFERS,
    TOO_LONG,
    TOO_MANY_REFILLS,
)
