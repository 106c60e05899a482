"""Remittance advice (835)."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from decimal import Decimal
from typing import Annotated, ClassVar

from consilium.applications.claims.formats.x12.model.base import Loop, Segment
from consilium.applications.claims.formats.x12.model.segments import (
    Adjustment,
    Amount,
    Contact,
    Name,
    Quantity,
    Reference,
    Trace,
)


class Day(Loop, frozen=True):
    """A date (DTM): 405 production, 232 and 233 the claim's period, 472 service, 150 and 151 a line's period."""

    ORDER = "DTM"
    qualifier: Annotated[str, "DTM01"]
    day: Annotated[date, "DTM02"]


class Remark(Loop, frozen=True):
    """A remittance advice remark code (LQ)."""

    ORDER = "LQ"
    code: Annotated[str, "LQ02"]
    type: Annotated[str, "LQ01"] = "HE"


class Organisation(Loop, frozen=True, kw_only=True):
    """The payer (PR) or the payee (PE). A payer needs an address, and a contact with the function BL."""

    ORDER = "N1 N3 N4 REF PER RDM"
    role: Annotated[str, "N101"]
    name: Annotated[str, "N102"] = ""
    id_type: Annotated[str, "N103"] = ""
    id: Annotated[str, "N104"] = ""
    street: Annotated[tuple[str, ...], "N301-02"] = ()
    city: Annotated[str, "N401"] = ""
    state: Annotated[str, "N402"] = ""
    postal_code: Annotated[str, "N403"] = ""
    country: Annotated[str, "N404"] = ""
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    contacts: Annotated[tuple[Contact, ...], "PER"] = ()
    details: Annotated[tuple[Segment, ...], "RDM"] = ()


class PaidLine(Loop, frozen=True, kw_only=True):
    """The payment of a service line (loop 2110). The amount with the qualifier B6 is the allowed amount."""

    ORDER = "SVC DTM CAS REF AMT QTY LQ"
    code_type: Annotated[str, "SVC01.1"] = "HC"
    code: Annotated[str, "SVC01.2"]
    modifiers: Annotated[tuple[str, ...], "SVC01.3-6"] = ()
    charge: Annotated[Decimal, "SVC02"]
    paid: Annotated[Decimal, "SVC03"]
    revenue_code: Annotated[str, "SVC04"] = ""
    units: Annotated[Decimal | None, "SVC05"] = None
    billed_procedure: Annotated[tuple[str, ...], "SVC06.1-7"] = ()
    billed_units: Annotated[Decimal | None, "SVC07"] = None
    dates: Annotated[tuple[Day, ...], "DTM"] = ()
    adjustments: Annotated[tuple[Adjustment, ...], "CAS"] = ()
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    amounts: Annotated[tuple[Amount, ...], "AMT"] = ()
    quantities: Annotated[tuple[Quantity, ...], "QTY"] = ()
    remarks: Annotated[tuple[Remark, ...], "LQ"] = ()


class PaidClaim(Loop, frozen=True, kw_only=True):
    """The payment of a claim (loop 2100). The party with the role QC is the patient."""

    ORDER = "CLP CAS NM1 MIA MOA REF DTM PER AMT QTY SVC"
    id: Annotated[str, "CLP01"]
    status: Annotated[str, "CLP02"]
    """1, 2 or 3 processed as the primary, secondary or tertiary payer, 4 denied, or 22 reversed."""
    charge: Annotated[Decimal, "CLP03"]
    paid: Annotated[Decimal, "CLP04"]
    patient_pays: Annotated[Decimal | None, "CLP05"] = None
    filing: Annotated[str, "CLP06"] = "ZZ"
    payer_claim_id: Annotated[str, "CLP07"] = ""
    facility: Annotated[str, "CLP08"] = ""
    frequency: Annotated[str, "CLP09"] = ""
    drg: Annotated[str, "CLP11"] = ""
    drg_weight: Annotated[Decimal | None, "CLP12"] = None
    adjustments: Annotated[tuple[Adjustment, ...], "CAS"] = ()
    parties: Annotated[tuple[Name, ...], "NM1"] = ()
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    dates: Annotated[tuple[Day, ...], "DTM"] = ()
    contacts: Annotated[tuple[Contact, ...], "PER"] = ()
    amounts: Annotated[tuple[Amount, ...], "AMT"] = ()
    quantities: Annotated[tuple[Quantity, ...], "QTY"] = ()
    lines: Annotated[tuple[PaidLine, ...], "SVC"] = ()
    details: Annotated[tuple[Segment, ...], "MIA MOA"] = ()


class PaidGroup(Loop, frozen=True, kw_only=True):
    """A numbered group of claims (loop 2000)."""

    ORDER = "LX TS3 TS2 CLP"
    number: Annotated[int, "LX01"] = 1
    claims: Annotated[tuple[PaidClaim, ...], "CLP"]
    details: Annotated[tuple[Segment, ...], "TS3 TS2"] = ()


class ProviderAdjustment(Loop, frozen=True, kw_only=True):
    """An adjustment that belongs to no claim (one item of PLB). A positive amount reduces the payment."""

    ORDER = "PLB"
    PACKED = (3, 2, 6)
    provider_id: Annotated[str, "PLB01"]
    fiscal_year_end: Annotated[date, "PLB02"]
    reason: Annotated[str, "PLB03.1"]
    reference: Annotated[str, "PLB03.2"] = ""
    amount: Annotated[Decimal, "PLB04"]


class Remittance(Loop, frozen=True, kw_only=True):
    """The content of an 835."""

    ORDER = "ST BPR TRN CUR REF DTM N1 LX PLB"
    FIXED: ClassVar = {"CUR01": "PR"}
    handling: Annotated[str, "BPR01"]
    """I if the payment travels separately, or H if there is no payment."""
    payment: Annotated[Decimal, "BPR02"]
    direction: Annotated[str, "BPR03"] = "C"
    method: Annotated[str, "BPR04"]
    """ACH, CHK (cheque), FWT (wire transfer) or NON (no payment)."""
    banking: Annotated[tuple[str, ...], "BPR05-15"] = ()
    paid_on: Annotated[date | None, "BPR16"] = None
    trace: Annotated[Trace, "TRN"]
    """The number of the cheque or transfer. Its originator is 1, followed by the payer's nine-digit tax id."""
    currency: Annotated[str, "CUR02"] = ""
    references: Annotated[tuple[Reference, ...], "REF"] = ()
    dates: Annotated[tuple[Day, ...], "DTM"] = ()
    payer: Annotated[Organisation, "N1*PR"]
    payee: Annotated[Organisation, "N1*PE"]
    groups: Annotated[tuple[PaidGroup, ...], "LX"] = ()
    provider_adjustments: Annotated[tuple[ProviderAdjustment, ...], "PLB"] = ()

    def claims(self) -> Iterator[PaidClaim]:
        """Yield the claims of all groups."""
        for group in self.groups:
            yield from group.claims
