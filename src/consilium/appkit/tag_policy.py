"""The rules that an application gives the node for its enrolment tags (docs/adr/0050)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from consilium.ledger.state import StateReader


class TagPolicy(Protocol):
    """Hook `tag_policy`: a function without arguments that returns these rules.

    A *scope* is the 16-byte id of something in which a person may enrol once, such as a trial. A *person* is their
    16-byte pseudonym in that scope.
    """

    def may_find(self, state: StateReader, scope: bytes, via: bytes, institution: bytes, now_ms: int) -> bool:
        """Return whether an institution may look up the enrolment tags of the trial or programme `scope` in order to
        enrol people in `via`.

        The two differ if, for example, trial `via` excludes the participants of trial `scope`.
        """

    def hosts(self, state: StateReader, scope: bytes) -> Sequence[bytes]:
        """Return the institutions that may store tags for an enrolling institution that has no validator."""

    def person_of(self, state: StateReader, scope: bytes, tag: bytes) -> bytes | None:
        """Return the person who is enrolled with a 32-byte tag, or None."""

    def signs_for(self, state: StateReader, scope: bytes, person: bytes, key: bytes) -> bool:
        """Return whether `key` is the person's current public key."""

    def may_unlink(self, state: StateReader, scope: bytes, person: bytes, now_ms: int) -> bool:
        """Return whether the person's enrolment has ended, so that they may destroy the link to their tag."""
