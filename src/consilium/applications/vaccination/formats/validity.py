"""Decide whether a record describes a valid dose that this institution gave.

All readers share these rules. Each function raises ValueError with the reason if the dose cannot be certified.

Source: HL7 v2 tables 0322 and 0323, CDC table NIP001, and FHIR R4 immunization.html.
"""

from __future__ import annotations

import re
from datetime import date
from typing import Final

from consilium.applications.vaccination.formats.cells import SHOWN_CHARS
from consilium.formats import csv_reader

NOT_GIVEN: Final = "nothing was given"
NOT_VALID: Final = "a partial, subpotent or invalid dose does not count"
RETRACTED: Final = "the record was retracted, so withdraw any certificate that was issued for it"
OTHER_PROVIDER: Final = "another provider gave this vaccination and must certify it"

_WORDS_BY_REASON: Final = {
    NOT_GIVEN: "refused|declined|refusal|patient refused|not administered|not given|not done|not vaccinated|no show"
    "|cancelled|canceled|deferred|contraindicated|scheduled|planned|wasted|abgelehnt|verweigert|nicht geimpft"
    "|nicht verabreicht|geplant|refuse|non administre|non vaccine|rechazado|rechazada|no administrado|no administrada",
    NOT_VALID: "partial|partial dose|partially administered|subpotent|sub potent|invalid|not valid|expired|ungultig",
    RETRACTED: "entered in error|in error|deleted|delete|void|voided|storniert|annule|anulado",
    OTHER_PROVIDER: "historical|historic|transcribed|self reported",
}
_REASONS_BY_WORD: Final = {
    csv_reader.column_key(word): reason
    for reason, words in _WORDS_BY_REASON.items()
    for word in words.split("|")
}
_CODES: Final = {"re": NOT_GIVEN, "na": NOT_GIVEN, "pa": NOT_VALID}
_YES: Final = frozenset({"yes", "y", "true", "1", "x", "ja", "oui", "si"})
_NO: Final = frozenset({"no", "n", "false", "0", "nein", "non"})
_ADMINISTERED_STATUSES: Final = frozenset(
    {
        *(
            "cp",
            "complete",
            "completed",
            "administered",
            "given",
            "done",
            "vaccinated",
            "valid",
            "final",
            "ok",
        ),
        *("geimpft", "verabreicht", "erledigt", "administre", "effectue", "administrado", "administrada"),
    }
)
_OWN_SOURCE: Final = re.compile(r"0?0(?:_.*)?|new(?:_.*)?|administered")
_BEGINS_WITH_REFUSAL: Final = re.compile(
    r"(?:(?:patient|pt|parent|guardian|vaccine|dose)_)?(?:refused|declined|refusal|not_given|not_administered)_"
)
_ZERO: Final = re.compile(r"0*[.,]?0+ *[^\W\d]*")


def is_exclusion(reason: str) -> bool:
    """Return whether a rejection reason means that the dose was not given, invalid, retracted or given by another
    provider, as opposed to a malformed record.
    """
    return reason.endswith((NOT_GIVEN, NOT_VALID, RETRACTED, OTHER_PROVIDER))


def parse_yes_no(text: str) -> bool | None:
    """Parse yes or no. Return None for any other text."""
    word = csv_reader.column_key(text)
    return True if word in _YES else False if word in _NO else None


def require_no_objection(text: str) -> None:
    """Reject free text, such as a remark, that is a status like `Wasted` or that begins with a word like `Refused`."""
    word = csv_reader.column_key(text)
    if reason := _REASONS_BY_WORD.get(word) or (_BEGINS_WITH_REFUSAL.match(word) and NOT_GIVEN):
        raise _invalid(text, reason)


def require_given(status: str) -> None:
    """Reject a status unless it is empty or means that a complete dose was administered."""
    word = csv_reader.column_key(status)
    require_no_objection(status)
    if word in _CODES or word in _NO:
        raise _invalid(status, _CODES.get(word, NOT_GIVEN))
    if status and word not in _ADMINISTERED_STATUSES | _YES:
        raise _invalid(status, "this status is not known; write `completed` if the whole dose was given")


def require_not_refused(reason: str) -> None:
    """Reject a record that says that the dose was refused, or that gives a refusal reason."""
    if reason and parse_yes_no(reason) is not False:
        raise _invalid(reason, NOT_GIVEN)


def require_potent(subpotent: str) -> None:
    """Refuse a record that marks its dose as subpotent."""
    if subpotent and parse_yes_no(subpotent) is not False:
        raise _invalid(subpotent, NOT_VALID)


def require_current(action: str) -> None:
    """Reject an action code unless it adds or updates a record."""
    word = csv_reader.column_key(action)
    if word not in ("", "a", "add", "u", "update"):
        raise _invalid(action, RETRACTED if word in ("d", "delete") else "this action is not known")


def require_own(source: str) -> None:
    """Refuse a record whose information source is not the administering provider."""
    if source and not _OWN_SOURCE.fullmatch(csv_reader.column_key(source)):
        raise _invalid(source, OTHER_PROVIDER)


def require_not_historical(historical: str) -> None:
    """Refuse a record that is marked as historical."""
    if parse_yes_no(historical) is not False:
        require_own(historical)


def require_amount(amount: str) -> None:
    """Refuse an administered amount of zero."""
    if _ZERO.fullmatch(amount):
        raise _invalid(amount, NOT_GIVEN)


def require_unexpired(last_day: date | None, day: date) -> None:
    """Reject a dose that was administered after its lot expired."""
    if last_day is not None and last_day < day:
        raise ValueError(f"the lot expired on {last_day}, and the dose was given on {day}")


def require_alive(death_date: date | None, day: date) -> None:
    """Refuse a dose that is dated after the patient's death."""
    if death_date is not None and death_date < day:
        raise ValueError(f"the patient died on {death_date}, and the dose is dated {day}")


def _invalid(text: str, reason: str) -> ValueError:
    return ValueError(f"it is {text[:SHOWN_CHARS]!r}: {reason}")
