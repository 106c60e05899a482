"""What clients of claims refuse beside the contract: before they sign, or once they opened what others sealed.

Where the contract has a code for the same reason, clients raise that one.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

ANOTHERS_BOOK: Final = Refusal(
    "claims.anothers_book",
    "The file is the book of another institution.",
    "Name your own with `--book`, or take another folder.",
)
AUTHORISATION_OVER: Final = Refusal(
    "claims.authorisation_over",
    "The service was given before or after the days that were authorised.",
    "Compare the day of the service, or ask the payer for another authorisation.",
)
BAD_CODE: Final = Refusal(
    "claims.bad_code",
    "This is not the code of a patient's card.",
    "Compare it with the card: 28 letters and digits in groups of four. The message says what is wrong.",
)
BAD_DOCUMENT: Final = Refusal(
    "claims.bad_document",
    "This is no document about claims in FHIR R4, or not what was asked for.",
    "Export a Coverage, Claim, ClaimResponse or PaymentReconciliation as FHIR R4. The message says what was found.",
)
BAD_FIGURES: Final = Refusal(
    "claims.bad_figures",
    "This is no file of a payer's yearly figures, or what it was made from does not stand in it.",
    "Take the file as the payer published it. The message says what was found.",
)
BAD_MEMBER: Final = Refusal(
    "claims.bad_member",
    "A member of the FHIR resource cannot be used.",
    "The message names the member: correct it in the system that wrote it.",
)
BAD_MOVE: Final = Refusal(
    "claims.bad_move",
    "This is no file with which a patient changes payers, or it was damaged on its way.",
    "Take the file as it was written, and send it again.",
)
BAD_PLAN: Final = Refusal(
    "claims.bad_plan",
    "This is no plan that everybody would understand alike.",
    "The message has the line, and what to write there. Compare it with the examples in applications/claims/plans.",
)
BAD_SLIP: Final = Refusal(
    "claims.bad_slip",
    "This is no file with which a patient confirms a visit, or it was damaged on its way.",
    "Ask the patient for it again: `consilium claims slip`.",
)
BOOK_UNUSABLE: Final = Refusal(
    "claims.book_unusable",
    "The institution's book of claims cannot be read or written.",
    "The message has the system's reason: a full disk, a missing folder, rights. Or take the copy of your backup.",
)
FOR_THE_FUTURE: Final = Refusal(
    "claims.for_the_future",
    "A service is billed whose day has not come.",
    "Send the claim afterwards, or ask for an authorisation.",
)
FORGED_MARK: Final = Refusal(
    "claims.forged_mark",
    "The claim's lines are not those for which the ledger has marks.",
    "The payer answers that the claim failed, and the provider sends it again with its own wallet.",
)
MORE_THAN_ALLOWED: Final = Refusal(
    "claims.more_than_allowed",
    "More would be paid than the price that the first payer accepted.",
    "The next payer pays at most what is left of that price.",
)
MORE_THAN_BILLED: Final = Refusal(
    "claims.more_than_billed",
    "The answer grants more than was billed.",
    "The payer compares its answer with the claim. A provider who billed too little replaces the claim.",
)
MOVE_ELSEWHERE: Final = Refusal(
    "claims.move_elsewhere",
    "The file is for another payer.",
    "A patient's request goes to the payer whose card it is, and what that one knows to the payer whom it names.",
)
MOVE_NOT_ASKED: Final = Refusal(
    "claims.move_not_asked",
    "No patient asks for this now: the request is not signed with the card, or its time is over.",
    "The patient asks again: `consilium claims ask-move`.",
)
MOVE_NOT_SIGNED: Final = Refusal(
    "claims.move_not_signed",
    "The payer whom the file names has not signed it.",
    "Ask that payer for it again.",
)
MOVE_OF_ANOTHER: Final = Refusal(
    "claims.move_of_another",
    "The file is about another patient than this coverage.",
    "Name the coverage of the patient who asked for it.",
)
NOTHING_ASKED: Final = Refusal(
    "claims.nothing_asked",
    "The claim has no service, or asks for money without a sum.",
    "Export it with its services, and with what is asked for each: `Claim.item` and `net`.",
)
NOT_COVERED: Final = Refusal(
    "claims.not_covered",
    "The patient has no coverage with this payer on the day of the service, or it is somebody else's.",
    "Compare the days and the card. If the patient has another payer, send the claim there.",
)
NOT_SIGNED: Final = Refusal(
    "claims.not_signed",
    "An earlier payer's answer was not signed by that payer.",
    "The provider sends the claim again with the answer as it came.",
)
NO_REASON: Final = Refusal(
    "claims.no_reason",
    "Something is denied, and no reason is given.",
    "The payer names it: `adjudication.reason`, or the review's `reasonCode`.",
)
NO_PLAN: Final = Refusal(
    "claims.no_plan",
    "The coverage names no published plan, or none that held on the day of the service.",
    "Answer with a document of your own (`consilium claims answer FILE`), or name a plan when you cover.",
)
NUMBER_TAKEN: Final = Refusal(
    "claims.sent_before",
    "Another claim was sent with this number.",
    "If it is the same claim, nothing is left to do. Otherwise give it a number of its own.",
)
OTHER_COPY: Final = Refusal(
    "claims.other_copy",
    "The copy is not what the ledger had of this claim.",
    "Take the copy that was made after the claim's last change. The message says what differs.",
)
OTHER_CURRENCY: Final = Refusal(
    "claims.other_currency",
    "One document has sums in two currencies, or an answer has another than its claim.",
    "Write a claim for each currency. Nobody here knows a rate between them.",
)
SUMS_DIFFER: Final = Refusal(
    "claims.sums_differ",
    "A total and its parts do not agree.",
    "The message has both. Correct the document in the system that wrote it: nothing is paid on it until then.",
)
TOO_LATE: Final = Refusal(
    "claims.too_late",
    "The time in which this service could be billed is over.",
    "Ask the payer whether it makes an exception; the plan says how long providers have.",
)
TOO_LONG: Final = Refusal(
    "claims.too_long",
    "The document with all that belongs to it is too long for a sealed text.",
    "Leave attachments out: records belong into the patient's chart, and the payer asks for them there.",
)
TOO_MANY_LINES: Final = Refusal(
    "claims.too_many_lines",
    "The document has more lines than a claim, an answer or a payment may have.",
    "Write several instead. The message says how many lines one may have.",
)
UNKNOWN_CARD: Final = Refusal(
    "claims.unknown_card",
    "The coverage is not known here.",
    "Read the patient's card first: `consilium claims card`. With `--called` it takes what your system calls it.",
)
UNKNOWN_CLAIM: Final = Refusal(
    "claims.unknown_claim",
    "No claim is known here by what the document calls it, or several are.",
    "Fetch what came in (`consilium claims list`), or name the claim by its id on the ledger.",
)
UNKNOWN_PAYMENT: Final = Refusal(
    "claims.unknown_payment",
    "No payment is known here by this name, or several are.",
    "`consilium claims remittance` lists those that are.",
)
UNREADABLE: Final = Refusal(
    "claims.unreadable",
    "The sealed text does not open, or does not say what it should.",
    "Check that the card is this patient's, for this payer. Otherwise ask who sealed it to send it again.",
)
YEAR_UNKNOWN: Final = Refusal(
    "claims.year_unknown",
    "This node does not have all blocks that the figures are made from.",
    "Ask a node that has the whole year; the message says what is missing here.",
)

REFUSALS: Final = declared(
    ANOTHERS_BOOK,
    AUTHORISATION_OVER,
    BAD_CODE,
    BAD_DOCUMENT,
    BAD_FIGURES,
    BAD_MEMBER,
    BAD_MOVE,
    BAD_PLAN,
    BAD_SLIP,
    BOOK_UNUSABLE,
    FORGED_MARK,
    FOR_THE_FUTURE,
    MORE_THAN_ALLOWED,
    MORE_THAN_BILLED,
    MOVE_ELSEWHERE,
    MOVE_NOT_ASKED,
    MOVE_NOT_SIGNED,
    MOVE_OF_ANOTHER,
    NOTHING_ASKED,
    NOT_COVERED,
    NOT_SIGNED,
    NO_REASON,
    NO_PLAN,
    NUMBER_TAKEN,
    OTHER_COPY,
    OTHER_CURRENCY,
    SUMS_DIFFER,
    TOO_LATE,
    TOO_LONG,
    TOO_MANY_LINES,
    UNKNOWN_CARD,
    UNKNOWN_CLAIM,
    UNKNOWN_PAYMENT,
    UNREADABLE,
    YEAR_UNKNOWN,
)
