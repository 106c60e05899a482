"""Stream through a CDA document to check its XML and limits, and to collect its privacy labels.

The strictest confidentiality code and all DS4P sensitivity labels apply to every converted resource, because
one section's text can repeat what another's label protects.

Sources: HL7 CDA R2; HL7 Implementation Guide: Data Segmentation for Privacy, part 2.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final

from consilium.formats.fhir.xml import parse, parser_for
from consilium.ingest.readers.cda.statements import STATEMENTS
from consilium.ledger.errors import Refused

NAMESPACE: Final = "urn:hl7-org:v3"
ROOT: Final = "ClinicalDocument"
NODES_MAX: Final = 1_000_000
"""The limit on elements and attributes together."""
NODE_BYTES_MIN: Final = 12
"""Real documents have over 20 bytes for each node. This limit keeps a document's tree within 20 times its size."""
NODES_ALWAYS_ALLOWED: Final = 10_000
ENTRY_NODES: Final = 5
"""An entry counts as this many nodes, because each becomes a resource or a report."""
STATEMENT_BYTES_MIN: Final = 240
"""Real documents have over 500 bytes for each statement or section. Each may become a resource, or part of one."""
STATEMENTS_ALWAYS_ALLOWED: Final = 200
NAME_CHARS_MAX: Final = 200
"""The limit on a name with its namespace, of which the parser keeps a copy for every distinct name."""
DEPTH_MAX: Final = 100
"""The deepest real documents nest about forty levels."""

_SHOWN_LEVELS: Final = 6
_STRICTER: Final = {"R": 1, "V": 2}
_PRIVACY: Final = re.compile(r"2\.16\.840\.1\.113883\.3\.3251\.1\..*")
"""Matches the DS4P templates that label an entry or section."""
_SENSITIVITIES: Final = "2.16.840.1.113883.5.4"
_CODE: Final = re.compile(r"[A-Z]{2,12}")


@dataclass(slots=True)
class CdaScanResult:
    """A document's privacy labels and number of patients."""

    confidentiality: str = ""
    """The strictest code, `R` or `V`, on any part, or empty."""
    sensitivities: set[str] = field(default_factory=set)
    """v3-ActCode sensitivity codes such as `HIV`."""
    patients: int = 0


def scan(text: bytes) -> CdaScanResult:
    """Scan a UTF-8 document. Raises Refused `bundle.not_xml`, `bundle.too_deep`, `bundle.oversized`."""
    scanner = _Scanner(len(text))
    try:
        parse(parser_for(scanner.begin, scanner.end), text)
    except Refused as refusal:
        if not scanner.path:
            raise
        place = "/".join(f"{name:.40}" for name in scanner.path[-_SHOWN_LEVELS:])
        raise Refused(refusal.code, f"{refusal.detail}, in the element {place}") from None
    return scanner.found


class _Scanner:
    def __init__(self, size_bytes: int) -> None:
        self._nodes_max = min(NODES_MAX, NODES_ALWAYS_ALLOWED + size_bytes // NODE_BYTES_MIN)
        self._statements_max = STATEMENTS_ALWAYS_ALLOWED + size_bytes // STATEMENT_BYTES_MIN
        self._statements = 0
        self.path: list[str] = []
        self.found = CdaScanResult()
        self._count = 0
        self._open: list[bool] = []
        """For each open element, whether it is a DS4P label."""

    def begin(self, name: str, attributes: dict[str, str]) -> None:
        space, _, local = name.rpartition("|")
        if not self._open and (space, local) != (NAMESPACE, ROOT):
            raise Refused(
                "bundle.not_xml", f"{local:.40} is not a ClinicalDocument in the namespace {NAMESPACE}"
            )
        self._check_limits(name, local, attributes)
        code = attributes.get("code", "")
        if local == "confidentialityCode" and code in _STRICTER:
            known = _STRICTER.get(self.found.confidentiality, 0)
            self.found.confidentiality = code if _STRICTER[code] > known else self.found.confidentiality
        elif local == "recordTarget":
            self.found.patients += 1
        elif local == "templateId" and self._open and _PRIVACY.fullmatch(attributes.get("root", "")):
            self._open[-1] = True
        elif local == "value" and attributes.get("codeSystem") == _SENSITIVITIES and any(self._open):
            self.found.sensitivities.update(_CODE.findall(code)[:1])
        self._open.append(False)
        self.path.append(local)

    def end(self, name: str) -> None:
        self._open.pop()
        self.path.pop()

    def _check_limits(self, name: str, local: str, attributes: dict[str, str]) -> None:
        self._count += (ENTRY_NODES if local == "entry" else 1) + len(attributes)
        if self._count > self._nodes_max:
            raise Refused(
                "bundle.oversized",
                f"the document has more than {self._nodes_max} elements and attributes, the limit for its size",
            )
        self._statements += local in STATEMENTS or local == "section"
        if self._statements > self._statements_max:
            raise Refused(
                "bundle.oversized",
                f"the document has more than {self._statements_max} statements and sections, the limit for its size",
            )
        if max(map(len, (name, *attributes))) > NAME_CHARS_MAX:
            raise Refused("bundle.oversized", f"a name and its namespace exceed {NAME_CHARS_MAX} characters")
        if len(self._open) == DEPTH_MAX:
            raise Refused("bundle.too_deep", f"the document nests more than {DEPTH_MAX} levels deep")
