"""The words of GS1's Core Business Vocabulary, in the four ways in which documents write them.

    shipping   cbv:BizStep-shipping   urn:epcglobal:cbv:bizstep:shipping   https://ref.gs1.org/cbv/BizStep-shipping

A firm's own word is a web address or URN of its own, and stays as it is.

Source: CBV 2.0, sections 7 and 8.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

SITE: Final = "https://ref.gs1.org/cbv/"
MEASUREMENTS: Final = "https://gs1.org/voc/"


class Vocabulary(NamedTuple):
    """Words for one element: how each of them begins on GS1's site and in URNs, and which there are."""

    begins: str
    urn: str
    words: frozenset[str]

    def word(self, text: str) -> str | None:
        """The bare word, or what a firm says in its own vocabulary; None for what is neither."""
        text = text.strip()
        bare = self._bare(text)
        if bare is None:
            return text if _URI.fullmatch(text) else None
        return bare if bare in self.words else None

    def address(self, word: str) -> str:
        """What `word` gave, as a web address."""
        return SITE + self.begins + word if word in self.words else word

    def _bare(self, text: str) -> str | None:
        """The word in one of GS1's own forms, known or not; None where it is in none."""
        if ":" not in text:
            return text
        for beginning in (f"urn:epcglobal:cbv:{self.urn}:", SITE + self.begins, "cbv:" + self.begins):
            if text[: len(beginning)].lower() == beginning.lower():
                return text[len(beginning) :]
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
    """What a sensor measures: a word of GS1's web vocabulary, as a web address, or a firm's own."""
    for beginning in ("gs1:", "https://ref.gs1.org/voc/", MEASUREMENTS):
        if text.startswith(beginning):
            return MEASUREMENTS + text[len(beginning) :]
    return text if ":" in text else MEASUREMENTS + text


def is_uri(text: str) -> bool:
    """Whether a text has the form of a URI."""
    return _URI.fullmatch(text) is not None
