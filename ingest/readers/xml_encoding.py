"""XML before anything is made of it: in UTF-8, whatever it was written in."""

from __future__ import annotations

import re
from typing import Final

from consilium.ingest.readers.content import Content
from consilium.ledger.errors import Refused

_DECLARED: Final = re.compile(r"""<\?xml[^>]*?\bencoding\s*=\s*["']([A-Za-z0-9._-]+)["']""")


def xml_text(content: Content) -> bytes:
    """The document in UTF-8, whatever its declaration says."""
    declared = _DECLARED.match(content.beginning)
    if (
        content.encoding != "utf-8"
        or declared is None
        or declared[1].lower() in ("utf-8", "utf8", "us-ascii")
    ):
        return content.whole_text().removeprefix(b"\xef\xbb\xbf")
    try:
        return content.whole().decode(declared[1]).encode()
    except (UnicodeError, LookupError):
        raise Refused("bundle.not_utf8", f"the file says that it is {declared[1]}, and is not") from None
