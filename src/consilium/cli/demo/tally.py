"""The statistics and patient data of the full demo (`proofs`)."""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from typing import Any

from consilium.client.wallet import Wallet
from consilium.runtime.clock import monotonic_s


class DemoFailed(Exception):
    """A demo step produced an unexpected result."""


@dataclass
class Tally:
    """The counts and timings in the demo's summary."""

    patients: int = 0
    resources_in: int = 0
    resources_sensitive: int = 0
    resources_identical: int = 0
    decisions_allow: int = 0
    decisions_deny: int = 0
    receipts_verified: int = 0
    blocks: int = 0
    sensitive_read: int = 0
    glass_read: int = 0
    glass_notices: int = 0
    accounting_lines: int = 0
    erasure_attested: int = 0
    words_not_found: int = 0
    outside_allergy_ms: int | None = None
    failover_ms: int | None = None
    seconds: float = 0.0
    seconds_by_step: dict[str, float] = field(default_factory=dict)

    def spent(self, step: str, since_s: float) -> None:
        """Add the time since `since_s` to a step."""
        self.seconds_by_step[step] = self.seconds_by_step.get(step, 0.0) + monotonic_s() - since_s

    def summary(self, steps: dict[str, float]) -> dict[str, Any]:
        """Return the summary as a JSON object. `steps` holds the rounded duration of each step in seconds."""
        values = {tally_field.name: getattr(self, tally_field.name) for tally_field in fields(self)}
        return {**values, "seconds_by_step": steps}


@dataclass(frozen=True)
class Patient:
    """An imported patient, with the index of the home institution, the record ids and the original resources."""

    name: str
    wallet: Wallet
    home: int
    records: tuple[bytes, ...]
    originals: tuple[bytes, ...]
    sensitive: tuple[bytes, ...]
