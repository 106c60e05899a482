"""What clients of questions refuse beside the contract: files that cannot be read, and answers that would single
somebody out."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_DATA: Final = Refusal(
    "questions.bad_data",
    "The data are no table with the columns that the questions are about.",
    "Give a CSV file with a column `patient` (the patients' ids on the ledger) and the columns that the message names.",
)
BAD_QUESTIONS: Final = Refusal(
    "questions.bad_questions",
    "The file does not say what is asked, of which columns.",
    "The message names what is missing or cannot be read. The README of questions has an example.",
)
BUSY: Final = Refusal(
    "questions.too_long",
    "Counting took longer, or more memory, than a question may.",
    "Ask for less at once: fewer questions, or columns with fewer values.",
)
NOT_ANONYMOUS: Final = Refusal(
    "questions.not_anonymous",
    "The extract does not keep its promise: some persons share their features with too few others.",
    "The message says what would be accepted. Make values coarser, leave rows out, or promise less.",
)
NOT_INSTALLED: Final = Refusal(
    "questions.not_installed",
    "Counting needs DuckDB and OpenDP, which are not installed here.",
    "Install Consilium with its extra `questions`: from a clone, `pip install '.[questions]'`.",
)
OTHER_LIST: Final = Refusal(
    "questions.other_list",
    "Some of these persons are in another exact table, whose columns are not all in this one: the two lists cannot be "
    "tried together, and might single somebody out.",
    "Let the new study have the columns that the message names too, as they are described there.",
)
SHELF: Final = Refusal(
    "questions.not_on_shelf",
    "The folder has nothing of the answer to which this institution committed.",
    "Name the folder that the answer was made with (`--shelf`). Without it the answer cannot be opened.",
)
SINGLES_OUT: Final = Refusal(
    "questions.singles_out",
    "An exact answer would give away something of a few persons.",
    "The message says of which question, and what would be accepted.",
)

REFUSALS: Final = declared(
    BAD_DATA, BAD_QUESTIONS, BUSY, NOT_ANONYMOUS, NOT_INSTALLED, OTHER_LIST, SHELF, SINGLES_OUT
)
