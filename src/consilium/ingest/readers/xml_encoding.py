"""Convert XML input to UTF-8 before parsing."""

from __future__ import annotations

import re
from typing import Final

from consilium.ingest.readers.content import Content
from consilium.ledger.errors import Refused

_DECLARED: Final = re.compile(r"""<\?xml[^>]*?\bencoding\s*=\s*["']([A-Za-z0-9._-]+)["']""")


def xml_text(content: Content) -> bytes:
    """Return an XML document as UTF-8, honouring its declared encoding. Raises Refused `bundle.not_utf8`."""
    declaration = _DECLARED.match(content.beginning)
    if (
        content.encoding != "utf-8"
        or declaration is None
        or declaration[1].lower() in ("utf-8", "utf8", "us-ascii")
    ):
        return content.whole_text().removeprefix(b"\xef\xbb\xbf")
    try:
        return content.whole().decode(declaration[1]).encode()
    except UnicodeError, LookupError:
        raise Refused(
            "bundle.not_utf8",
            f"the file declares the encoding {declaration[1]}, but cannot be decoded with it",
        ) from None
