"""What clients of trials refuse beside the contract: what is sealed the ledger cannot judge."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_BOOK: Final = Refusal(
    "trials.bad_book",
    "The site's book cannot be used.",
    "The message says why. Another program may be writing it; a copy from before may be whole.",
)
BAD_CODE: Final = Refusal(
    "trials.bad_code",
    "This is no participant's code.",
    "Type it as it stands on the slip: TRIAL and seven groups of four letters.",
)
BAD_CRITERIA: Final = Refusal(
    "trials.bad_criteria",
    "The file does not say who may take part.",
    'Write it as {"title": "…", "who": {"diagnoses": ["J45"], "age": {"from": 18, "below": 65}}, '
    '"not": {"medicines": ["R03DC03"]}}, with `sex` too if you like.',
)
BAD_FILE: Final = Refusal(
    "trials.bad_file",
    "The file is not what it is to be.",
    "The message says what is wrong. Take it as its program wrote it.",
)
BAD_TEXT: Final = Refusal(
    "trials.bad_text",
    "A name, a value or a reason is missing, too long, or not plain text.",
    "The message says which, and how long it may be.",
)
BROKEN_TRAIL: Final = Refusal(
    "trials.broken_trail",
    "What a site sealed is not what it entered on the ledger, or something is missing in it.",
    "Ask the site for the batch that the message names. Do not analyse the data until it is whole.",
)
ELSEWHERE: Final = Refusal(
    "trials.elsewhere",
    "This person is in a trial that excludes this one, or left it too short a time ago.",
    "The message says which trial, and how many days are missing.",
)
ENTERED_ALREADY: Final = Refusal(
    "trials.entered_already",
    "The participant has this value already.",
    "Correct it, with a reason: `consilium trials correct`. What is measured again has a name of its own.",
)
NAME_TAKEN: Final = Refusal(
    "trials.name_taken",
    "The site's book has somebody of this name, who has consented.",
    "Give each participant a name of their own, such as P07. A newer form they sign with their slip (`renew`); "
    "who lost that gets another (`consent --lost`).",
)
NO_REASON: Final = Refusal(
    "trials.no_reason",
    "Whoever corrects a value, or opens the blind, says why.",
    "Give a reason, as `--reason 'digits swapped'`. The earlier value stays readable.",
)
NOT_INVITED: Final = Refusal(
    "trials.not_invited",
    "None of the invitations that stand is for this wallet.",
    "`consilium trials invitations` lists yours. Ask at the node of the institution that keeps your chart.",
)
NOT_OF_AGE: Final = Refusal(
    "trials.not_of_age",
    "This is for a participant for whom a parent signed, once they are of age.",
    "Wait for that day. Adults sign a newer form with their slip (`consilium trials renew`).",
)
OF_AGE: Final = Refusal(
    "trials.of_age",
    "The participant is of age by now, and has not consented in person.",
    "Let them sign the form in force themselves (`consilium trials grown`).",
)
OTHER_LIST: Final = Refusal(
    "trials.other_list",
    "An arm, a seed or the whole list is not what was committed.",
    "Tell sponsor and ethics committee: the randomisation was not run as it was to be.",
)
UNREADABLE: Final = Refusal(
    "trials.unreadable",
    "The text was sealed for somebody else, or is damaged.",
    "`consilium trials show` says who is told what.",
)
REFUSALS: Final = declared(
    BAD_BOOK,
    BAD_CODE,
    BAD_CRITERIA,
    BAD_FILE,
    BAD_TEXT,
    BROKEN_TRAIL,
    ELSEWHERE,
    ENTERED_ALREADY,
    NAME_TAKEN,
    NO_REASON,
    NOT_INVITED,
    NOT_OF_AGE,
    OF_AGE,
    OTHER_LIST,
    UNREADABLE,
)
