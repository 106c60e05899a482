"""The `pilot` preset: the choices for a network's first trial in hospitals (docs/reference/member-file.md)."""

from __future__ import annotations

from typing import Any, Final, Literal

Preset = Literal["", "pilot"]

PILOT_SETTINGS: Final[dict[str, dict[str, Any]]] = {
    "node": {"strict": True, "require_hybrid_calls": True, "require_hybrid_tls": True},
    "rpc": {"portal_port": 7400},
    "intake": {"screen_letters": True},
    "gateway": {"port": 7300, "deny_unassigned": True, "audit_log": True},
    "login": {"check_with_provider": True},
}
"""A pilot member's settings, unless its file has other values."""
PILOT_VERSIONS: Final = {
    **dict.fromkeys(
        ("agreements", "datasets", "federation", "genomes", "messages", "questions", "rewards", "trials"), 0
    ),
    "claims": 3,
}
"""The applications with known privacy weaknesses are off, and claims publish no marks."""
PILOT_VALIDATORS_MIN: Final = 4
"""The number of validators that withstands a dishonest one. `doctor` reports a pilot that has fewer."""
FAULT_WARNINGS: Final = {
    2: "With two founders, either one's outage stops the ledger for both. Admit two more validators when you can.",
    3: "Three founders survive one outage, but no dishonest member. Admit a fourth validator when you can.",
}
PILOT_ISSUERS_MIN: Final = 2
CONSOLE_VOTER: Final = "console.operator"
