"""The rules for when a node may disclose or unlink a member's enrolment tag (`appkit.TagPolicy`)."""

from __future__ import annotations

from collections.abc import Sequence

from consilium.appkit import TagPolicy, hooks
from consilium.applications.rewards.contract import MARKS, MEMBERS, PROGRAMMES, member_of
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import StateReader


class ProgrammeTags:
    """The policy for enrolment tags: only an admitting institution may look one up, and only while the
    programme runs.
    """

    def may_find(self, state: StateReader, scope: bytes, via: bytes, institution: bytes, now_ms: int) -> bool:
        """Return whether an institution may look up tags: it admits members, and the programme is still running."""
        rules = PROGRAMMES.get(state, scope)
        return rules is not None and institution in rules.admitters and now_ms < rules.until_ms

    def hosts(self, state: StateReader, scope: bytes) -> Sequence[bytes]:
        """Return the institution that hosts the programme, which is its owner."""
        rules = PROGRAMMES.get(state, scope)
        return () if rules is None else (rules.owner,)

    def person_of(self, state: StateReader, scope: bytes, tag: bytes) -> bytes | None:
        """Return the id of the member who has this enrolment tag, or None."""
        tag_owner = MARKS.get(state, scope, tag[:ID_BYTES])
        return None if tag_owner is None else tag_owner.member

    def signs_for(self, state: StateReader, scope: bytes, person: bytes, key: bytes) -> bool:
        """Return whether `key` is the public key of this member of the programme."""
        membership = MEMBERS.get(state, person)
        return membership is not None and membership.programme == scope and member_of(key) == person

    def may_unlink(self, state: StateReader, scope: bytes, person: bytes, now_ms: int) -> bool:
        """Return whether the programme has ended. Before that, an unlinked member could rejoin and exceed the
        limits.
        """
        rules = PROGRAMMES.get(state, scope)
        return rules is not None and rules.until_ms <= now_ms


@hooks.TAG_POLICY.implement
def tag_policy() -> TagPolicy:
    """Return the rules for the enrolment tags of reward programmes."""
    return ProgrammeTags()


losses = hooks.LOSSES.implement(
    hooks.losses_after_journal(
        {
            "rewards.confirm": (
                "confirmed activity",
                "Its code stays valid. Confirm the activity again only if the member never received the code.",
            ),
        }
    )
)
"""The hook that names what a restore may have lost."""
