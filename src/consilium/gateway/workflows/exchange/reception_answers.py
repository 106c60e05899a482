"""Store what a patient tells reception about a doubtful match, and search for her again.

Each search tells the clerk whether a guess fits somebody at another provider, so a patient has few attempts.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import Database
from consilium.database.exchange import registrations
from consilium.database.exchange.registrations import RECEPTION, Source
from consilium.formats.national_identifiers import official_number
from consilium.formats.patient_numbers import unstated_number
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics
from consilium.gateway.shared.state.expiring_map import ExpiringMap
from consilium.ledger.errors import Refused

ATTEMPTS_MAX: Final = 3
ATTEMPT_COUNTS_FOR_MS: Final = 7 * DAY_MS
COUNTED_PATIENTS_MAX: Final = 100_000

Text = Annotated[str, msgspec.Meta(max_length=200, pattern=r"\A[^\x00-\x1f]*\Z")]


class Answers(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A patient's answers, of which at least one is needed. `number` may begin with a scheme, such as `us-ssn:`."""

    number: Text = ""
    former_family_name: Text = ""
    former_address: Text = ""
    former_postal_code: Text = ""


def demographics_of(answers: Answers) -> Demographics:
    """Describe a patient by her answers. Raises Refused `gateway.bad_request` or `patients.*`."""
    demographics = discovery.demographics_of(
        {
            "name": [{"use": "old", "family": answers.former_family_name}],
            "address": [
                {"use": "old", "text": answers.former_address, "postalCode": answers.former_postal_code}
            ],
        }
    )
    if answers.number.strip():
        scheme, has_scheme, written = answers.number.partition(":")
        number = official_number(scheme, written) if has_scheme else unstated_number(answers.number)
        if number is None:
            raise Refused("patients.bad_number", "the number is incomplete, or is a placeholder")
        demographics = replace(demographics, numbers=discovery.demographics_of_number(number).numbers)
    if demographics == Demographics():
        raise Refused(
            "gateway.bad_request", "give a national number, a former family name or a former address"
        )
    return demographics


class ReceptionAnswers:
    """Stores the answers, and counts the attempts in the database, which all gateways share. All methods block."""

    def __init__(self, database: Database, clock_ms: Callable[[], int]) -> None:
        self._database = database
        self._clock_ms = clock_ms
        self._attempts = ExpiringMap(
            database, "patients with answers", list[int], COUNTED_PATIENTS_MAX, clock_ms, "gateway.too_often"
        )

    def attempts_left(self, account: bytes) -> int:
        """Return how many more answers staff may try for a patient now."""
        return ATTEMPTS_MAX - len(self._recent_attempts_ms(account))

    def store(self, account: bytes, answers: Demographics) -> None:
        """Replace the earlier answers, and queue a search. Repeating the newest answers has no effect.

        Raises:
            Refused: `gateway.too_often`, `gateway.in_progress` or `gateway.bad_request`.
        """
        now_ms = self._clock_ms()
        with self._database.write() as transaction:
            if (registration := registrations.find(transaction, account)) is None:
                raise Refused("gateway.in_progress", "the patient's registration is not indexed yet")
            sources = dict(registration.sources)
            if sources.pop(RECEPTION, None) == Source(answers):
                return
            # The newest source wins a conflict, so another number would remove the veto that protects a stranger.
            if discovery.changes_identity(replace(registration, sources=sources).demographics, answers):
                raise Refused(
                    "gateway.bad_request", "the registration has another number, so correct it first"
                )
            attempts_ms = self._recent_attempts_ms(account)
            if len(attempts_ms) >= ATTEMPTS_MAX:
                raise Refused(
                    "gateway.too_often",
                    f"staff have tried {ATTEMPTS_MAX} answers for this patient in a week, so a reviewer must decide",
                )
            self._attempts.add(account.hex(), [*attempts_ms, now_ms], now_ms + ATTEMPT_COUNTS_FOR_MS, account)
            sources[RECEPTION] = Source(answers)
            registrations.change(transaction, account, lambda stored: replace(stored, sources=sources))
            registrations.search_again(transaction, account, now_ms)

    def _recent_attempts_ms(self, account: bytes) -> list[int]:
        oldest_ms = self._clock_ms() - ATTEMPT_COUNTS_FOR_MS
        return [time_ms for time_ms in self._attempts.find(account.hex()) or () if time_ms > oldest_ms]
