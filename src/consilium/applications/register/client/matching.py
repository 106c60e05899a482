"""Match a registration to one of an institution's trials, and detect whether it is a new version.

Trials are matched by registry number, sponsor's number or title. Importing the same file every night, or a whole
history in one file, therefore records each version once.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from consilium.applications.register import contract
from consilium.applications.register.client.queries import Source, TrialHistory, entries, look
from consilium.applications.register.model import facts, partial
from consilium.applications.register.model.facts import RecordedRegistration
from consilium.applications.register.model.registration import Registration
from consilium.applications.register.model.registry_numbers import registry_of
from consilium.ledger.api import Tag

PENDING_MS: Final = 7_258_118_400_000
"""A time in the year 2200, which sorts a version that is not on the ledger yet after those that are."""

_TRIAL: Final = Tag("consilium/register-trial/1")


class VersionAssignment(NamedTuple):
    """The trial and version of a registration.

    `numbers` are the registry numbers to add, or None if the ledger already has the trial and all its numbers.
    """

    trial: bytes
    version: int
    is_new: bool
    numbers: list[str] | None


@dataclass(slots=True)
class _OwnTrial:
    """One of the institution's trials, including the versions that are about to be submitted."""

    is_entered: bool = False
    versions: int = 0
    numbers: list[str] = field(default_factory=list)
    registrations: list[RecordedRegistration] = field(default_factory=list)

    @property
    def primary_numbers(self) -> set[str]:
        """The primary registry numbers of the trial's registrations."""
        return {registration.numbers[0] for _, _, registration in self.registrations if registration.numbers}

    def has_number_of(self, registration: Registration) -> bool:
        """Return whether a registration and this trial share a number that is the primary number of either.

        A shared secondary number is not enough, because several trials can follow one protocol.
        """
        return not self.primary_numbers.isdisjoint(registration.numbers) or not set(
            registration.numbers[:1]
        ).isdisjoint(self.numbers)

    def version_of(self, registration: Registration) -> int | None:
        """Return the version that a registration duplicates, or None if it contains new information."""
        for version, _, recorded_registration in self.registrations:
            # A record that removes fields is new, even if a partial one that kept them has the same content.
            removes_more = recorded_registration.is_partial and (
                not registration.is_partial or registration.stated_empty != recorded_registration.stated_empty
            )
            if recorded_registration.is_same(registration) and not removes_more:
                return version
        if not registration.is_partial:
            return None
        day = RecordedRegistration(0, PENDING_MS, registration).day
        earlier_registrations = [
            recorded for recorded in facts.in_order(self.registrations) if recorded.day.first <= day.first
        ]
        return (
            earlier_registrations[-1].version
            if earlier_registrations
            and partial.adds_nothing(registration, earlier_registrations[-1].registration)
            else None
        )

    def may_include(self, registration: Registration) -> bool:
        """Return whether a registration can belong to this trial. Two numbers from one registry mean two trials."""
        own_numbers, primary_number = self.primary_numbers, registration.numbers[:1]
        return (
            not primary_number
            or primary_number[0] in own_numbers
            or registry_of(primary_number[0]) not in map(registry_of, own_numbers)
        )


class TrialMatcher:
    """Assigns registrations to an institution's existing or new trials."""

    def __init__(self, owner: bytes, histories: Sequence[TrialHistory]) -> None:
        self._owner = owner
        self._trials = {
            history.id: _OwnTrial(
                True,
                history.trial.versions,
                list(history.trial.numbers),
                [
                    RecordedRegistration(details.number, details.version.said_ms, details.registration)
                    for details in history.versions
                    if details.registration is not None
                ],
            )
            for history in histories
        }

    def assign(self, registration: Registration, trial_id: bytes | None = None) -> VersionAssignment:
        """Assign a registration to its version, reserving a new one if needed, in `trial_id` or the matching trial."""
        trial_id = trial_id or self._match_trial(registration)
        own_trial = self._trials.setdefault(trial_id, _OwnTrial())
        if (version := own_trial.version_of(registration)) is not None:
            return VersionAssignment(trial_id, version, False, None)
        new_numbers = missing_numbers(own_trial.numbers, registration)
        numbers_to_add = new_numbers if new_numbers or not own_trial.is_entered else None
        own_trial.is_entered = True
        own_trial.versions += 1
        own_trial.numbers += new_numbers
        own_trial.registrations.append(RecordedRegistration(own_trial.versions, PENDING_MS, registration))
        return VersionAssignment(trial_id, own_trial.versions, True, numbers_to_add)

    def _match_trial(self, registration: Registration) -> bytes:
        """Return the id of the trial that matches by derived id or by number, or else the id for a new trial."""
        derived_ids = trials_of(self._owner, registration)
        ids_by_number = [
            own_trial_id
            for own_trial_id, own_trial in self._trials.items()
            if own_trial.has_number_of(registration)
        ]
        matching_ids = (
            trial_id
            for trial_id in (*derived_ids, *ids_by_number)
            if trial_id in self._trials and self._trials[trial_id].may_include(registration)
        )
        return next(matching_ids, derived_ids[0])


def missing_numbers(registry_numbers: Sequence[str], registration: Registration) -> list[str]:
    """Return a registration's numbers that its trial lacks, up to the limit per trial."""
    return [
        registry_number for registry_number in registration.numbers if registry_number not in registry_numbers
    ][: contract.NUMBERS_MAX - len(registry_numbers)]


def trials_of(owner: bytes, registration: Registration) -> list[bytes]:
    """Derive candidate trial ids from the first registry number, the sponsor's number and the title.

    A new trial uses the first of them.
    """
    sponsor_number = registration.protocol_section.identification_module.org_study_id_info.id
    names = [name for name in (*registration.numbers[:1], sponsor_number, registration.title) if name] or [""]
    return [contract.trial_id(owner, _TRIAL.digest(owner, name.encode())) for name in names]


async def load_matcher(
    source: Source, owner: bytes, registrations: Sequence[Registration], trial: bytes | None = None
) -> TrialMatcher:
    """Load the institution's trials that these registrations may belong to."""
    registry_numbers = list(
        dict.fromkeys(
            registry_number for registration in registrations for registry_number in registration.numbers
        )
    )
    index_entries = await entries(
        source,
        contract.NUMBERS,
        [(contract.number_key(registry_number),) for registry_number in registry_numbers],
    )
    candidate_ids = dict.fromkeys(
        [
            *(
                listed_trial.trial
                for index_entry in index_entries
                if index_entry
                for listed_trial in index_entry.trials
                if listed_trial.owner == owner
            ),
            *(derived_id for registration in registrations for derived_id in trials_of(owner, registration)),
            *([trial] if trial else []),
        ]
    )
    trial_states = await entries(source, contract.TRIALS, [(trial_id,) for trial_id in candidate_ids])
    own_ids = [
        trial_id
        for trial_id, trial_state in zip(candidate_ids, trial_states, strict=True)
        if trial_state and trial_state.owner == owner
    ]
    return TrialMatcher(owner, await look(source, own_ids))
