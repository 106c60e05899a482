"""Parse one page of a search or history Bundle from the source server."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from consilium.formats.fhir.strict_json import BYTE_ORDER_MARK
from consilium.gateway.protocols.connector.versions import Version, name_of, parse_versions
from consilium.ledger.errors import Refused


class _Link(msgspec.Struct):
    relation: str = ""
    url: str = ""


class _Search(msgspec.Struct):
    mode: str = "match"


class _Request(msgspec.Struct):
    method: str = ""
    url: str = ""


class _Entry(msgspec.Struct):
    fullUrl: str = ""
    resource: msgspec.Raw = msgspec.Raw()
    search: _Search | None = None
    request: _Request | None = None


class _Bundle(msgspec.Struct):
    resourceType: str
    link: list[_Link] = []
    entry: list[_Entry] = []


_bundle_decoder: Final = msgspec.json.Decoder(_Bundle)


@dataclass(frozen=True, slots=True)
class Page:
    """A result page: its resources, the deleted references (in a history), and the next page's URL."""

    versions: list[Version]
    deleted: list[str]
    next: str = ""
    self_link: str = ""
    """The `self` link, which shows the parameters that the server applied."""
    unreadable: Sequence[bytes] = ()
    """The entries that could not be parsed."""


def page_of(raw: bytes, base: str) -> Page:
    """Parse a Bundle into a page. Raises Refused `following.bad_answer`."""
    try:
        bundle = _bundle_decoder.decode(raw.removeprefix(BYTE_ORDER_MARK))
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise Refused("following.bad_answer", "expected a Bundle") from None
    if bundle.resourceType != "Bundle":
        raise Refused("following.bad_answer", f"expected a Bundle, but received {bundle.resourceType[:40]}")
    deleted_references, raw_resources = [], []
    for entry in bundle.entry:
        if entry.request is not None and entry.request.method == "DELETE":
            deleted_references += [
                name for name in (_name(entry.request.url, base) or _name(entry.fullUrl, base),) if name
            ]
        elif bytes(entry.resource) and (entry.search is None or entry.search.mode != "outcome"):
            raw_resources.append(bytes(entry.resource))
    versions, unreadable_resources = parse_versions(raw_resources, base)
    links = {link.relation: link.url for link in bundle.link}
    return Page(
        versions, deleted_references, links.get("next", ""), links.get("self", ""), unreadable_resources
    )


def _name(address: str, base: str) -> str | None:
    return name_of(address.partition("?")[0], base)
