"""Convert an X12 claim to the FHIR Claim that the application stores and sends.

The Claim has the elements that decide a payment or identify a service. All that the reader understood of the claim
and its parties is attached to it as `supportingInfo`, so the payer's 837 omits none of that.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterator, Sequence
from datetime import date
from decimal import Decimal
from typing import Final

import msgspec

from consilium.applications.claims.database.store import KnownCover
from consilium.applications.claims.errors import BAD_MEMBER
from consilium.applications.claims.formats import fhir_builders as write, x12, x12_names
from consilium.applications.claims.formats.fhir_builders import HL7
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.model.documents import Bill
from consilium.applications.claims.routes.edi import values
from consilium.formats import Json, coded, encode_document as encoded, lean, parts
from consilium.ledger.api import Refused

CONTROL_CHARS: Final = 20
TYPES: Final[dict[x12.Kind, str]] = {"837P": "professional", "837I": "institutional", "837D": "oral"}
ICD_10: Final = "http://hl7.org/fhir/sid/icd-10-cm"
ICD_9: Final = "http://hl7.org/fhir/sid/icd-9-cm"
GENDERS: Final = {"F": "female", "M": "male", "U": "unknown"}

_PLACES: Final = "https://www.cms.gov/Medicare/Coding/place-of-service-codes/Place_of_Service_Code_Set"
_TEETH: Final = f"{HL7}ADAUniversalToothDesignationSystem"
_SURFACES: Final = f"{HL7}ADAToothSurfaceCodes"
_ORAL_AREAS: Final = f"{HL7}ADAAreaOralCavitySystem"


class KeptLevel(msgspec.Struct, frozen=True, omit_defaults=True):
    """A level above a claim, without its other claims and levels."""

    level: str
    taxonomy: str = ""
    currency: str = ""
    policy: x12.Policy | None = None
    relationship: str = ""
    weight_unit: str = ""
    weight: Decimal | None = None
    parties: tuple[x12.Party, ...] = ()


class KeptClaim(msgspec.Struct, frozen=True):
    """A claim of an 837 with the levels above it: the billing provider, the subscriber and any dependent."""

    kind: x12.Kind
    levels: tuple[KeptLevel, ...]
    claim: x12.Claim

    def party(self, role: str) -> x12.Party | None:
        """Return the provider (85), subscriber (IL), payer (PR) or dependent (QC)."""
        return x12.party((one for level in self.levels for one in level.parties), role)

    @property
    def policy(self) -> x12.Policy | None:
        """The subscriber's insurance with this payer."""
        return next((level.policy for level in self.levels if level.policy), None)

    @property
    def currency(self) -> str:
        """The currency of all amounts."""
        return self.levels[0].currency or "USD"

    def as_level(self) -> x12.ClaimLevel:
        """Return the billing provider's level with only this claim."""
        levels = [x12.ClaimLevel(**msgspec.structs.asdict(one)) for one in self.levels]
        return x12.nest(*levels[:-1], msgspec.structs.replace(levels[-1], claims=(self.claim,)))


def kept_claims(kind: x12.Kind, batch: x12.ClaimBatch) -> Iterator[KeptClaim]:
    """Yield the claims of an accepted 837, in the order of `batch.claims()`."""
    for path in x12.walk(batch.levels):
        if path[-1].claims:
            levels = tuple(
                KeptLevel(*(getattr(one, name) for name in KeptLevel.__struct_fields__)) for one in path
            )
            yield from (KeptClaim(kind, levels, claim) for claim in path[-1].claims)


def control_of(source: bytes) -> str:
    """Derive a control number from the encoded content of a claim or a request."""
    return hashlib.sha256(source).hexdigest()[:CONTROL_CHARS].upper()


def kept_in(bill: Bill) -> KeptClaim | None:
    """Return the X12 claim that a Claim was made from, or None.

    The payer decides the Claim's items, so an attachment that bills something else does not count.
    """
    resource = original(bill) if x12_names.SOURCE.encode() in bill.document else {}
    for info in parts(resource.get("supportingInfo")):
        if info.get("category") == coded(x12_names.SOURCE, "837"):
            try:
                kept = msgspec.json.decode(base64.b64decode(info["valueAttachment"]["data"]), type=KeptClaim)
                if kept.levels and lean(_items(kept)[0]) == resource.get("item"):
                    return kept
            except (KeyError, TypeError, ValueError, Refused, msgspec.MsgspecError):
                return None
    return None


def claim_document(kept: KeptClaim, source: bytes, card: KnownCover, created: date) -> bytes:
    """Build the FHIR Claim for an X12 claim, whose encoded form is `source`. Raises Refused `claims.bad_member`."""
    claim, policy = kept.claim, kept.policy
    items, team = _items(kept)
    statement = x12.find(claim.dates, "434")
    attachments = [attachment("837", source)]
    if policy is not None and policy.rank not in ("P", "U"):
        attachments.append({"sequence": 2, "category": coded(x12_names.PRIOR_PAYMENT, policy.rank)})
    references = [*claim.references, *(one for line in claim.lines for one in line.references)]
    resource = {
        **common_elements(claim.id, control_of(source), kept.party("QC") or kept.party("IL"), created),
        "type": coded(f"{HL7}claim-type", TYPES[kept.kind]),
        "use": "predetermination" if claim.submission_reason == "PB" else "claim",
        "billablePeriod": statement and write.period(statement.start, statement.end),
        "insurer": payer_reference(kept.party("PR")),
        "provider": provider_reference(kept.party("85")),
        "careTeam": team,
        "supportingInfo": attachments,
        "diagnosis": diagnoses(claim.codes),
        "insurance": [insurance(card, [one.value for one in references if one.qualifier == "G1"])],
        "item": items,
        "total": {"value": claim.charge, "currency": kept.currency},
    }
    return encoded(lean(resource))


