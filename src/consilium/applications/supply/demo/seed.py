"""The invented product that the demo and the tests put on a pharmacy's shelf."""

from __future__ import annotations

from typing import Final

GTIN: Final = "09521001123457"
NAME: Final = "Amoxicillin 500 mg, 20 capsules"
