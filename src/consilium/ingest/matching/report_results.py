"""Keep a converted report's `result` equal to its current results, which a laboratory may send one at a time."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from consilium.formats.fhir import values

_CONTENT: Final = frozenset({"result", "conclusion", "conclusionCode", "presentedForm"})
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])


def listed_results(report: Mapping[str, Any]) -> list[str]:
    """Return the references in a DiagnosticReport's `result`."""
    return [
        one["reference"]
        for one in values.parts(report.get("result"))
        if isinstance(one.get("reference"), str)
    ]


def with_results(report: bytes, results: Sequence[str]) -> bytes | None:
    """Return a report that lists these results, or None if it then has no content. Other elements keep their bytes."""
    members = _members.decode(report)
    members.pop("result", None)
    if results:
        members["result"] = msgspec.Raw(msgspec.json.encode([{"reference": one} for one in results]))
    return None if _CONTENT.isdisjoint(members) else msgspec.json.encode(members)
