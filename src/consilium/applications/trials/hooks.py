"""The hooks of trials: the rules for enrolment tags (`appkit.TagPolicy`), doubtful criteria, and lost work."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from consilium.appkit import TagPolicy, hooks, utc_now
from consilium.applications.trials.contract.participants import PARTICIPANTS, TAGS
from consilium.applications.trials.contract.recruitment import CALL
from consilium.applications.trials.contract.trial import SITES, TRIALS, progress_of
from consilium.applications.trials.contract.version_2 import REPLACEMENTS, as_of
from consilium.client import RpcClient, published_documents
from consilium.ledger.api import Refused, StateReader

CHECKED_CALLS_MAX: Final = 32


class TrialTags:
    """The tag policy of trials: a trial's open sites may look up its tags, and so may those of an excluding or excluded
    trial.
    """

    def may_find(self, state: StateReader, scope: bytes, via: bytes, institution: bytes, now_ms: int) -> bool:
        """Return whether an institution may look up the tags of trial `scope`, as an open site of trial `via`."""
        site, progress = SITES.get(state, via, institution), progress_of(state, via)
        if site is None or site.ended_ms is not None or progress.locked_ms is not None:
            return False
        # Any institution can create a trial that excludes another, so a second one must have approved its protocol.
        is_exclusive = _excludes(state, via, scope) or _excludes(state, scope, via)
        return via == scope or (is_exclusive and progress.protocol is not None)

    def hosts(self, state: StateReader, scope: bytes) -> Sequence[bytes]:
        """Return the ethics committee and the sponsor, which may store tags for a site that has no validator."""
        trial = TRIALS.get(state, scope)
        return () if trial is None else (trial.committee, trial.owner)

    def person_of(self, state: StateReader, scope: bytes, tag: bytes) -> bytes | None:
        """Return the id of the participant who is enrolled with this tag, or None."""
        tag_entry = TAGS.get(state, scope, tag)
        return None if tag_entry is None else tag_entry.participant

    def signs_for(self, state: StateReader, scope: bytes, person: bytes, key: bytes) -> bool:
        """Return whether `key` is the current key of this participant in the trial."""
        participant = PARTICIPANTS.get(state, person)
        if participant is None or participant.trial != scope:
            return False
        now_ms = int(utc_now().timestamp() * 1_000)
        return as_of(participant, REPLACEMENTS.get(state, person), now_ms).key == key

    def may_unlink(self, state: StateReader, scope: bytes, person: bytes, now_ms: int) -> bool:
        """Return whether a participant's tag may be unlinked, because they have left or the data is locked."""
        participant = PARTICIPANTS.get(state, person)
        return (participant is not None and participant.state == "left") or progress_of(
            state, scope
        ).locked_ms is not None


@hooks.TAG_POLICY.implement
def tag_policy() -> TagPolicy:
    """Return the rules for the enrolment tags of trials."""
    return TrialTags()


@hooks.DOUBTFUL_VALUES.implement
async def doubtful_values(database: object, rpc: RpcClient | None, institution: bytes) -> list[str]:
    """Name the values in the institution's newest eligibility criteria that screening does not understand."""
    from consilium.applications.trials.model import criteria_checks, eligibility

    messages: list[str] = []
    if rpc is not None:
        async for digest, raw in published_documents.recent_versions(
            rpc, institution, CALL, CHECKED_CALLS_MAX
        ):
            with suppress(Refused):  # No site can use a document that is not criteria at all.
                doubts = criteria_checks.doubts_of(eligibility.read(raw))
                messages += [f"The eligibility criteria {digest.hex()}, {doubt}" for doubt in doubts]
    return messages


def _excludes(state: StateReader, trial_id: bytes, other_trial_id: bytes) -> bool:
    ledger_trial = TRIALS.get(state, trial_id)
    return ledger_trial is not None and any(
        exclusion.trial == other_trial_id for exclusion in ledger_trial.apart
    )


losses = hooks.LOSSES.implement(
    hooks.losses_after_journal(
        {
            "trials.record": (
                "batch of trial data",
                "Run `consilium trials record`, which fetches the batch from the nodes.",
            ),
            "trials.consent": (
                "participant's consent",
                "The consent stays valid. If `consilium trials people` lacks the name, use the participant id on "
                "their slip.",
            ),
            "trials.invite": (
                "trial invitation",
                "The invitation stays valid, but the list of its recipients may be lost.",
            ),
        }
    )
)
"""The hook that names what a restore may have lost."""
