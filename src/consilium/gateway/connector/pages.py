"""Parse one page of a search or history Bundle from the source server."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from consilium.formats.fhir.strict_json import BYTE_ORDER_MARK
from consilium.gateway.connector.versions import Version, name_of, readable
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


_bundle_in: Final = msgspec.json.Decoder(_Bundle)


@dataclass(frozen=True, slots=True)
class Page:
    """A result page: its resources, the deleted references (in a history), and the next page's URL."""

    found: list[Version]
    deleted: list[str]
    next: str = ""
    itself: str = ""
    """The `self` link, which shows the parameters that the server applied."""
    unread: Sequence[bytes] = ()
    """The entries that could not be parsed."""


def page_of(raw: bytes, base: str) -> Page:
    """Parse a Bundle into a page. Raises Refused `following.bad_answer`."""
    try:
        bundle = _bundle_in.decode(raw.removeprefix(BYTE_ORDER_MARK))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise Refused("following.bad_answer", "expected a Bundle") from None
    if bundle.resourceType != "Bundle":
        raise Refused("following.bad_answer", f"expected a Bundle, but received {bundle.resourceType[:40]}")
    deleted, raws = [], []
    for one in bundle.entry:
        if one.request is not None and one.request.method == "DELETE":
            deleted += [name for name in (_name(one.request.url, base) or _name(one.fullUrl, base),) if name]
        elif bytes(one.resource) and (one.search is None or one.search.mode != "outcome"):
            raws.append(bytes(one.resource))
    found, unread = readable(raws, base)
    links = {one.relation: one.url for one in bundle.link}
    return Page(found, deleted, links.get("next", ""), links.get("self", ""), unread)


def _name(address: str, base: str) -> str | None:
    return name_of(address.partition("?")[0], base)
