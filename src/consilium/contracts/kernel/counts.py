"""The minimum cell size for published counts, because smaller counts could re-identify individuals."""

from __future__ import annotations

from typing import Final

SMALLEST: Final = 11
"""The smallest non-zero count that may be published, following the US CMS cell suppression policy."""
