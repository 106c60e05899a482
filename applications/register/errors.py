"""What clients of the register refuse beside the contract: files that are no registration, and doubtful names."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_FILE: Final = Refusal(
    "register.bad_file",
    "The file is no registration of a trial in a form that is known here.",
    "Take it as ClinicalTrials.gov gives it (JSON or XML), as a ResearchStudy of FHIR, or as AACT's tables. "
    "`consilium register draft` writes one from a few answers.",
)
BAD_MEMBER: Final = Refusal(
    "register.bad_member",
    "A part of the registration cannot be used as it is written.",
    "The message names it. Correct it where the file comes from. What is not known yet may be left out.",
)
INCOMPLETE: Final = Refusal(
    "register.incomplete",
    "This is no registration yet: one without a registry's number says at least what the trial is called, who answers "
    "for it, and what its primary outcome is.",
    "Add what the message names.",
)
NOT_IN_FORM: Final = Refusal(
    "register.not_in_form",
    "A registration counts to the last byte, and this file is not as the register writes it.",
    "`consilium register draft --from FILE --out trial.json` writes it. Keep that file.",
)
UNREAD: Final = Refusal(
    "register.unread",
    "The version is not open yet, and nobody sees from here what it says.",
    "Ask its owner for the file and its code. Who approves it names both (`--file`, `--code`).",
)
REFUSALS: Final = declared(BAD_FILE, BAD_MEMBER, INCOMPLETE, NOT_IN_FORM, UNREAD)
