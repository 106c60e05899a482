"""A small, valid, invented body of each kind of X12 transaction."""

from datetime import UTC, date, datetime
from decimal import Decimal

from msgspec.structs import replace

from consilium.applications.claims.formats import x12

NOW = datetime(2026, 3, 9, 14, 30, tzinfo=UTC)
DAY = date(2026, 3, 2)
ENVELOPE = x12.Envelope(sender="RIVERSIDE", receiver="NORTHSTAR", control=41)
ADDRESS = {"street": ("12 MILL ROAD",), "city": "DAYTON", "state": "OH", "postal_code": "454021234"}
CONTACT = x12.Contact("IC", "BILLING OFFICE", ("TE", "9375550100"))
SUBMITTER = x12.Party(role="41", name="RIVERSIDE CLINIC", id_type="46", id="RIVERSIDE", contacts=(CONTACT,))
RECEIVER = x12.Party(role="40", name="NORTHSTAR HEALTH", id_type="46", id="NORTHSTAR")
PAYER = x12.Party(role="PR", name="NORTHSTAR HEALTH", id_type="PI", id="NORTHSTAR")
CLINIC = x12.Party(role="1P", name="RIVERSIDE CLINIC", id_type="XX", id="1234567893")
PROVIDER = replace(CLINIC, role="85", references=(x12.Reference("EI", "311234567"),), **ADDRESS)
MEMBER = x12.Party(role="IL", entity="1", name="OKAFOR", given="ADA", id_type="MI", id="M1000234")
CHILD = x12.Party(
    role="QC", entity="1", name="OKAFOR", given="BEN", birth_date=date(2015, 6, 1), gender="M", **ADDRESS
)


def claim(kind="837P", number="C-1", member=MEMBER, dependent=None):
    """Return a claim of two lines for 165.50."""
    dates = (x12.Period.of("472", DAY),)
    common = {"code_type": "HC", "unit": "UN", "units": Decimal(1), "dates": dates}
    line, header = {
        "837P": ({**common, "diagnosis_pointers": ("1",)}, {"facility": "11", "signature_on_file": "Y"}),
        "837I": (
            {**common, "revenue_code": "0510"},
            {
                "facility": "13",
                "facility_type": "A",
                "admission_type": "3",
                "patient_status": "01",
                "dates": (x12.Period.of("434", DAY, DAY),),
            },
        ),
        "837D": (
            {"code_type": "AD", "teeth": (x12.Tooth("12", ("M", "O")),)},
            {"facility": "11", "signature_on_file": "Y", "dates": dates},
        ),
    }[kind]
    return x12.BilledClaim(
        claim=x12.Claim(
            id=number,
            charge=Decimal("165.50"),
            frequency="1",
            codes=(x12.Code("ABK", "E119"), x12.Code("ABF", "I10")),
            lines=(
                x12.Line(number=1, code="G0463", modifiers=("25",), charge=Decimal("140"), **line),
                x12.Line(number=2, code="G0008", charge=Decimal("25.50"), **line),
            ),
            **header,
        ),
        provider=PROVIDER,
        subscriber=replace(member, birth_date=date(1980, 2, 29), gender="F", **ADDRESS),
        payer=PAYER,
        policy=x12.Policy(rank="P", relationship="" if dependent else "18", filing="CI"),
        dependent=dependent,
        relationship="19" if dependent else "",
    )


def batch(kind="837P", claims=None):
    """Return an 837 with the given claims, or with one for the subscriber and one for a dependent."""
    claims = claims or [claim(kind), claim(kind, "C-2", dependent=CHILD)]
    return x12.ClaimBatch.of(x12.Header.of(kind, "BATCH-7", NOW), SUBMITTER, RECEIVER, claims)


