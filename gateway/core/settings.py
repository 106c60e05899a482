"""What the endpoint is told before it starts. The node's configuration has it in its section `[gateway]`."""

from __future__ import annotations

from typing import Final, Protocol

FOLDER: Final = "gateway"
"""In the node's `data`: the endpoint's own files."""
DRAFTS_FOLDER: Final = "consents"
"""In there: consents that wait for their patient, who is named first in each file's name."""


class Settings(Protocol):
    """The keys that the endpoint reads; `config.sections` has their bounds and their sentences."""

    @property
    def host(self) -> str:
        """The address to listen on."""

    @property
    def port(self) -> int:
        """0 asks the system for a free one."""

    @property
    def url(self) -> str:
        """The endpoint's public address, with `/fhir`; empty: the one by which it is called."""

    @property
    def origins(self) -> list[str]:
        """Web origins whose pages may call it."""

    @property
    def hook_networks(self) -> list[str]:
        """Networks inside to which subscriptions may send."""

    @property
    def memory_bytes(self) -> int:
        """What open charts may take together."""
