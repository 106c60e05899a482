"""Client-side errors of the trial registry, such as unreadable or incomplete registrations."""

from __future__ import annotations

from typing import Final

from consilium.contracts.api import Refusal, declared

BAD_FILE: Final = Refusal(
    "register.bad_file",
    "The file is not a trial registration in a supported format.",
    "Use ClinicalTrials.gov JSON, XML or CSV, a FHIR ResearchStudy, or AACT tables. You can also create a "
    "registration with `consilium register draft`.",
)
BAD_MEMBER: Final = Refusal(
    "register.bad_member",
    "A field of the registration has an invalid value.",
    "Correct the field that the message names in the source system. Omit fields that are not known yet.",
)
INCOMPLETE: Final = Refusal(
    "register.incomplete",
    "The registration is incomplete. Without a registry number, it needs at least a title, a sponsor and a "
    "primary outcome.",
    "Add what the message names.",
)
NOT_IN_FORM: Final = Refusal(
    "register.not_in_form",
    "The file is not in the registry's canonical form, which a commitment to a registration must match "
    "exactly.",
    "Convert it with `consilium register draft --from FILE --out trial.json`, and keep that file.",
)
UNREAD: Final = Refusal(
    "register.unread",
    "This version is not published yet, so it cannot be approved without its file.",
    "Ask the trial's owner for the file and its code, and pass them with `--file` and `--code`.",
)
REFUSALS: Final = declared(BAD_FILE, BAD_MEMBER, INCOMPLETE, NOT_IN_FORM, UNREAD)
