"""Every layout writes the same value, with the digits of its decimals."""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any

import pytest

from consilium.testkit.synthetic.layout import LAYOUTS, Layout, serialise_json


@pytest.mark.parametrize("layout", LAYOUTS)
def test_every_layout_encodes_the_same_json_value(layout: Layout) -> None:
    value: dict[str, Any] = {
        "a": [1, Decimal("1.10"), {"é/": 'ü\n"/'}],
        "b": {},
        "c": [],
        "d": None,
        "e": True,
    }
    text = serialise_json(value, layout)
    assert json.loads(text, parse_float=Decimal) == value
    assert "1.10" in text
    assert text.isascii() == layout.ascii_only


def test_each_layout_produces_different_text() -> None:
    value = {"a": ["é/"]}
    assert len({serialise_json(value, layout) for layout in LAYOUTS}) == len(LAYOUTS)
