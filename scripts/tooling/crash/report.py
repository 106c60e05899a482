"""The statistics and invariant violations of a crash test run."""

from __future__ import annotations

import statistics
from dataclasses import asdict, dataclass, field
from typing import Any


@dataclass
class Report:
    """The counts by cycle type and outcome, the restart times, and a description of every violation."""

    cycles: int = 0
    kills: int = 0
    by_kind: dict[str, int] = field(default_factory=dict)
    strikes: dict[str, int] = field(default_factory=dict)
    """The number of injected faults that triggered, by action and disk operation."""
    corruption: dict[str, int] = field(default_factory=dict)
    """The number of flipped bits by outcome: the node refused to start, it halted on reading the damage, a full check
    found the damage, or it was harmless.
    """
    restarts: int = 0
    restarts_at_head: int = 0
    resynced: int = 0
    acknowledged_commits: int = 0
    lost_commits: int = 0
    acknowledged_envelopes: int = 0
    lost_envelopes: int = 0
    votes_heard: int = 0
    contradicting_votes: int = 0
    blocks: int = 0
    violations: list[str] = field(default_factory=list)
    catch_up_s: list[float] = field(default_factory=list)
    seconds: float = 0.0

    def count(self, table: dict[str, int], name: str) -> None:
        """Increment the counter `name`."""
        table[name] = table.get(name, 0) + 1

    def violated(self, text: str) -> None:
        """Record a violated invariant."""
        self.violations.append(text)

    @property
    def good(self) -> bool:
        """Whether the run passed all checks."""
        return (
            not self.violations
            and self.votes_heard > 0  # An audit that saw no votes proves nothing.
            and self.lost_commits == self.lost_envelopes == self.contradicting_votes == 0
            and self.restarts == self.restarts_at_head
        )

    def as_json(self) -> dict[str, Any]:
        """Return the report for `--json`, with the restart times summarised as median, 95th percentile and maximum."""
        fields = asdict(self)
        catch_up_times_s = sorted(fields.pop("catch_up_s"))
        if catch_up_times_s:
            fields["restart_to_head_s"] = {
                "median": round(statistics.median(catch_up_times_s), 3),
                "p95": round(
                    catch_up_times_s[min(len(catch_up_times_s) - 1, int(0.95 * len(catch_up_times_s)))], 3
                ),
                "max": round(catch_up_times_s[-1], 3),
            }
        fields["seconds"] = round(self.seconds, 1)
        fields["good"] = self.good
        return fields
