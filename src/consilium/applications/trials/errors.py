"""Client-side errors of clinical trials, including checks on encrypted data that the ledger cannot perform."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_BOOK: Final = Refusal(
    "trials.bad_book",
    "The site's log of participants and trial data cannot be used.",
    "The message gives the cause. Another process may be writing to it, or you may need to restore a backup.",
)
BAD_CODE: Final = Refusal(
    "trials.bad_code",
    "This is not a valid trial participant code.",
    "Type it exactly as you received it: TRIAL followed by seven groups of four characters.",
)
BAD_CRITERIA: Final = Refusal(
    "trials.bad_criteria",
    "The file is not a valid set of eligibility criteria.",
    'Write it as {"title": "…", "who": {"diagnoses": ["J45"], "age": {"from": 18, "below": 65}}, "not": '
    '{"medicines": ["R03DC03"]}}. You can also add `sex`.',
)
BAD_FILE: Final = Refusal(
    "trials.bad_file",
    "The trial file is not in the expected format.",
    "The message says what is wrong. Use the file exactly as the source system exported it.",
)
BAD_TEXT: Final = Refusal(
    "trials.bad_text",
    "A name, a value or a reason is missing, too long, or not plain text.",
    "The message names the field and its limit.",
)
BROKEN_TRAIL: Final = Refusal(
    "trials.broken_trail",
    "The site's data does not match its audit trail on the ledger, or entries are missing.",
    "Ask the site for the batch that the message names. Do not analyse the data until it is complete.",
)
CODE_NOT_CURRENT: Final = Refusal(
    "trials.code_not_current",
    "This participant code has been replaced, or does not count yet.",
    "Run `consilium trials mine` to see what the code can do.",
)
ELSEWHERE: Final = Refusal(
    "trials.elsewhere",
    "This person is in a trial that excludes this one, or has not completed its washout period.",
    "The message names the trial and the number of days required.",
)
ENTERED_ALREADY: Final = Refusal(
    "trials.entered_already",
    "This data item has already been entered for the participant.",
    "Change it with `consilium trials correct` and a reason. Give a repeated measurement its own name.",
)
NAME_TAKEN: Final = Refusal(
    "trials.name_taken",
    "A participant with this name has already consented at this site.",
    "Give each participant a unique name, such as P07. They sign a newer form with their code (`renew`). "
    "Replace a lost code with `consent --lost`.",
)
OLDER_RECORD: Final = Refusal(
    "trials.older_record",
    "The file's audit record is older than the value in the site's log, so it does not replace that value.",
    "Import a current export. If the older value is right, enter it with `consilium trials correct`.",
)
NO_REASON: Final = Refusal(
    "trials.no_reason",
    "A correction or an emergency unblinding needs a reason.",
    "Give one, such as `--reason 'digits swapped'`. The earlier value stays readable.",
)
NOT_INVITED: Final = Refusal(
    "trials.not_invited",
    "You have no current invitation to this trial.",
    "`consilium trials invitations` lists your invitations. Use the node of the institution that holds your "
    "record.",
)
NOT_OF_AGE: Final = Refusal(
    "trials.not_of_age",
    "This step applies only to a participant who was enrolled with a parent's consent and has now come of "
    "age.",
    "Wait until they come of age. Adults sign a newer form with their code (`consilium trials renew`).",
)
OF_AGE: Final = Refusal(
    "trials.of_age",
    "The participant has come of age and has not yet given their own consent.",
    "Record their own consent to the current form with `consilium trials grown`.",
)
OTHER_LIST: Final = Refusal(
    "trials.other_list",
    "An allocation, a seed or the allocation list does not match its commitment.",
    "Inform the sponsor and the ethics committee that the randomisation was not carried out as committed.",
)
UNREADABLE: Final = Refusal(
    "trials.unreadable",
    "The trial data was encrypted for another institution, or is damaged.",
    "`consilium trials show` lists the trial's roles, which determine who can read it.",
)
REFUSALS: Final = declared(
    BAD_BOOK,
    BAD_CODE,
    BAD_CRITERIA,
    BAD_FILE,
    BAD_TEXT,
    BROKEN_TRAIL,
    CODE_NOT_CURRENT,
    ELSEWHERE,
    ENTERED_ALREADY,
    NAME_TAKEN,
    NO_REASON,
    OLDER_RECORD,
    NOT_INVITED,
    NOT_OF_AGE,
    OF_AGE,
    OTHER_LIST,
    UNREADABLE,
)
