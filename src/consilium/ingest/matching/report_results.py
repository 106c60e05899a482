"""Keep a converted DiagnosticReport's `result` list up to date, because a laboratory may send results one at a time."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from consilium.formats.fhir import values

_CONTENT: Final = frozenset({"result", "conclusion", "conclusionCode", "presentedForm"})
_members_decoder: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])


def listed_results(report: Mapping[str, Any]) -> list[str]:
    """Return the references in a DiagnosticReport's `result`."""
    return [
        result_reference["reference"]
        for result_reference in values.parts(report.get("result"))
        if isinstance(result_reference.get("reference"), str)
    ]


def with_results(report: bytes, results: Sequence[str]) -> bytes | None:
    """Return a copy of a report that lists these results, or None if the copy would have no content.

    The report's other elements keep their original bytes.
    """
    members = _members_decoder.decode(report)
    members.pop("result", None)
    if results:
        members["result"] = msgspec.Raw(
            msgspec.json.encode([{"reference": reference} for reference in results])
        )
    return None if _CONTENT.isdisjoint(members) else msgspec.json.encode(members)
