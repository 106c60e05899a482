"""The terms of the GS1 Core Business Vocabulary (CBV), in the four notations that documents use.

    shipping   cbv:BizStep-shipping   urn:epcglobal:cbv:bizstep:shipping   https://ref.gs1.org/cbv/BizStep-shipping

A custom term is a company's own URL or URN, and is kept unchanged.

Source: CBV 2.0, sections 7 and 8.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

SITE: Final = "https://ref.gs1.org/cbv/"
MEASUREMENTS: Final = "https://gs1.org/voc/"


class Vocabulary(NamedTuple):
    """The terms for one EPCIS field, with their prefix in URLs (`url_prefix`) and their type in URNs (`urn`)."""

    url_prefix: str
    urn: str
    words: frozenset[str]

    def word(self, text: str) -> str | None:
        """Return the bare CBV term or a custom URI, or None if the text is neither."""
        text = text.strip()
        bare_term = self._strip_prefix(text)
        if bare_term is None:
            return text if _URI.fullmatch(text) else None
        return bare_term if bare_term in self.words else None

    def address(self, word: str) -> str:
        """Return the URL of a CBV term. A custom URI is returned unchanged."""
        return SITE + self.url_prefix + word if word in self.words else word

    def _strip_prefix(self, text: str) -> str | None:
        """Strip any CBV prefix from a known or unknown term. Return None if the text is not in a CBV notation."""
        if ":" not in text:
            return text
        for prefix in (f"urn:epcglobal:cbv:{self.urn}:", SITE + self.url_prefix, "cbv:" + self.url_prefix):
            if text[: len(prefix)].lower() == prefix.lower():
                return text[len(prefix) :]
        return None


_URI: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:[^\s<>\"{}|\\^`]+")


def _words(text: str) -> frozenset[str]:
    return frozenset(text.split())


STEPS: Final = Vocabulary(
    "BizStep-",
    "bizstep",
    _words(
        """
        accepting arriving assembling collecting commissioning consigning creating_class_instance cycle_counting
        decommissioning departing destroying disassembling dispensing encoding entering_exiting holding inspecting
        installing killing loading other packing picking receiving removing repackaging repairing replacing
        reserving retail_selling sampling sensor_reporting shipping staging_outbound stock_taking stocking storing
        transporting unloading unpacking void_shipping
        """
    ),
)
DISPOSITIONS: Final = Vocabulary(
    "Disp-",
    "disp",
    _words(
        """
        active available completeness_inferred completeness_verified conformant container_closed container_open
        damaged destroyed dispensed disposed encoded expired in_progress in_transit inactive mismatch_class
        mismatch_instance mismatch_quantity needs_replacement no_pedigree_match non_conformant non_sellable_other
        partially_dispensed recalled reserved retail_sold returned sellable_accessible sellable_not_accessible
        stolen unavailable unknown
        """
    ),
)
TRANSACTIONS: Final = Vocabulary(
    "BTT-",
    "btt",
    _words(
        """
        bol cert desadv inv pedigree po poc prodorder recadv rma testprd testres upevt
        """
    ),
)
PARTIES: Final = Vocabulary("SDT-", "sdt", frozenset(("location", "owning_party", "possessing_party")))
ERRORS: Final = Vocabulary("ER-", "er", frozenset(("did_not_occur", "incorrect_data")))


def measurement(text: str) -> str:
    """Normalise a sensor measurement type to a URL in the GS1 web vocabulary, or keep a custom URI."""
    for prefix in ("gs1:", "https://ref.gs1.org/voc/", MEASUREMENTS):
        if text.startswith(prefix):
            return MEASUREMENTS + text[len(prefix) :]
    return text if ":" in text else MEASUREMENTS + text


def is_uri(text: str) -> bool:
    """Return whether a text has the form of a URI."""
    return _URI.fullmatch(text) is not None
