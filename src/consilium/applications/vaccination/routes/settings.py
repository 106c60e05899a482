"""The table `[vaccination]` of `applications.toml`."""

from __future__ import annotations

import msgspec


class TrustedIssuer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An issuer whose cards are accepted. `keys` is the path of a copy of its jwks.json."""

    iss: str
    keys: str
    name: str = ""


class Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The operator's settings. Paths are relative to the node's folder.

    Attributes:
        issuer: The `iss` of this institution's cards. The default is the public address of the application's routes.
        trust_list: The path of a VCI directory snapshot, whose issuers are all trusted.
        trusted: Further trusted issuers.
        file_cards: Whether a patient's cards are filed in their chart, from which their portal shows them.
    """

    issuer: str = ""
    trust_list: str = ""
    trusted: tuple[TrustedIssuer, ...] = ()
    file_cards: bool = True

    def file_names(self) -> list[str]:
        """Return the paths of the files that a gateway on another machine needs too."""
        return [name for name in (self.trust_list, *(issuer.keys for issuer in self.trusted)) if name]