def remittance():
    """Return an 835 that pays one claim and recovers an earlier overpayment."""
    line = x12.PaidLine(
        code="G0463",
        charge=Decimal(140),
        paid=Decimal(80),
        dates=(x12.Day("472", DAY),),
        adjustments=(
            x12.Adjustment("CO", "45", Decimal(30)),
            x12.Adjustment("PR", "1", Decimal(10)),
            x12.Adjustment("PR", "2", Decimal(20)),
        ),
        amounts=(x12.Amount("B6", Decimal(110)),),
    )
    paid = x12.PaidClaim(
        id="C-1",
        status="1",
        charge=Decimal(140),
        paid=Decimal(80),
        patient_pays=Decimal(30),
        payer_claim_id="P-991",
        parties=(x12.Name(role="QC", entity="1", name="OKAFOR", given="ADA", id_type="MI", id="M1000234"),),
        lines=(line,),
    )
    recovery = x12.ProviderAdjustment(
        provider_id=CLINIC.id,
        fiscal_year_end=date(2026, 12, 31),
        reason="WO",
        reference="C-0",
        amount=Decimal(5),
    )
    return x12.Remittance(
        handling="I",
        payment=Decimal(75),
        method="CHK",
        paid_on=NOW.date(),
        trace=x12.Trace("1", "CHK-5001", "1319876543"),
        payer=x12.Organisation(
            role="PR", name=PAYER.name, contacts=(replace(CONTACT, function="BL"),), **ADDRESS
        ),
        payee=x12.Organisation(role="PE", name=CLINIC.name, id_type="XX", id=CLINIC.id),
        groups=(x12.PaidGroup(claims=(paid,)),),
        provider_adjustments=(recovery,),
    )


def eligibility(kind="270"):
    """Return a 270 or a 271."""
    level, trace = x12.EligibilityLevel, x12.Trace("1" if kind == "270" else "2", "T-1", "9RIVERSIDE")
    copayment = x12.Benefit(
        code="B", services=("98", "UC"), amount=Decimal(20), parties=(replace(CLINIC, role="P3"),)
    )
    content = (
        {"inquiries": (x12.Inquiry(services=("30",)),)}
        if kind == "270"
        else {"benefits": (x12.Benefit(code="1", services=("30",), plan="SILVER"), copayment)}
    )
    member = replace(MEMBER, dates=(x12.Period.of("291", DAY),))
    top = x12.nest(
        level(level="20", party=PAYER),
        level(level="21", party=CLINIC),
        level(level="22", party=member, traces=(trace,), **content),
    )
    return x12.Eligibility(header=x12.Header.of(kind, "E-1", NOW), levels=(top,))


def status(kind="276"):
    """Return a 276 or a 277."""
    level, references = x12.StatusLevel, (x12.Reference("EJ", "C-1"),)
    if kind == "276":
        asked = x12.Tracking("1", "T-2", references=references, amounts=(x12.Amount("T3", Decimal(140)),))
        member = level(level="22", party=MEMBER, birth_date=date(1980, 2, 29), gender="F", tracking=(asked,))
    else:
        paid = x12.Status(category="F1", code="65", day=DAY, charge=Decimal(140), paid=Decimal(80))
        member = level(
            level="22",
            party=MEMBER,
            tracking=(x12.Tracking("2", "T-2", statuses=(paid,), references=references),),
        )
    top = x12.nest(
        level(level="20", party=PAYER),
        level(level="21", party=replace(SUBMITTER, contacts=())),
        level(level="19", party=CLINIC),
        member,
    )
    return x12.ClaimStatus(header=x12.Header.of(kind, "S-1", NOW), levels=(top,))


def review(decision=None):
    """Return a 278 request or, if there is a decision, its response."""
    level = x12.ReviewLevel
    service = x12.Service(form="SV1", code_type="HC", code="G0151", unit="UN", units=Decimal(6))
    top = x12.nest(
        level(level="20", parties=(replace(PAYER, role="X3"),)),
        level(level="21", parties=(CLINIC,)),
        level(level="22", parties=(MEMBER,)),
        level(
            level="EV",
            traces=(x12.Trace("2" if decision else "1", "T-3", "9RIVERSIDE"),),
            request=x12.Request(category="HS", certification="I", facility="11", facility_type="B"),
            decision=decision,
            codes=(x12.Code("ABK", "M5450"),),
        ),
        level(level="SS", dates=(x12.Period.of("472", DAY),), service=service),
    )
    return x12.Review(header=x12.Header.of("278 response" if decision else "278", "R-1", NOW), levels=(top,))


def written(kind, *bodies):
    """Return an interchange as text, with one segment on each line."""
    return x12.write(kind, bodies, ENVELOPE, NOW).decode()
