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
class _Own:
    """One of the institution's trials, including the versions that are about to be submitted."""

    is_entered: bool = False
    versions: int = 0
    numbers: list[str] = field(default_factory=list)
    said: list[RecordedRegistration] = field(default_factory=list)

    @property
    def firsts(self) -> set[str]:
        """The primary registry numbers of the trial's registrations."""
        return {one.numbers[0] for _, _, one in self.said if one.numbers}

    def has_number_of(self, found: Registration) -> bool:
        """Return whether either one's primary number is among the other's numbers.

        A shared secondary number is not enough, because several trials can follow one protocol.
        """
        return not self.firsts.isdisjoint(found.numbers) or not set(found.numbers[:1]).isdisjoint(
            self.numbers
        )

    def version_of(self, found: Registration) -> int | None:
        """Return the version that a registration repeats, or None if it says something new."""
        for version, _, said in self.said:
            # A record that removes fields is new, even if a partial one that kept them has the same content.
            removes_more = said.is_partial and (
                not found.is_partial or found.stated_empty != said.stated_empty
            )
            if said.is_same(found) and not removes_more:
                return version
        if not found.is_partial:
            return None
        day = RecordedRegistration(0, PENDING_MS, found).day
        earlier = [one for one in facts.in_order(self.said) if one.day.first <= day.first]
        return (
            earlier[-1].version if earlier and partial.adds_nothing(found, earlier[-1].registration) else None
        )

    def may_be(self, found: Registration) -> bool:
        """Return whether a registration can belong to this trial. Two numbers from one registry mean two trials."""
        own, first = self.firsts, found.numbers[:1]
        return not first or first[0] in own or registry_of(first[0]) not in map(registry_of, own)


class TrialMatcher:
    """Assigns registrations to an institution's existing or new trials."""

    def __init__(self, owner: bytes, known: Sequence[TrialHistory]) -> None:
        self._owner = owner
        self._trials = {
            one.id: _Own(
                True,
                one.trial.versions,
                list(one.trial.numbers),
                [
                    RecordedRegistration(said.number, said.version.said_ms, said.registration)
                    for said in one.versions
                    if said.registration is not None
                ],
            )
            for one in known
        }

    def take(self, found: Registration, trial: bytes | None = None) -> VersionAssignment:
        """Assign a registration to its version, reserving a new one if needed, in `trial` or the matching trial."""
        trial = trial or self._trial(found)
        own = self._trials.setdefault(trial, _Own())
        if (version := own.version_of(found)) is not None:
            return VersionAssignment(trial, version, False, None)
        more = added(own.numbers, found)
        numbers = more if more or not own.is_entered else None
        own.is_entered = True
        own.versions += 1
        own.numbers += more
        own.said.append(RecordedRegistration(own.versions, PENDING_MS, found))
        return VersionAssignment(trial, own.versions, True, numbers)

    def _trial(self, found: Registration) -> bytes:
        """Return the id of the trial that matches by derived id or by number, or else the id for a new trial."""
        named = trials_of(self._owner, found)
        numbered = [trial for trial, own in self._trials.items() if own.has_number_of(found)]
        fits = (one for one in (*named, *numbered) if one in self._trials and self._trials[one].may_be(found))
        return next(fits, named[0])


def added(numbers: Sequence[str], found: Registration) -> list[str]:
    """Return a registration's numbers that its trial lacks, up to the limit per trial."""
    return [one for one in found.numbers if one not in numbers][: contract.NUMBERS_MAX - len(numbers)]


def trials_of(owner: bytes, found: Registration) -> list[bytes]:
    """Derive candidate trial ids from the first registry number, the sponsor's number and the title.

    A new trial uses the first of them.
    """
    own = found.protocol_section.identification_module.org_study_id_info.id
    names = [one for one in (*found.numbers[:1], own, found.title) if one] or [""]
    return [contract.trial_id(owner, _TRIAL.digest(owner, one.encode())) for one in names]


async def places(
    source: Source, owner: bytes, registrations: Sequence[Registration], trial: bytes | None = None
) -> TrialMatcher:
    """Load the institution's trials that these registrations may belong to."""
    numbers = list(dict.fromkeys(number for one in registrations for number in one.numbers))
    listed = await entries(source, contract.NUMBERS, [(contract.number_key(one),) for one in numbers])
    candidates = dict.fromkeys(
        [
            *(named.trial for one in listed if one for named in one.trials if named.owner == owner),
            *(trial for one in registrations for trial in trials_of(owner, one)),
            *([trial] if trial else []),
        ]
    )
    found = await entries(source, contract.TRIALS, [(one,) for one in candidates])
    mine = [one for one, known in zip(candidates, found, strict=True) if known and known.owner == owner]
    return TrialMatcher(owner, await look(source, mine))
