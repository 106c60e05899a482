"""Build the review queue's findings for the parts of an HL7 v2 message that were not recorded in a chart."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, replace

from consilium.gateway.protocols.mllp.message_store import SOURCE
from consilium.ingest.readers.hl7v2 import patients
from consilium.ingest.readers.hl7v2.framing import Message
from consilium.ingest.readers.hl7v2.messages import ParsedMessage
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.readers.unconverted import Unconverted
from consilium.ingest.review import findings, items
from consilium.ingest.review.items import Detail, Finding
from consilium.ledger.errors import Refused


@dataclass(frozen=True, slots=True)
class MessageFindings:
    """Builds the review queue entries (findings) about one HL7 v2 message. `key` is the message's idempotency key."""

    key: bytes
    message: Message
    parsed: ParsedMessage

    def unknown(self) -> Finding:
        """Return the finding for a message of a type that has no converter."""
        refusal = Refused("mllp.other_kind")
        detail = Detail("MSH-9", refusal.entry.cause, f"{self.parsed.kind}^{self.parsed.event}")
        return replace(self.rejected(refusal), kind=items.UNKNOWN_CONTENT, details=[detail])

    def rejected(self, refusal: Refused) -> Finding:
        """Return the finding for a message that the pipeline did not accept."""
        return findings.rejected(self._base(b"held"), refusal)

    def partly_converted(self, unconverted: Sequence[Unconverted]) -> list[Finding]:
        """Return the finding for the clinical content that was not converted, if there is any."""
        return findings.partly_converted(self._base(b"partly"), unconverted) if unconverted else []

    def merges(self, assertions: Sequence[MergeAssertion]) -> list[Finding]:
        """Return a finding for each merge assertion."""
        return [
            findings.merge(self._base(b"merge %d" % index), assertion)
            for index, assertion in enumerate(assertions)
        ]

    def _base(self, purpose: bytes) -> Finding:
        parsed = self.parsed
        person_segments = [segment for segment in parsed.segments if segment.name in ("PID", "MRG")]
        number_lists = [patients.numbers(segment, parsed.authority) for segment in person_segments]
        sender = " at ".join(dict.fromkeys(filter(None, (parsed.application, parsed.sender))))
        label = f"{parsed.kind}^{parsed.event} {parsed.segments[0].text(10)} from {sender}"
        return Finding(
            hashlib.sha256(self.key + purpose).digest(),
            items.NOT_RECORDED,
            SOURCE,
            label,
            items.HL7V2,
            self.message.raw,
            identifiers=[
                segment_numbers
                for index, segment_numbers in enumerate(number_lists)
                if segment_numbers and segment_numbers not in number_lists[:index]
            ],
        )
