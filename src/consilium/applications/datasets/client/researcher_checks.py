"""Check a researcher's visas against an offer, and serialise the resulting attestation.

The checking institution sends the attestation to the buyer as a small file that names no person.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.applications.datasets.client.queries import PublicDescription
from consilium.applications.datasets.contract import Word, duo
from consilium.applications.datasets.errors import BAD_OFFER, NOT_MET
from consilium.applications.datasets.formats.documents import DataRequest, OfferDescription
from consilium.applications.datasets.model import visa_requirements
from consilium.applications.datasets.model.visa_requirements import VisaRequirement
from consilium.applications.datasets.model.visas import CheckedVisa
from consilium.client import Hex16, Hex32, Hex64

FORMAT: Final = "consilium-datasets-word/1"
ISSUERS_TOLD_MAX: Final = 8


class VisaCheckResult(NamedTuple):
    """The result of a visa check: the conditions that are met, and until when (Unix seconds)."""

    met: list[duo.Condition]
    until_s: float


def check_visas(
    read: Sequence[CheckedVisa],
    request: DataRequest,
    named: Mapping[str, frozenset[str]],
    wanted: Sequence[VisaRequirement],
    issuers: Collection[str],
    now_s: float,
) -> VisaCheckResult:
    """Determine which conditions a researcher's visas meet, and until when.

    If the offer requires no particular visa, any valid visa is enough. An approved user must be the subject of a
    valid visa.

    Raises:
        Refused: `datasets.not_met`, with the reason why each visa is invalid.
    """
    sound = [one.visa for one in read if not one.fault]
    counting = [one for one in sound if visa_requirements.counts(one, sound, now_s)]
    if not counting:
        judged = zip(read, visa_requirements.verdicts(read, now_s), strict=True)
        why = "; ".join(f"{one.visa.type}: {verdict.removeprefix('no: ')}" for one, verdict in judged)
        raise NOT_MET(f"{why}. The trusted issuers are {', '.join(sorted(issuers)[:ISSUERS_TOLD_MAX])}")
    if len({(one.issuer, one.subject) for one in counting if one.subject}) > len(
        {one.issuer for one in counting}
    ):
        raise NOT_MET("the visas belong to several people: give only the researcher's own")
    missing = next((one for one in wanted if not one.is_met(sound, now_s)), None)
    if missing is not None:
        raise NOT_MET(
            f"the offer requires {missing.type}" + (f" {', '.join(missing.value)}" if missing.value else "")
        )
    lasting = [(visa, visa_requirements.ends_s(visa, sound, now_s)) for visa in counting]
    ends = [max(end for visa, end in lasting if one.fits(visa)) for one in wanted]
    met = request.met(named)
    if "US" in met and request.user not in {one.subject for one in counting}:
        met.remove("US")
    return VisaCheckResult(met, min(ends) if ends else max(end for _, end in lasting))


def require_own_file(own: OfferDescription | None, terms: duo.Terms, leaflet: PublicDescription) -> None:
    """Raise `datasets.bad_offer` unless the original offer file is given when needed.

    Without that file, the offer's visa requirements would go unchecked.
    """
    if own is not None and own.terms != terms:
        raise BAD_OFFER(f"--terms is the file of another offer: this one has {' '.join(terms.codes)}")
    if missing := set(leaflet.visas).difference(one.type for one in (own.demands if own else ())):
        raise BAD_OFFER(f"the offer asks for the visa {min(missing)}: give its own file with --terms")


class Written(msgspec.Struct, frozen=True):
    """The file format of a visa attestation, which also names its offer."""

    format: Annotated[str, msgspec.Meta(max_length=64)]
    offer: Hex16
    order: Hex16
    checker: Hex16
    key: Hex32
    met: list[duo.Condition]
    until_ms: int
    signature: Hex64

    @property
    def word(self) -> Word:
        """The attestation in its ledger form."""
        return Word(
            bytes(self.order),
            bytes(self.checker),
            bytes(self.key),
            self.met,
            self.until_ms,
            bytes(self.signature),
        )


def written(offer: bytes, word: Word) -> Written:
    """Convert an attestation to the file format that is sent to the buyer."""
    return Written(
        FORMAT,
        Hex16(offer),
        Hex16(word.order),
        Hex16(word.checker),
        Hex32(word.key),
        word.met,
        word.until_ms,
        Hex64(word.signature),
    )
