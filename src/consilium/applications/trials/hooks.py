"""The rules under which a node hands out or unlinks a participant's enrolment tag (`appkit.TagPolicy`)."""

from __future__ import annotations

from collections.abc import Sequence

from consilium.appkit import TagPolicy, hooks
from consilium.applications.trials.contract.participants import PARTICIPANTS, TAGS
from consilium.applications.trials.contract.trial import SITES, TRIALS, progress_of
from consilium.ledger.api import StateReader


class TrialTags:
    """A trial's tags are for its open sites, and for those of a trial that it excludes or that excludes it."""

    def may_find(self, state: StateReader, scope: bytes, via: bytes, institution: bytes, now_ms: int) -> bool:
        """See `TagPolicy`."""
        site, course = SITES.get(state, via, institution), progress_of(state, via)
        if site is None or site.ended_ms is not None or course.locked_ms is not None:
            return False
        # Any institution can create a trial that excludes another, so a second one must have approved its protocol.
        is_exclusive = _excludes(state, via, scope) or _excludes(state, scope, via)
        return via == scope or (is_exclusive and course.protocol is not None)

    def hosts(self, state: StateReader, scope: bytes) -> Sequence[bytes]:
        """See `TagPolicy`."""
        trial = TRIALS.get(state, scope)
        return () if trial is None else (trial.committee, trial.owner)

    def person_of(self, state: StateReader, scope: bytes, tag: bytes) -> bytes | None:
        """See `TagPolicy`."""
        found = TAGS.get(state, scope, tag)
        return None if found is None else found.participant

    def signs_for(self, state: StateReader, scope: bytes, person: bytes, key: bytes) -> bool:
        """See `TagPolicy`."""
        found = PARTICIPANTS.get(state, person)
        return found is not None and (found.trial, found.key) == (scope, key)

    def may_unlink(self, state: StateReader, scope: bytes, person: bytes, now_ms: int) -> bool:
        """See `TagPolicy`."""
        found = PARTICIPANTS.get(state, person)
        return (found is not None and found.state == "left") or progress_of(
            state, scope
        ).locked_ms is not None


@hooks.TAG_POLICY.implement
def tag_policy() -> TagPolicy:
    """Return the rules for the enrolment tags of trials."""
    return TrialTags()


def _excludes(state: StateReader, trial: bytes, other: bytes) -> bool:
    found = TRIALS.get(state, trial)
    return found is not None and any(one.trial == other for one in found.apart)
