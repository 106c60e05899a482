"""The FHIR endpoint's settings, from the `[gateway]` section of the node configuration."""

from __future__ import annotations

from typing import Final, Protocol

FOLDER: Final = "gateway"
"""The subfolder of `data` in which earlier releases kept the endpoint's files."""


class Settings(Protocol):
    """The configuration keys that the endpoint reads. `config.sections` defines their limits and help texts."""

    @property
    def host(self) -> str:
        """The address to listen on."""

    @property
    def port(self) -> int:
        """The port to listen on. 0 selects a free port."""

    @property
    def url(self) -> str:
        """The public base URL, including `/fhir`. If empty, it is derived from each request."""

    @property
    def origins(self) -> list[str]:
        """The web origins that CORS allows."""

    @property
    def hook_networks(self) -> list[str]:
        """The private networks to which webhooks may be delivered."""

    @property
    def reviewers(self) -> list[str]:
        """The ids of the practitioners who may use the review queue."""

    @property
    def privacy_officers(self) -> list[str]:
        """The ids of the practitioners who may search the audit log."""

    @property
    def audit_log(self) -> bool:
        """Whether everyone with the role of a privacy officer may search the audit log."""

    @property
    def deny_unassigned(self) -> bool:
        """Whether staff who never had a role or a licence are denied."""

    @property
    def require_reason(self) -> bool:
        """Whether staff must state a reason for opening a chart, even outside strict mode."""

    @property
    def audit_log_days(self) -> int:
        """The number of days for which the audit log keeps an event."""

    @property
    def escalation_minutes(self) -> int:
        """The time after which an unacknowledged critical item goes to the team."""

    @property
    def viewer_url(self) -> str:
        """The URL template of the institution's own image viewer, or an empty text."""

    @property
    def filing_delay_s(self) -> int:
        """The longest time for which a filed chart entry waits for its batch."""

    @property
    def memory_bytes(self) -> int:
        """The memory limit for all cached charts."""

    @property
    def reads_per_minute(self) -> int:
        """The rate limit for each practitioner's reads, or 0 for none."""
