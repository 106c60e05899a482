"""Names for records that come of messages: the same whenever the same thing is told again.

HL7 v2 has numbers where FHIR has ids. A name is made of them under a secret of the institution's wallet, so that it
says nothing of whose it is or what; and `meta.lastUpdated` is when it came, by which a state that returns is known as
the newest.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ledger.crypto import Tag

ID_BYTES: Final = 16
ORIGINAL: Final = "DocumentReference/v2-message-"
"""So the names of whole messages begin."""
_SECRET: Final = Tag("consilium/messages/1")
_NAME: Final = Tag("consilium/messages-name/1")
_TOPIC: Final = Tag("consilium/messages-topic/1")


class Names:
    """For one institution; `root` is its wallet's."""

    def __init__(self, root: bytes) -> None:
        self._secret = _SECRET.digest(root)

    def name(self, kind: str, *words: str) -> str:
        """A reference such as `Observation/v2-…`."""
        return f"{kind}/v2-{self._id((kind, *words))}"

    def original(self, *words: str) -> str:
        """The name of a whole message."""
        return f"{ORIGINAL}{self._id(words)}"

    def topic(self, *words: str) -> bytes:
        """The mark of a topic."""
        return _TOPIC.digest(self._secret, _joined(words))

    def _id(self, words: Iterable[str]) -> str:
        return _NAME.digest(self._secret, _joined(words))[:ID_BYTES].hex()


def named(value: Json, name: str, now_ms: int) -> Json:
    """A resource under its name."""
    when = datetime.fromtimestamp(now_ms / 1000, UTC).isoformat(timespec="milliseconds")
    meta = {**value.get("meta", {}), "lastUpdated": when}
    return {**value, "id": name.rpartition("/")[2], "meta": meta}


def _joined(words: Iterable[str]) -> bytes:
    return json.dumps(list(words)).encode()
