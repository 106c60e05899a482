"""Professional, institutional and dental claims (837)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from decimal import Decimal
from itertools import groupby
from typing import Annotated, ClassVar, Self

from msgspec import Struct

from consilium.applications.claims.formats.x12.model.base import Level, Loop, Segment, level_in, walk
from consilium.applications.claims.formats.x12.model.segments import (
    DIAGNOSIS_QUALIFIERS,
    Adjustment,
    Amount,
    Code,
    Header,
    Note,
    Party,
    Period,
    Quantity,
    Reference,
    Service,
    find,
    party,
)


class Drug(Loop, frozen=True, kw_only=True):
    """The medication of a service line (loop 2410)."""

    ORDER = "LIN CTP REF"
    code_type: Annotated[str, "LIN02"] = "N4"
    code: Annotated[str, "LIN03"]
    quantity: Annotated[Decimal | None, "CTP04"] = None
    unit: Annotated[str, "CTP05.1"] = ""
    references: Annotated[tuple[Reference, ...], "REF"] = ()


class PriorPayment(Loop, frozen=True, kw_only=True):
    """What another payer paid for a service line (loop 2430)."""

    ORDER = "SVD CAS DTP AMT"
    payer_id: Annotated[str, "SVD01"]
    paid: Annotated[Decimal, "SVD02"]
    procedure: Annotated[tuple[str, ...], "SVD03.1-7"] = ()
    revenue_code: Annotated[str, "SVD04"] = ""
    units: Annotated[Decimal | None, "SVD05"] = None
    bundled_line: Annotated[str, "SVD06"] = ""
    adjustments: Annotated[tuple[Adjustment, ...], "CAS"] = ()
    dates: Annotated[tuple[Period, ...], "DTP"] = ()
    amounts: Annotated[tuple[Amount, ...], "AMT"] = ()


class Form(Loop, frozen=True, kw_only=True):
    """A supporting form, such as a certificate of medical necessity (loop 2440)."""

    ORDER = "LQ FRM"
    type: Annotated[str, "LQ01"]
    code: Annotated[str, "LQ02"]
    details: Annotated[tuple[Segment, ...], "FRM"] = ()


class Line(Service, frozen=True, kw_only=True):
    """A service line (loop 2400). Its date has the qualifier 472, and its control number 6R."""

    ORDER = "LX SV1 SV2 SV3 TOO SV5 PWK CR1 CR3 CRC DTP QTY MEA CN1 REF AMT K3 NTE PS1 HCP LIN NM1 SVD LQ"
    number: Annotated[int, "LX01"]
    dates: Annotated[tuple[Period, ...], "DTP"] = ()
    quantities: Annotated[tuple[Quantity, ...], "QTY"] = ()
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    amounts: Annotated[tuple[Amount, ...], "AMT"] = ()
    notes: Annotated[tuple[Note, ...], "NTE"] = ()
    drug: Annotated[Drug | None, "LIN"] = None
    providers: Annotated[tuple[Party, ...], "NM1"] = ()
    prior_payments: Annotated[tuple[PriorPayment, ...], "SVD"] = ()
    forms: Annotated[tuple[Form, ...], "LQ"] = ()
    details: Annotated[tuple[Segment, ...], "SV5 PWK CR1 CR3 CRC MEA CN1 K3 PS1 HCP"] = ()


class Policy(Loop, frozen=True, kw_only=True):
    """A subscriber's insurance (SBR)."""

    ORDER = "SBR"
    rank: Annotated[str, "SBR01"]
    """P is the primary payer, S the secondary and T the tertiary."""
    relationship: Annotated[str, "SBR02"] = ""
    """18 means that the subscriber is the patient."""
    group: Annotated[str, "SBR03"] = ""
    group_name: Annotated[str, "SBR04"] = ""
    insurance_type: Annotated[str, "SBR05"] = ""
    filing: Annotated[str, "SBR09"] = ""


class OtherPolicy(Policy, frozen=True, kw_only=True):
    """Another insurance of the patient (loop 2320). The amount with the qualifier D is what it paid."""

    ORDER = "SBR CAS AMT OI MIA MOA NM1"
    adjustments: Annotated[tuple[Adjustment, ...], "CAS"] = ()
    amounts: Annotated[tuple[Amount, ...], "AMT"] = ()
    benefits_assigned: Annotated[str, "OI03"] = ""
    signature_source: Annotated[str, "OI04"] = ""
    release: Annotated[str, "OI06"] = ""
    parties: Annotated[tuple[Party, ...], "NM1"] = ()
    details: Annotated[tuple[Segment, ...], "MIA MOA"] = ()


