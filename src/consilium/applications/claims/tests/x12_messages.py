"""Invented X12 messages, written as text so that they do not depend on our own writer."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date, timedelta
from decimal import Decimal
from typing import Any, NamedTuple

TODAY = date.today()
DAY = TODAY - timedelta(days=3)
CPT = "http://www.ama-assn.org/go/cpt"
PLAN = {
    "form": 1,
    "name": "Northstar Gold",
    "version": 1,
    "from": f"{TODAY.year - 1}-01-01",
    "currency": "USD",
    "deductible": "500.00",
    "services": [
        {
            "title": "Office visits",
            "codes": [f"{CPT}|992*"],
            "price_per_unit": "120.00",
            "copay_per_unit": "20.00",
            "pays_percent": 100,
            "before_deductible": True,
        },
        {"title": "Scans", "codes": [f"{CPT}|705*"], "pays_percent": 80, "authorisation": True},
        {"title": "Cosmetic surgery", "codes": [f"{CPT}|158*"], "pays_percent": 0},
        {"title": "Everything else", "pays_percent": 80, "before_deductible": True},
    ],
}
GUIDES = {
    "837P": ("HC", "005010X222A1"),
    "837I": ("HC", "005010X223A2"),
    "837D": ("HC", "005010X224A2"),
    "835": ("HP", "005010X221A1"),
    "270": ("HS", "005010X279A1"),
    "276": ("HR", "005010X212"),
    "278": ("HI", "005010X217"),
}
PAYER = "NM1*PR*2*NORTHSTAR HEALTH*****PI*77001"
CLINIC = "2*RIVERSIDE CLINIC*****XX*1234567893"


class Person(NamedTuple):
    """An insured person. A dependent has the subscriber's member id."""

    member: str
    given: str
    family: str = "Okafor"
    born: date = date(1980, 2, 29)

    def named(self, role: str = "IL") -> str:
        return f"NM1*{role}*1*{self.family.upper()}*{self.given.upper()}" + (
            f"****MI*{self.member}" if role == "IL" else ""
        )

    @property
    def demographics(self) -> str:
        return f"DMG*D8*{self.born:%Y%m%d}*F"

    def coverage(self) -> dict[str, Any]:
        """Return the person's Coverage, as the payer's system has it."""
        name = [{"family": self.family, "given": [self.given]}]
        return {
            "resourceType": "Coverage",
            "contained": [{"resourceType": "Patient", "id": "p", "name": name, "birthDate": str(self.born)}],
            "identifier": [
                {"system": "https://northstar.example/policy", "value": f"{self.member}.{self.given}"}
            ],
            "status": "active",
            "subscriberId": self.member,
            "beneficiary": {"reference": "#p"},
            "payor": [{"display": "Northstar Health"}],
            "period": {"start": f"{TODAY.year - 1}-01-01"},
        }


class Billed(NamedTuple):
    """A claim. Each line is a code and a charge, and `extra` has further segments of loop 2300."""

    number: str
    person: Person
    lines: Sequence[tuple[str, str]] = (("99213", "150"),)
    day: date = DAY
    frequency: str = "1"
    extra: Sequence[str] = ()
    total: str = ""
    subscriber: Person | None = None
    other_payer: Sequence[str] = ()


def interchange(kind: str, segments: Sequence[str], control: int = 1, usage: str = "P") -> bytes:
    """Wrap the segments between ST and SE in an envelope."""
    function, version = GUIDES[kind]
    blank, start = " " * 10, f"ST*{kind[:3]}*0001" + ("" if kind == "835" else f"*{version}")
    every = [
        f"ISA*00*{blank}*00*{blank}*ZZ*{'RIVERSIDE':15}*ZZ*{'NORTHSTAR':15}*{TODAY:%y%m%d}*0900*^*00501"
        f"*{control:09}*0*{usage}*:",
        f"GS*{function}*RIVERSIDE*NORTHSTAR*{TODAY:%Y%m%d}*0900*{control}*X*{version}",
        start,
        *segments,
        f"SE*{len(segments) + 2}*0001",
        f"GE*1*{control}",
        f"IEA*1*{control:09}",
    ]
    return "".join(f"{one}~\n" for one in every).encode()


