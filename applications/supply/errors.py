"""What clients of the supply chain refuse beside the contract: codes, scans and documents that nobody can act on.

Where the contract has a code for the same reason, clients raise that one.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

ALREADY_PACKED: Final = Refusal(
    "supply.already_packed",
    "It lies in a case already.",
    "Record first that it was taken out of that case.",
)
ANOTHERS_BOOK: Final = Refusal(
    "supply.anothers_book",
    "This book of packs is another institution's.",
    "Name your own node's folder, or your own book with `--book`.",
)
BAD_CHECK_DIGIT: Final = Refusal(
    "supply.bad_check_digit",
    "The last digit of a number does not fit the others: one of them is wrong or missing.",
    "Scan the code again, or compare the number with the package, digit by digit.",
)
BAD_CODE: Final = Refusal(
    "supply.bad_code",
    "This is no code of a package that is known here.",
    "Scan the DataMatrix on the package. A typed code looks like (01)09521001123457(21)1001.",
)
BAD_DATE: Final = Refusal(
    "supply.bad_date",
    "A date in the code does not exist.",
    "Scan the code again. If it stays, the package is printed wrong: put it aside, and ask who made it.",
)
BAD_DOCUMENT: Final = Refusal(
    "supply.bad_document",
    "This is no document of supply-chain events (EPCIS 2.0 in JSON, EPCIS 1.2 or 2.0 in XML), or some of its events "
    "are not valid. Nothing of it counts.",
    "The message names each event, counted from 0, and its element. Correct them in the system that wrote the "
    "document, and send it again.",
)
BOOK_UNUSABLE: Final = Refusal(
    "supply.book_unusable",
    "The institution's book of packs cannot be read or written.",
    "The message has the cause. See whether the disk is full, and who may write there; where the file is damaged, take "
    "its last copy.",
)
COMPRESSED_LINK: Final = Refusal(
    "supply.compressed_link",
    "This web address seems to hold the code in compressed form, which only its own site can read.",
    "Scan the DataMatrix on the package, or open the address and take the number that it shows.",
)
HERE_ALREADY: Final = Refusal(
    "supply.here_already",
    "The pack is here already, and in trade.",
    "Nothing to do: you may sell or send it.",
)
ID_CONFLICT: Final = Refusal(
    "supply.id_conflict",
    "An event with this id was recorded before, and said something else.",
    "Give each event an id of its own. To correct one, declare it wrong, and record the right one under another id.",
)
INSIDE_ANOTHER: Final = Refusal(
    "supply.inside_another",
    "It lies in a case, by all that was recorded, and would be moved without it.",
    "Record first that it was taken out, or name the case.",
)
LOST_SEPARATOR: Final = Refusal(
    "supply.lost_separator",
    "The scanner left out the separator between two fields, so nobody can tell where the first one ends.",
    "Let the scanner send FNC1 as the character GS (hexadecimal 1D), or type the code as (01)…(21)….",
)
NESTING_CYCLE: Final = Refusal(
    "supply.nesting_cycle",
    "A case would lie in itself.",
    "Compare the labels: two of them were mixed up.",
)
NO_NOTE: Final = Refusal(
    "supply.no_note",
    "No note of a pack is there.",
    "Name the files or folders where you keep what the pharmacy gave you with your packs: texts with consilium:pack/….",
)
NO_SERIAL: Final = Refusal(
    "supply.no_serial",
    "The code does not say which pack it is: it has no serial number.",
    "Scan the DataMatrix, and not the bar code. Packs without a serial number cannot be told from copies.",
)
NOT_AS_PRINTED: Final = Refusal(
    "supply.not_as_printed",
    "What is printed on the pack differs from what its maker recorded.",
    "Do not hand it out: it may be a copy. Ask its maker.",
)
NOT_IN_CASE: Final = Refusal(
    "supply.not_in_case",
    "It does not lie in that case.",
    "Compare the labels; `consilium supply stock` says what lies where.",
)
NOT_LISTED: Final = Refusal(
    "supply.not_listed",
    "Its maker's list has no such pack.",
    "Do not hand it out: it may be a copy. Compare the code with the pack, and ask its maker.",
)
NOT_MADE_HERE: Final = Refusal(
    "supply.not_made_here",
    "No member of this network makes the product, so nobody here can say whether it is genuine.",
    "Ask the country's own system, or who sent it.",
)
NOT_TAKEN_BACK: Final = Refusal(
    "supply.not_taken_back",
    "What this event did cannot be taken back by a word: it called off a shipment, or took over goods of several "
    "senders.",
    "Record what really happened since: send the goods again, or back.",
)
NOT_THE_AUTHOR: Final = Refusal(
    "supply.not_the_author",
    "This institution did not record the event that is declared wrong.",
    "Ask who recorded it to declare it wrong.",
)
NO_KEY: Final = Refusal(
    "supply.no_key",
    "The code names no product, package, case or place: a serial number or a lot alone could be anybody's.",
    "Scan the code that has the product's number (GTIN) in it.",
)
REPEATED_EVENT: Final = Refusal(
    "supply.repeated_event",
    "The document has this event twice. It counts once.",
    "Nothing to do; correct the system that wrote the document.",
)
ROUNDED_NUMBER: Final = Refusal(
    "supply.rounded_number",
    "A spreadsheet has rounded the number, and its last digits are lost.",
    "Take the number from its source again, into a column that is formatted as text.",
)
SERIAL_TAKEN: Final = Refusal(
    "supply.serial_taken",
    "This serial number, or the label of this case, is in use already.",
    "Draw another number. Packs with the same number count as copies.",
)
TOO_LONG: Final = Refusal(
    "supply.too_long",
    "A field of the code has more characters than it may have.",
    "Scan the code again. If it stays, the scanner leaves out the separators between the fields.",
)
TOO_SHORT: Final = Refusal(
    "supply.too_short",
    "A field of the code ends too early.",
    "Scan the code again, or type all of its digits.",
)

REFUSALS: Final = declared(
    ALREADY_PACKED,
    ANOTHERS_BOOK,
    BAD_CHECK_DIGIT,
    BAD_CODE,
    BAD_DATE,
    BAD_DOCUMENT,
    BOOK_UNUSABLE,
    COMPRESSED_LINK,
    HERE_ALREADY,
    ID_CONFLICT,
    INSIDE_ANOTHER,
    LOST_SEPARATOR,
    NESTING_CYCLE,
    NO_NOTE,
    NO_SERIAL,
    NOT_AS_PRINTED,
    NOT_IN_CASE,
    NOT_LISTED,
    NOT_MADE_HERE,
    NOT_TAKEN_BACK,
    NOT_THE_AUTHOR,
    NO_KEY,
    REPEATED_EVENT,
    ROUNDED_NUMBER,
    SERIAL_TAKEN,
    TOO_LONG,
    TOO_SHORT,
)
