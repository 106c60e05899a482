"""Client-side errors of the devices application, such as unreadable files and conflicting assignments."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

ANOTHERS_BOOK: Final = Refusal(
    "devices.anothers_book",
    "This local database belongs to another institution.",
    "Pass your own database with `--book`, or use your own node's folder.",
)
BAD_DOCUMENT: Final = Refusal(
    "devices.bad_document",
    "The file is not in a supported format for device readings, or lacks the expected content.",
    "Export it as FHIR R4, Open mHealth or a table with a time column. The message says what was found.",
)
BAD_LINE: Final = Refusal(
    "devices.bad_line",
    "This input line is neither a reading nor a clock comparison.",
    "Send one JSON object per line, as the devices README shows, or a FHIR R4 or Open mHealth document.",
)
BAD_MEMBER: Final = Refusal(
    "devices.bad_member",
    "A field in the document has an invalid or unsupported value.",
    "The message names the field and its allowed values. Correct it in the source system.",
)
BAD_RULE: Final = Refusal(
    "devices.bad_rule",
    "This alert rule is not in a supported form.",
    "Write it as: oxygen saturation below 90 % in three readings in a row. Or: no blood pressure for 2 days.",
)
BOOK_UNUSABLE: Final = Refusal(
    "devices.book_unusable",
    "An earlier release's file of device data cannot be imported, because the database already has such data.",
    "Move the file out of the node's folder. To read it, pass it to a command as `--book FILE`.",
)
BOUND_ALREADY: Final = Refusal(
    "devices.bound_already",
    "This device is already assigned to a patient.",
    "End that assignment first with `consilium devices release`.",
)
BOUND_TO_NOBODY: Final = Refusal(
    "devices.bound_to_nobody",
    "The device was not assigned to a patient when this reading was taken.",
    "If a patient had it, record the start time with `consilium devices bind`. Readings since that time are "
    "then included.",
)
CLOCK_BEHIND: Final = Refusal(
    "devices.clock_behind",
    "This computer's clock is behind the network's, so it would wrongly correct the devices' times.",
    "Correct the clock and synchronise it with a time server. Devices resend the readings that were not "
    "accepted.",
)
IN_THE_FUTURE: Final = Refusal(
    "devices.in_the_future",
    "The reading's time is in the future. The device's clock is wrong and no gateway has measured its "
    "offset.",
    "Correct the device's clock, or send a clock comparison to the gateway before the readings. Times are "
    "never guessed.",
)
NOT_A_PATIENT: Final = Refusal(
    "devices.not_a_patient",
    "A device can be assigned only to a patient.",
    "Give a registered patient's id, as printed by `consilium records import` or `keys enrol`.",
)
NOT_A_PROOF: Final = Refusal(
    "devices.not_a_proof",
    "This file is not a proof of a reading.",
    "Provide the complete, unchanged file that `consilium devices prove` wrote.",
)
NOT_BOUND: Final = Refusal(
    "devices.not_bound", "This device is not assigned to a patient.", "No action is needed."
)
NOT_KEPT: Final = Refusal(
    "devices.not_kept",
    "The reading cannot be proved, because it is not yet anchored or is no longer stored.",
    "A reading can be proved from one minute after it arrives until the local database's retention period "
    "ends.",
)
NOT_PROVED: Final = Refusal(
    "devices.not_proved",
    "The proof of this reading failed verification.",
    "Ask its sender for a new proof and keep this one as evidence, because the reading may have been "
    "altered.",
)
NO_PLOTS: Final = Refusal(
    "devices.no_plots",
    "Plots need matplotlib, an optional extra that is not installed.",
    "Run `pip install '.[plots]'` in a clone. Text output works without it.",
)
OTHER_PATIENT: Final = Refusal(
    "devices.other_patient",
    "A reading names one patient, but its device was assigned to another. Nothing in the request was stored.",
    "Correct the device's assignment, or the patient in the sending system.",
)
REVOKED_DEVICE: Final = Refusal(
    "devices.revoked_device",
    "The device was reported stolen, lost or broken, so its readings are rejected.",
    "If it was found and works correctly, assign it again with `consilium devices bind`.",
)
UNKNOWN_DEVICE: Final = Refusal(
    "devices.unknown_device",
    "No device has this serial number or identifier.",
    "List the devices with `consilium devices list`. Use the printed serial number or the identifier that "
    "the device sends.",
)
UNKNOWN_NAME: Final = Refusal(
    "devices.unknown_name",
    "No monitoring plan has this name.",
    "List the monitoring plans with `consilium devices plans`.",
)
WHOSE_IS_UNKNOWN: Final = Refusal(
    "devices.whose_is_unknown",
    "Several patients have had this device, and its clock does not show which of them took this reading.",
    "Set its clock and clear its memory before you reassign it, then use `consilium devices bind --cleared`.",
)
UNCONFIRMED: Final = Refusal(
    "devices.unconfirmed",
    "A restore may have lost a later assignment of this device, so its readings wait outside the chart.",
    "Repeat the assignments and releases since the backup, and then run `consilium devices confirm`.",
)
BAD_TABLE: Final = Refusal(
    "devices.bad_table",
    "The table of readings cannot be parsed or contains an ambiguous value.",
    "The message gives the line, the value and the expected form.",
)
TOO_MANY: Final = Refusal(
    "devices.too_many",
    "The file contains more readings than can be read in one import.",
    "Split the file, for example by day. The message gives the limit.",
)
WRONG_UNIT: Final = Refusal(
    "devices.wrong_unit",
    "A value's unit is not valid for that type of measurement.",
    "Correct it at the source, using a unit that the message lists. Units are never guessed.",
)

REFUSALS: Final = declared(
    ANOTHERS_BOOK,
    BAD_DOCUMENT,
    BAD_LINE,
    BAD_MEMBER,
    BAD_RULE,
    BAD_TABLE,
    BOOK_UNUSABLE,
    BOUND_ALREADY,
    BOUND_TO_NOBODY,
    CLOCK_BEHIND,
    IN_THE_FUTURE,
    NOT_A_PATIENT,
    NOT_A_PROOF,
    NOT_BOUND,
    NOT_KEPT,
    NOT_PROVED,
    NO_PLOTS,
    OTHER_PATIENT,
    REVOKED_DEVICE,
    TOO_MANY,
    UNCONFIRMED,
    UNKNOWN_DEVICE,
    UNKNOWN_NAME,
    WHOSE_IS_UNKNOWN,
    WRONG_UNIT,
)
