"""Validate X12 with pyx12, an independent implementation."""

from __future__ import annotations

import io
from functools import cache
from unittest.mock import patch

from pyx12 import map_if
from pyx12.params import params
from pyx12.x12n_document import x12n_document

_PARAMETERS = params()
_load_map = cache(map_if.load_map_file)
"""pyx12 would parse its XML maps again for each document, which takes far longer than the validation."""


def is_valid_for_pyx12(text: str) -> bool:
    """Return whether an interchange conforms to its implementation guide."""
    with patch.object(map_if, "load_map_file", _load_map):
        return x12n_document(_PARAMETERS, io.StringIO(text), None, None)
