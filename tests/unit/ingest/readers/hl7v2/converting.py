"""Convert HL7 v2 messages as `consilium convert` does, and look at the result."""

from __future__ import annotations

import base64
import json
from contextlib import closing

from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.readers.hl7v2.reader import MEDIA_TYPE, Hl7v2
from consilium.ingest.readers.reader import Resource
from consilium.ingest.validation.problems import Problem


class Converted:
    """The resources, errors, warnings and unconverted content of a file."""

    def __init__(self, text: str | bytes, senders: SenderProfiles = NO_PROFILES) -> None:
        reader = Hl7v2(senders, is_preview=True)
        with closing(in_memory(text.encode() if isinstance(text, str) else text)) as content:
            assert reader.is_form_of(content)
            (document,) = reader.read(content)
            items = list(document.items)
        self.resources = [one for one in items if isinstance(one, Resource)]
        self.values = [json.loads(one.raw) for one in self.resources]
        self.faults = [str(one) for one in items if isinstance(one, Problem)]
        self.remarks = [str(one) for one in document.remarks]
        self.claims = document.claims
        self.unconverted = document.unconverted

    def all(self, kind: str) -> list[dict]:
        return [one for one in self.values if one["resourceType"] == kind]

    def one(self, kind: str) -> dict:
        (found,) = [one for one in self.converted if one["resourceType"] == kind]
        return found

    def at(self, reference: dict) -> dict:
        (found,) = [json.loads(one.raw) for one in self.resources if one.full_url == reference["reference"]]
        return found

    @property
    def converted(self) -> list[dict]:
        """The resources other than the originals."""
        return [one for one in self.values if not _is_original(one)]

    @property
    def originals(self) -> list[bytes]:
        return [
            base64.b64decode(one["content"][0]["attachment"]["data"])
            for one in self.values
            if _is_original(one)
        ]

    @property
    def for_review(self) -> dict[str, str]:
        """The clinical content that was not converted, by its location in the message."""
        return {one.location.partition(", ")[2]: one.value for one in self.unconverted if one.is_clinical}


def _is_original(value: dict) -> bool:
    return (
        value["resourceType"] == "DocumentReference"
        and value["content"][0]["attachment"]["contentType"] == MEDIA_TYPE
    )
