"""Derive stable FHIR ids for the records of HL7 v2 messages.

An id is a keyed hash of the HL7 identifiers under a secret from the institution's wallet, so it reveals nothing
about the patient or content. `meta.lastUpdated` is the time of receipt, so a return to an earlier value still
counts as the newest version.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final

from consilium.client.crypto.part_tags import MESSAGE_ID_PREFIX
from consilium.ingest.readers.converted import Json
from consilium.ledger.crypto import Tag

ID_BYTES: Final = 16
ORIGINAL: Final = f"DocumentReference/{MESSAGE_ID_PREFIX}"
"""The prefix of references to stored original messages."""
_SECRET: Final = Tag("consilium/messages/1")
_NAME: Final = Tag("consilium/messages-name/1")
_TOPIC: Final = Tag("consilium/messages-topic/1")


class RecordIds:
    """Derives record references and topic keys from `root`, the root secret of the institution's wallet."""

    def __init__(self, root: bytes) -> None:
        self._secret = _SECRET.digest(root)

    def name(self, resource_type: str, *key_parts: str) -> str:
        """Return a reference such as `Observation/v2-…`."""
        return f"{resource_type}/v2-{self._id((resource_type, *key_parts))}"

    def original(self, *key_parts: str) -> str:
        """Return the reference of a stored original message."""
        return f"{ORIGINAL}{self._id(key_parts)}"

    def topic(self, *key_parts: str) -> bytes:
        """Return the keyed hash of a topic."""
        return _TOPIC.digest(self._secret, _joined(key_parts))

    def _id(self, key_parts: Iterable[str]) -> str:
        return _NAME.digest(self._secret, _joined(key_parts))[:ID_BYTES].hex()


def with_reference_id(resource: Json, reference: str, now_ms: int) -> Json:
    """Return the resource with the id from `reference`, and with `meta.lastUpdated` set."""
    last_updated = datetime.fromtimestamp(now_ms / 1000, UTC).isoformat(timespec="milliseconds")
    meta = {**resource.get("meta", {}), "lastUpdated": last_updated}
    return {**resource, "id": reference.rpartition("/")[2], "meta": meta}


def _joined(key_parts: Iterable[str]) -> bytes:
    return json.dumps(list(key_parts)).encode()
