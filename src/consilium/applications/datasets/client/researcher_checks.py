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
ISSUERS_LISTED_MAX: Final = 8


class VisaCheckResult(NamedTuple):
    """The result of a visa check: the conditions that are met, and until when (Unix seconds)."""

    met: list[duo.Condition]
    until_s: float


def check_visas(
    checked_visas: Sequence[CheckedVisa],
    request: DataRequest,
    approved_parties: Mapping[str, frozenset[str]],
    requirements: Sequence[VisaRequirement],
    issuers: Collection[str],
    now_s: float,
) -> VisaCheckResult:
    """Determine which conditions a researcher's visas meet, and until when.

    If the offer requires no particular visa, any valid visa is enough. An approved user must be the subject of a
    valid visa.

    Raises:
        Refused: `datasets.not_met`, with the reason why each visa is invalid.
    """
    verified_visas = [checked_visa.visa for checked_visa in checked_visas if not checked_visa.fault]
    valid_visas = [visa for visa in verified_visas if visa_requirements.is_valid(visa, verified_visas, now_s)]
    if not valid_visas:
        visa_statuses = zip(checked_visas, visa_requirements.verdicts(checked_visas, now_s), strict=True)
        reasons = "; ".join(
            f"{checked_visa.visa.type}: {validity.removeprefix('no: ')}"
            for checked_visa, validity in visa_statuses
        )
        raise NOT_MET(f"{reasons}. The trusted issuers are {', '.join(sorted(issuers)[:ISSUERS_LISTED_MAX])}")
    if len({(visa.issuer, visa.subject) for visa in valid_visas if visa.subject}) > len(
        {visa.issuer for visa in valid_visas}
    ):
        raise NOT_MET("the visas belong to several people: give only the researcher's own")
    unmet_requirement = next(
        (requirement for requirement in requirements if not requirement.is_met(verified_visas, now_s)), None
    )
    if unmet_requirement is not None:
        raise NOT_MET(
            f"the offer requires {unmet_requirement.type}"
            + (f" {', '.join(unmet_requirement.value)}" if unmet_requirement.value else "")
        )
    visa_expiries = [(visa, visa_requirements.ends_s(visa, verified_visas, now_s)) for visa in valid_visas]
    expiries_s = [
        max(expiry_s for visa, expiry_s in visa_expiries if requirement.fits(visa))
        for requirement in requirements
    ]
    met_conditions = request.met(approved_parties)
    if "US" in met_conditions and request.user not in {visa.subject for visa in valid_visas}:
        met_conditions.remove("US")
    return VisaCheckResult(
        met_conditions, min(expiries_s) if expiries_s else max(expiry_s for _, expiry_s in visa_expiries)
    )


def require_own_file(
    offer_file: OfferDescription | None, terms: duo.Terms, public_description: PublicDescription
) -> None:
    """Raise `datasets.bad_offer` if the original offer file is needed but missing, or is for another offer.

    Without that file, the offer's visa requirements would go unchecked.
    """
    if offer_file is not None and offer_file.terms != terms:
        raise BAD_OFFER(f"--terms is the file of another offer: this one has {' '.join(terms.codes)}")
    if missing_visas := set(public_description.visas).difference(
        requirement.type for requirement in (offer_file.demands if offer_file else ())
    ):
        raise BAD_OFFER(
            f"the offer asks for the visa {min(missing_visas)}: pass the original offer file with --terms"
        )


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


def to_file_format(offer_id: bytes, attestation: Word) -> Written:
    """Convert an attestation to the file format that is sent to the buyer."""
    return Written(
        FORMAT,
        Hex16(offer_id),
        Hex16(attestation.order),
        Hex16(attestation.checker),
        Hex32(attestation.key),
        attestation.met,
        attestation.until_ms,
        Hex64(attestation.signature),
    )
