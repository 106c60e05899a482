"""The URLs of resources that were written through the FHIR endpoint, and the tags and extensions on those records.

Each sender has its own base URL, so its ids cannot collide with another sender's. The host does not exist (RFC 2606).
"""

from __future__ import annotations

from typing import Final

PREFIX: Final = "https://sender.consilium.invalid/"
DELETED: Final = {"system": "urn:consilium:written", "code": "deleted"}
"""The tag of the final version of a resource that its sender has deleted or moved to another patient."""
FIRST_VERSION: Final = "urn:consilium:first-version"
"""The `meta` extension with which a moved resource continues its version numbers in the new chart."""


def sender_base(sender: bytes) -> str:
    """Return the base URL of an application or practitioner, without a trailing slash."""
    return f"{PREFIX}{sender.hex()}"


def base_in(address: str | None) -> str | None:
    """Return the sender's base URL in a resource's address, or None if the resource has another source."""
    if address is None or not address.startswith(PREFIX):
        return None
    return PREFIX + address.removeprefix(PREFIX).partition("/")[0]
