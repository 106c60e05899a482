"""The limits of a view, and the budget that enforces them while it runs. A view may come from another institution."""

from __future__ import annotations

from typing import Final

from consilium.ledger.errors import Refused

VIEW_BYTES_MAX: Final = 256 * 1024
EXPRESSION_CHARS_MAX: Final = 2_000
EXPRESSION_DEPTH_MAX: Final = 64
EXPRESSIONS_MAX: Final = 1_000
SELECT_DEPTH_MAX: Final = 16
COLUMNS_MAX: Final = 256
TEXT_CHARS_MAX: Final = 1_000_000
ROWS_MAX: Final = 10_000
"""The most rows that one resource may produce."""
STEPS_MAX: Final = 1_000_000
"""The default budget. A step is one element visited, one cell copied, or `STEP_CHARS` characters of text."""
STEP_CHARS: Final = 16


class EvaluationError(Exception):
    """An expression cannot be evaluated on a resource. The message never quotes the resource's values."""


class Budget:
    """The work that a view may still do."""

    __slots__ = ("left", "steps")

    def __init__(self, steps: int = STEPS_MAX) -> None:
        self.steps = self.left = steps

    def spend(self, steps: int) -> None:
        """Deduct evaluation steps from the view's work budget. Raises Refused `views.over_limit` if the budget is
        exhausted.
        """
        self.left -= steps
        if self.left < 0:
            raise Refused("views.over_limit", f"the view needs more than {self.steps:,} steps")

    def spend_text(self, chars: int) -> None:
        """Deduct the cost of processing `chars` characters from the view's work budget. Call this method before the
        text is built or searched.
        """
        if chars > TEXT_CHARS_MAX:
            raise Refused("views.over_limit", f"a text has more than {TEXT_CHARS_MAX:,} characters")
        self.spend(1 + chars // STEP_CHARS)