# --- elements that a 278 has too --------------------------------------------------------------------------------------


def common_elements(number: str, control: str, patient: x12.Party | None, created: date) -> Json:
    """Build a Claim's identifiers, its patient and its status."""
    person = patient or x12.Party(role="IL")
    contained = {
        "resourceType": "Patient",
        "id": "patient",
        "name": [{"family": person.name, "given": [person.given]}],
        "gender": GENDERS.get(person.gender),
        "birthDate": person.birth_date and person.birth_date.isoformat(),
    }
    return {
        "resourceType": "Claim",
        "contained": [contained],
        "identifier": [
            {"system": f"{x12_names.CLAIM}:{control}", "value": number},
            {"system": x12_names.CONTROL, "value": control},
        ],
        "status": "active",
        "patient": {"reference": "#patient", "display": values.full_name(person)},
        "created": created.isoformat(),
        "priority": coded(f"{HL7}processpriority", "normal"),
    }


def attachment(kind: str, source: bytes) -> Json:
    """Build the `supportingInfo` that keeps the content of the X12."""
    data = {"contentType": "application/json", "data": base64.b64encode(source).decode()}
    return {"sequence": 1, "category": coded(x12_names.SOURCE, kind), "valueAttachment": data}


def insurance(card: KnownCover, authorisations: Sequence[str]) -> Json:
    """Build the focal insurance."""
    coverage = write.reference(card.text.cover.names)
    return {
        "sequence": 1,
        "focal": True,
        "coverage": coverage,
        "preAuthRef": [*dict.fromkeys(authorisations)],
    }


def payer_reference(payer: x12.Name | None) -> Json:
    """Refer to the payer as the X12 names it."""
    if payer is None:
        return {}
    return {"identifier": payer.id and {"system": x12_names.PAYER, "value": payer.id}, "display": payer.name}


def provider_reference(party: x12.Name | None) -> Json:
    """Refer to a person or an organisation by name and national provider identifier."""
    if party is None:
        return {}
    return {
        "type": "Practitioner" if party.entity == "1" else "Organization",
        "identifier": {"system": values.NPI, "value": party.id} if party.id_type == "XX" else None,
        "display": values.full_name(party),
    }


def diagnoses(codes: Sequence[x12.Code]) -> list[Json]:
    """Build the principal and the other diagnoses. X12 omits the decimal point of an ICD code."""
    found = [one for one in codes if one.qualifier in ("ABK", "ABF", "BK", "BF")]
    built = []
    for sequence, one in enumerate(found, 1):
        is_icd_10 = one.qualifier.startswith("A")
        point = 4 if not is_icd_10 and one.code.startswith("E") else 3
        code = one.code if "." in one.code else f"{one.code[:point]}.{one.code[point:]}".rstrip(".")
        concept = coded(ICD_10 if is_icd_10 else ICD_9, code)
        built.append({"sequence": sequence, "diagnosisCodeableConcept": concept})
    return built


def service_elements(service: x12.Service, period: x12.Period | None, currency: str) -> Json:
    """Build the elements of an item that describe a service."""
    system = values.code_system(service.code_type, service.code)
    absent = coded(f"{HL7}data-absent-reason", "not-applicable")
    sites = [coded(_TEETH, one.number) for one in service.teeth if one.number]
    sites += [coded(_SURFACES, one) for tooth in service.teeth for one in tooth.surfaces]
    sites += [coded(_ORAL_AREAS, one) for one in service.oral_cavity if one]
    return {
        "revenue": service.revenue_code and coded(values.REVENUE, service.revenue_code),
        "productOrService": coded(system, service.code, service.description) if service.code else absent,
        "modifier": [coded(values.code_system("HC", one), one) for one in service.modifiers if one],
        **service_dates(period),
        "quantity": None if service.units is None else {"value": service.units},
        "net": None if service.charge is None else {"value": service.charge, "currency": currency},
        "bodySite": sites[0] if sites else None,
        "subSite": sites[1:],
    }


def service_dates(period: x12.Period | None) -> Json:
    """Build `servicedDate` or `servicedPeriod`."""
    if period is None or period.start is None:
        return {}
    if period.start == period.end:
        return {"servicedDate": period.start.isoformat()}
    return {"servicedPeriod": write.period(period.start, period.end)}


def _items(kept: KeptClaim) -> tuple[list[Json], list[Json]]:
    """Build a claim's items, and the care team that they refer to."""
    claim, items = kept.claim, []
    team: dict[x12.Party, int] = {}
    if len({line.number for line in claim.lines}) < len(claim.lines):
        raise BAD_MEMBER("LX01: two lines have the same number")
    for line in claim.lines:
        item = {"sequence": line.number, **service_elements(line, claim.service_period(line), kept.currency)}
        if performer := x12.party((*line.providers, *claim.providers), "82", "72"):
            item["careTeamSequence"] = [team.setdefault(performer, len(team) + 1)]
        if line.drug is not None:
            item["productOrService"]["coding"].append({"system": values.NDC, "code": line.drug.code})
        if claim.facility_type != "A":
            item["locationCodeableConcept"] = coded(_PLACES, line.place or claim.facility)
        item["diagnosisSequence"] = [int(one) for one in line.diagnosis_pointers if one.isdecimal()]
        items.append(item)
    return items, [{"sequence": at, "provider": provider_reference(one)} for one, at in team.items()]