def claims(*billed: Billed, kind: str = "837P", purpose: str = "CH", **envelope: Any) -> bytes:
    """Return an 837."""
    segments = [
        f"BHT*0019*00*BATCH7*{TODAY:%Y%m%d}*0900*{purpose}",
        "NM1*41*2*RIVERSIDE CLINIC*****46*RIVERSIDE",
        "PER*IC*BILLING OFFICE*TE*9375550100",
        "NM1*40*2*NORTHSTAR HEALTH*****46*77001",
        "HL*1**20*1",
        "PRV*BI*PXC*207Q00000X",
        f"NM1*85*{CLINIC}",
        "N3*12 MILL ROAD",
        "N4*DAYTON*OH*454021234",
        "REF*EI*311234567",
    ]
    level = 1
    for one in billed:
        level, rank = level + 1, "S" if one.other_payer else "P"
        home = ("N3*4 ELM STREET", "N4*DAYTON*OH*45402", one.person.demographics)
        if one.subscriber is None:
            segments += [f"HL*{level}*1*22*0", f"SBR*{rank}*18*******CI", one.person.named(), *home, PAYER]
        else:
            segments += [f"HL*{level}*1*22*1", f"SBR*{rank}********CI", one.subscriber.named(), PAYER]
            segments += [f"HL*{level + 1}*{level}*23*0", "PAT*19", one.person.named("QC"), *home]
            level += 1
        segments += _claim(kind, one)
    return interchange(kind, segments, **envelope)


def _claim(kind: str, claim: Billed) -> list[str]:
    total, day = claim.total or sum(Decimal(charge) for _, charge in claim.lines), f"{claim.day:%Y%m%d}"
    if kind == "837I":
        start = [
            f"CLM*{claim.number}*{total}***13:A:{claim.frequency}**A*Y*Y",
            f"DTP*434*RD8*{day}-{day}",
            "CL1*3**01",
        ]
    else:
        start = [f"CLM*{claim.number}*{total}***11:B:{claim.frequency}*Y*A*Y*Y"]
    segments = [*start, *claim.extra, "HI*ABK:E119", *claim.other_payer]
    for number, (code, charge) in enumerate(claim.lines, 1):
        service = {
            "837P": [f"SV1*HC:{code}*{charge}*UN*1***1"],
            "837I": [f"SV2*0510*HC:{code}*{charge}*UN*1"],
            "837D": [f"SV3*AD:{code}*{charge}", f"TOO*JP*{number}*M:O"],
        }[kind]
        segments += [f"LX*{number}", *service, f"DTP*472*D8*{day}"]
    return segments


def eligibility(person: Person, day: date = DAY) -> bytes:
    """Return a 270 about the plan as a whole, and about an office visit."""
    segments = [f"BHT*0022*13*E1*{TODAY:%Y%m%d}*0900", "HL*1**20*1", PAYER, "HL*2*1*21*1", f"NM1*1P*{CLINIC}"]
    segments += ["HL*3*2*22*0", "TRN*1*T1*9RIVERSIDE", person.named(), person.demographics]
    return interchange("270", [*segments, f"DTP*291*D8*{day:%Y%m%d}", "EQ*30", "EQ**HC:99213"])


def status(person: Person, number: str) -> bytes:
    """Return a 276 about the claim with the provider's number."""
    segments = [f"BHT*0010*13*S1*{TODAY:%Y%m%d}*0900", "HL*1**20*1", PAYER, "HL*2*1*21*1"]
    segments += [
        "NM1*41*2*RIVERSIDE CLINIC*****46*RIVERSIDE",
        "HL*3*2*19*1",
        f"NM1*1P*{CLINIC}",
        "HL*4*3*22*0",
    ]
    return interchange(
        "276", [*segments, person.demographics, person.named(), "TRN*1*T2", f"REF*EJ*{number}"]
    )


def review(person: Person, trace: str, code: str = "70551", cancels: str = "") -> bytes:
    """Return a 278 that requests one scan, or cancels the authorisation with the number `cancels`."""
    segments = [
        f"BHT*0007*13*R1*{TODAY:%Y%m%d}*0900",
        "HL*1**20*1",
        PAYER.replace("*PR*", "*X3*"),
        "HL*2*1*21*1",
    ]
    segments += [f"NM1*1P*{CLINIC}", "HL*3*2*22*1", person.named(), person.demographics, "HL*4*3*EV*1"]
    segments += [f"TRN*1*{trace}*9RIVERSIDE", f"UM*HS*{'3' if cancels else 'I'}*62*11:B"]
    segments += [*([f"REF*BB*{cancels}"] if cancels else []), "HI*ABK:R519", "HL*5*4*SS*0"]
    return interchange("278", [*segments, f"DTP*472*D8*{DAY:%Y%m%d}", f"SV1*HC:{code}*900*UN*1"])


def remittance(cheque: str, total: str, paid: Sequence[str], **envelope: Any) -> bytes:
    """Return an 835 with the segments of loop 2100 in `paid`, and any PLB after them."""
    segments = [
        f"BPR*I*{total}*C*CHK************{TODAY:%Y%m%d}",
        f"TRN*1*{cheque}*1319876543",
        "N1*PR*NORTHSTAR HEALTH",
        "N3*1 LAKE AVENUE",
        "N4*CLEVELAND*OH*44114",
        "PER*BL*EDI DESK*TE*2165550100",
        "N1*PE*RIVERSIDE CLINIC*XX*1234567893",
        "LX*1",
    ]
    return interchange("835", [*segments, *paid], **envelope)
