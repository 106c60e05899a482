"""Readers and writers of general data formats: FHIR, CSV, JSON, money and identifiers.

The names in `__all__` are part of the application API (docs/application-api.md). Each is imported on first use.
"""

from typing import TYPE_CHECKING, Final

from consilium.formats import errors  # noqa: F401 (declares the package's error codes)
from consilium.runtime.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from consilium.formats import money
else:
    __getattr__ = lazy_exports(__name__)

__all__ = [
    "money",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "money": ("minor_units", "written"),
}
"""The names that applications may use in each exported module. An unlisted module is exported whole."""
