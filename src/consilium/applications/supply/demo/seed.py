"""Put an invented pack on a pharmacy's shelf, for the tests and demos of applications that dispense packs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    pass

GTIN: Final = "09521001123457"
NAME: Final = "Amoxicillin 500 mg, 20 capsules"