class Claim(Loop, frozen=True, kw_only=True):
    """A claim (loop 2300). Reference F8 names the claim that it replaces, and G1 its prior authorisation."""

    ORDER = "CLM DTP CL1 DN1 DN2 PWK CN1 AMT REF K3 NTE CR1 CR2 CRC HI HCP NM1 SBR LX"
    DERIVED = ("diagnoses", "line_total")
    id: Annotated[str, "CLM01"]
    charge: Annotated[Decimal, "CLM02"]
    facility: Annotated[str, "CLM05.1"]
    """The place of service or, in an institutional claim, the first two digits of the type of bill."""
    facility_type: Annotated[str, "CLM05.2"] = "B"
    """B for a place of service, or A for a type of bill."""
    frequency: Annotated[str, "CLM05.3"]
    """1 is an original claim, 7 replaces an earlier claim, and 8 voids one."""
    signature_on_file: Annotated[str, "CLM06"] = ""
    assignment: Annotated[str, "CLM07"] = "A"
    benefits_assigned: Annotated[str, "CLM08"] = "Y"
    release: Annotated[str, "CLM09"] = "Y"
    signature_source: Annotated[str, "CLM10"] = ""
    related_causes: Annotated[tuple[str, ...], "CLM11.1-5"] = ()
    special_program: Annotated[str, "CLM12"] = ""
    submission_reason: Annotated[str, "CLM19"] = ""
    """PB marks a dental predetermination, which does not ask for payment."""
    delay_reason: Annotated[str, "CLM20"] = ""
    admission_type: Annotated[str, "CL101"] = ""
    admission_source: Annotated[str, "CL102"] = ""
    patient_status: Annotated[str, "CL103"] = ""
    dates: Annotated[tuple[Period, ...], "DTP"] = ()
    amounts: Annotated[tuple[Amount, ...], "AMT"] = ()
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    notes: Annotated[tuple[Note, ...], "NTE"] = ()
    codes: Annotated[tuple[Code, ...], "HI"] = ()
    providers: Annotated[tuple[Party, ...], "NM1"] = ()
    other_policies: Annotated[tuple[OtherPolicy, ...], "SBR"] = ()
    lines: Annotated[tuple[Line, ...], "LX"]
    details: Annotated[tuple[Segment, ...], "DN1 DN2 PWK CN1 K3 CR1 CR2 CRC HCP"] = ()

    @property
    def diagnoses(self) -> tuple[str, ...]:
        """The principal diagnosis and the other diagnoses, without decimal points."""
        return tuple(
            health_code.code for health_code in self.codes if health_code.qualifier in DIAGNOSIS_QUALIFIERS
        )

    @property
    def line_total(self) -> Decimal:
        """The sum of the lines' charges. In a balanced claim, it equals `charge`."""
        return sum((line.charge for line in self.lines if line.charge is not None), Decimal(0))

    def service_period(self, line: Line) -> Period | None:
        """Return the dates of a line or, if it has none, those of the claim."""
        return find(line.dates, "472") or find(self.dates, "472", "434")


class ClaimLevel(Level, frozen=True, kw_only=True):
    """A billing provider (20), a subscriber (22) or a dependent (23)."""

    ORDER = "HL PRV CUR SBR PAT NM1 CLM"
    FIXED: ClassVar = {"PRV01": "BI", "PRV02": "PXC", "CUR01": "85"}
    taxonomy: Annotated[str, "PRV03"] = ""
    currency: Annotated[str, "CUR02"] = ""
    policy: Annotated[Policy | None, "SBR"] = None
    relationship: Annotated[str, "PAT01"] = ""
    death_date_format: Annotated[str, "PAT05"] = ""
    death_date: Annotated[str, "PAT06"] = ""
    weight_unit: Annotated[str, "PAT07"] = ""
    weight: Annotated[Decimal | None, "PAT08"] = None
    is_pregnant: Annotated[str, "PAT09"] = ""
    parties: Annotated[tuple[Party, ...], "NM1"] = ()
    claims: Annotated[tuple[Claim, ...], "CLM"] = ()


class BilledClaim(Struct, frozen=True, kw_only=True):
    """A claim together with the parties of the levels above it."""

    claim: Claim
    provider: Party
    subscriber: Party
    payer: Party
    policy: Policy
    dependent: Party | None = None
    relationship: str = ""
    """The dependent's relationship to the subscriber: 01 spouse, 19 child, G8 other."""
    currency: str = "USD"

    @property
    def patient(self) -> Party:
        """The dependent or, if there is none, the subscriber."""
        return self.dependent or self.subscriber


class ClaimBatch(Loop, frozen=True, kw_only=True):
    """The content of an 837."""

    ORDER = "ST BHT NM1 HL"
    header: Annotated[Header, "BHT"]
    submitter: Annotated[Party, "NM1*41"]
    receiver: Annotated[Party, "NM1*40"]
    levels: Annotated[tuple[ClaimLevel, ...], "HL"]

    @classmethod
    def of(cls, header: Header, submitter: Party, receiver: Party, claims: Iterable[BilledClaim]) -> Self:
        """Arrange claims in levels. Consecutive claims of one provider share its level."""
        levels = tuple(
            ClaimLevel(
                level="20",
                currency="" if currency == "USD" else currency,
                parties=(provider,),
                children=tuple(map(_subscriber_level, group)),
            )
            for (provider, currency), group in groupby(
                claims, lambda billed_claim: (billed_claim.provider, billed_claim.currency)
            )
        )
        return cls(header=header, submitter=submitter, receiver=receiver, levels=levels)

    def claims(self) -> Iterator[BilledClaim]:
        """Yield every claim with its parties. The reader rejects a transaction in which a claim lacks one."""
        for path in walk(self.levels):
            parties = [level_party for level in path for level_party in level.parties]
            provider, subscriber, payer = (party(parties, role) for role in ("85", "IL", "PR"))
            subscriber_level = level_in(path, "22")
            if not (provider and subscriber and payer and subscriber_level and subscriber_level.policy):
                continue
            for claim in path[-1].claims:
                yield BilledClaim(
                    claim=claim,
                    provider=provider,
                    subscriber=subscriber,
                    payer=payer,
                    policy=subscriber_level.policy,
                    dependent=party(parties, "QC"),
                    relationship=path[-1].relationship,
                    currency=path[0].currency or "USD",
                )


def _subscriber_level(billed: BilledClaim) -> ClaimLevel:
    parties, claims = (billed.subscriber, billed.payer), (billed.claim,)
    if billed.dependent is None:
        return ClaimLevel(level="22", policy=billed.policy, parties=parties, claims=claims)
    child = ClaimLevel(
        level="23", relationship=billed.relationship, parties=(billed.dependent,), claims=claims
    )
    return ClaimLevel(level="22", policy=billed.policy, parties=parties, children=(child,))
