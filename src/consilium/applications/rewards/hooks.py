"""The rules under which a node hands out or unlinks a member's enrolment tag (`appkit.TagPolicy`)."""

from __future__ import annotations

from collections.abc import Sequence

from consilium.appkit import TagPolicy, hooks
from consilium.applications.rewards.contract import MARKS, MEMBERS, PROGRAMMES, member_of
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import StateReader


class ProgrammeTags:
    """A programme's tags are for its admitting institutions, until it ends."""

    def may_find(self, state: StateReader, scope: bytes, via: bytes, institution: bytes, now_ms: int) -> bool:
        """See `TagPolicy`."""
        rules = PROGRAMMES.get(state, scope)
        return rules is not None and institution in rules.admitters and now_ms < rules.until_ms

    def hosts(self, state: StateReader, scope: bytes) -> Sequence[bytes]:
        """See `TagPolicy`."""
        rules = PROGRAMMES.get(state, scope)
        return () if rules is None else (rules.owner,)

    def person_of(self, state: StateReader, scope: bytes, tag: bytes) -> bytes | None:
        """See `TagPolicy`."""
        found = MARKS.get(state, scope, tag[:ID_BYTES])
        return None if found is None else found.member

    def signs_for(self, state: StateReader, scope: bytes, person: bytes, key: bytes) -> bool:
        """See `TagPolicy`."""
        found = MEMBERS.get(state, person)
        return found is not None and found.programme == scope and member_of(key) == person

    def may_unlink(self, state: StateReader, scope: bytes, person: bytes, now_ms: int) -> bool:
        """See `TagPolicy`. While the programme runs, a member who unlinked could join again and exceed the limits."""
        rules = PROGRAMMES.get(state, scope)
        return rules is not None and rules.until_ms <= now_ms


@hooks.TAG_POLICY.implement
def tag_policy() -> TagPolicy:
    """Return the rules for the enrolment tags of reward programmes."""
    return ProgrammeTags()
