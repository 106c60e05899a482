"""A person's chart with the limits of the reader's permissions, for results that depend on missing records."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from consilium.appkit.sensitive_terms import is_sensitive_concept

if TYPE_CHECKING:
    from consilium.formats.decision_support import Chart
    from consilium.formats.terminology import Concept

DECEASED: Final = "The patient has died."
GENERAL_ONLY: Final = "You may not read all sensitive categories, and any of them could have further records."


@dataclass(frozen=True, slots=True)
class PersonChart:
    """The current records that a reader may see in a person's account and linked accounts.

    Neither `gaps` nor `has_all_sensitive` depends on whether a hidden record exists.

    Attributes:
        accounts: The person's accounts.
        gaps: Sentences that say why general records may be missing.
        has_all_sensitive: Whether the reader may read every sensitive category.
        has_died: Whether the ledger or an institution's Patient resource says that the person has died.
    """

    chart: Chart
    accounts: frozenset[bytes] = frozenset()
    gaps: tuple[str, ...] = ()
    has_all_sensitive: bool = True
    has_died: bool = False

    @property
    def unknown_reason(self) -> str:
        """Why the absence of a record says nothing about the person's care, or an empty string if it does."""
        return self.general_unknown_reason or ("" if self.has_all_sensitive else GENERAL_ONLY)

    @property
    def general_unknown_reason(self) -> str:
        """Why not even ordinary care can be judged from this chart, or an empty string if it can."""
        return DECEASED if self.has_died else " ".join(self.gaps)

    def unknown_reason_for(self, concept: Concept) -> str:
        """Return why this chart cannot say whether a medicine or test is missing, or an empty string. This blocks.

        The ordinary records decide about amlodipine, but only a reader of all categories can judge sertraline.
        """
        return self.unknown_reason if is_sensitive_concept(concept) else self.general_unknown_reason
