"""What clients of devices refuse beside the contract: files that they cannot read, and what does not fit together."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

ANOTHERS_BOOK: Final = Refusal(
    "devices.anothers_book",
    "This book is another institution's.",
    "Name your own with `--book`, or the folder of your own node.",
)
BAD_DOCUMENT: Final = Refusal(
    "devices.bad_document",
    "This is no file of readings that is known here, or not what was asked for.",
    "Export FHIR R4, Open mHealth, or a table with a column of times. The message says what was found.",
)
BAD_LINE: Final = Refusal(
    "devices.bad_line",
    "This line is no reading, and no clock.",
    "Write one JSON object a line, as the README of devices shows, or a document of FHIR R4 or Open mHealth.",
)
BAD_MEMBER: Final = Refusal(
    "devices.bad_member",
    "A member of the document cannot be used.",
    "The message names the member, and what may stand there: correct it in the system that wrote it.",
)
BAD_RULE: Final = Refusal(
    "devices.bad_rule",
    "This is no rule that is known here.",
    "Write it as: oxygen saturation below 90 % in three readings in a row. Or: no blood pressure for 2 days.",
)
BOOK_UNUSABLE: Final = Refusal(
    "devices.book_unusable",
    "The book of devices cannot be read or written.",
    "The message says why: look at the disk and who may write there. A copy of the book takes its place.",
)
BOUND_ALREADY: Final = Refusal(
    "devices.bound_already",
    "Somebody has this device.",
    "Take it back first: `consilium devices release`.",
)
BOUND_TO_NOBODY: Final = Refusal(
    "devices.bound_to_nobody",
    "Nobody had the device when this reading was taken.",
    "If somebody had, say since when: `consilium devices bind`. What was taken since then counts from that moment on.",
)
CLOCK_BEHIND: Final = Refusal(
    "devices.clock_behind",
    "This computer's clock is behind the network's, and it would correct those of devices.",
    "Set it, and let it follow a time server. Devices send again what was not taken.",
)
IN_THE_FUTURE: Final = Refusal(
    "devices.in_the_future",
    "The reading was taken in the future: the device's clock is wrong, and no gateway has noted by how much.",
    "Set the device's clock, or let the gateway compare it with its own before it sends. A time is never guessed.",
)
NOT_A_PATIENT: Final = Refusal(
    "devices.not_a_patient",
    "Devices are bound to patients.",
    "Name a patient whom the ledger knows: by the id that `consilium records import` or `keys enrol` printed.",
)
NOT_A_PROOF: Final = Refusal(
    "devices.not_a_proof",
    "This file is no proof of a reading.",
    "Give the file that `consilium devices prove` wrote, whole and unchanged.",
)
NOT_BOUND: Final = Refusal("devices.not_bound", "Nobody has this device.", "Nothing to do.")
NOT_KEPT: Final = Refusal(
    "devices.not_kept",
    "It cannot be proved now.",
    "A reading is anchored a minute after it came in, and can be proved for as long as the book keeps it.",
)
NOT_PROVED: Final = Refusal(
    "devices.not_proved",
    "This proof does not hold.",
    "Ask whoever made it for another one, and keep this one: somebody may have changed the reading.",
)
NO_PLOTS: Final = Refusal(
    "devices.no_plots",
    "Pictures are drawn by matplotlib, an optional extra that is not installed.",
    "Run `pip install 'consilium[plots]'`. The same in words needs nothing.",
)
REVOKED_DEVICE: Final = Refusal(
    "devices.revoked_device",
    "The device is revoked: somebody reported it stolen, lost or broken.",
    "If it was found and is right, bind it anew: `consilium devices bind`.",
)
UNKNOWN_DEVICE: Final = Refusal(
    "devices.unknown_device",
    "No device is known by this name.",
    "`consilium devices list` has all. Type what is printed on it, or what it calls itself when it sends.",
)
UNKNOWN_NAME: Final = Refusal(
    "devices.unknown_name",
    "No plan has this name.",
    "`consilium devices plans` lists them.",
)
WHOSE_IS_UNKNOWN: Final = Refusal(
    "devices.whose_is_unknown",
    "Several people had this device, and its clock does not tell in whose time the reading was taken.",
    "Set its clock, and empty its memory before somebody else gets it: `consilium devices bind --cleared`.",
)
BAD_TABLE: Final = Refusal(
    "devices.bad_table",
    "The table cannot be read, or says something that may mean two things.",
    "The message has the line and the value, and what to write there.",
)
TOO_MANY: Final = Refusal(
    "devices.too_many",
    "The file has more readings than are read at a time.",
    "Split it, such as by days. The message has the limit.",
)
WRONG_UNIT: Final = Refusal(
    "devices.wrong_unit",
    "A value has a unit in which such a thing is not measured.",
    "The message says which units fit: correct it where the value was written. Nothing is converted by a guess.",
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
    REVOKED_DEVICE,
    TOO_MANY,
    UNKNOWN_DEVICE,
    UNKNOWN_NAME,
    WHOSE_IS_UNKNOWN,
    WRONG_UNIT,
)
