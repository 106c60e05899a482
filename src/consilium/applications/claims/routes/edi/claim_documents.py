"""Convert an X12 claim to the FHIR Claim that the application stores and sends.

The Claim has the elements that decide a payment or identify a service. The full parsed X12 claim and its parties are
attached as `supportingInfo`, so that the 837 for the payer loses none of that data.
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
from consilium.applications.claims.model.documents import ClaimDocument
from consilium.applications.claims.routes.edi import values
from consilium.formats import Json, coded, encode_document as encoded, lean, parts
from consilium.ledger.api import Refused

CONTROL_CHARS: Final = 20
TYPES: Final[dict[x12.Kind, str]] = {"837P": "professional", "837I": "institutional", "837D": "oral"}
ICD_10: Final = "http://hl7.org/fhir/sid/icd-10-cm"
ICD_9: Final = "http://hl7.org/fhir/sid/icd-9-cm"
GENDERS: Final = {"F": "female", "M": "male", "U": "unknown"}

_TEETH: Final = f"{HL7}ADAUniversalToothDesignationSystem"
_SURFACES: Final = f"{HL7}ADAToothSurfaceCodes"
_ORAL_AREAS: Final = f"{HL7}ADAAreaOralCavitySystem"


class KeptLevel(msgspec.Struct, frozen=True, omit_defaults=True):
    """A hierarchical level above a claim in an 837, such as its billing provider, without other claims or child
    levels.
    """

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
        return x12.party((level_party for level in self.levels for level_party in level.parties), role)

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
        levels = [x12.ClaimLevel(**msgspec.structs.asdict(level)) for level in self.levels]
        return x12.nest(*levels[:-1], msgspec.structs.replace(levels[-1], claims=(self.claim,)))


def x12_claims(kind: x12.Kind, batch: x12.ClaimBatch) -> Iterator[KeptClaim]:
    """Yield the claims of an accepted 837, in the order of `batch.claims()`."""
    for path in x12.walk(batch.levels):
        if path[-1].claims:
            levels = tuple(
                KeptLevel(*(getattr(level, name) for name in KeptLevel.__struct_fields__)) for level in path
            )
            yield from (KeptClaim(kind, levels, claim) for claim in path[-1].claims)


def control_of(encoded_content: bytes) -> str:
    """Derive a control number from the encoded content of a claim or a request."""
    return hashlib.sha256(encoded_content).hexdigest()[:CONTROL_CHARS].upper()


def attached_x12_claim(bill: ClaimDocument) -> KeptClaim | None:
    """Return the original X12 claim that is attached to a FHIR Claim, or None.

    The payer adjudicates the FHIR Claim's items, so an attachment that bills different items is ignored.
    """
    resource = original(bill) if x12_names.SOURCE.encode() in bill.document else {}
    for info in parts(resource.get("supportingInfo")):
        if info.get("category") == coded(x12_names.SOURCE, "837"):
            try:
                x12_claim = msgspec.json.decode(
                    base64.b64decode(info["valueAttachment"]["data"]), type=KeptClaim
                )
                if x12_claim.levels and lean(_items(x12_claim)[0]) == resource.get("item"):
                    return x12_claim
            except KeyError, TypeError, ValueError, Refused, msgspec.MsgspecError:
                return None
    return None


def claim_document(x12_claim: KeptClaim, source: bytes, known_cover: KnownCover, created: date) -> bytes:
    """Build the FHIR Claim for an X12 claim, whose encoded form is `source`. Raises Refused `claims.bad_member`."""
    claim, policy = x12_claim.claim, x12_claim.policy
    items, care_team = _items(x12_claim)
    statement_period = x12.find(claim.dates, "434")
    attachments = [attachment("837", source)]
    if policy is not None and policy.rank not in ("P", "U"):
        attachments.append({"sequence": 2, "category": coded(x12_names.PRIOR_PAYMENT, policy.rank)})
    references = [*claim.references, *(reference for line in claim.lines for reference in line.references)]
    resource = {
        **common_elements(
            claim.id, control_of(source), x12_claim.party("QC") or x12_claim.party("IL"), created
        ),
        "type": coded(f"{HL7}claim-type", TYPES[x12_claim.kind]),
        "use": "predetermination" if claim.submission_reason == "PB" else "claim",
        "billablePeriod": statement_period and write.period(statement_period.start, statement_period.end),
        "insurer": payer_reference(x12_claim.party("PR")),
        "provider": provider_reference(x12_claim.party("85")),
        "careTeam": care_team,
        "supportingInfo": attachments,
        "diagnosis": diagnoses(claim.codes),
        "insurance": [
            insurance(
                known_cover, [reference.value for reference in references if reference.qualifier == "G1"]
            )
        ],
        "item": items,
        "total": {"value": claim.charge, "currency": x12_claim.currency},
    }
    return encoded(lean(resource))


# --- elements that a 278 has too --------------------------------------------------------------------------------------


def common_elements(claim_number: str, control_number: str, patient: x12.Party | None, created: date) -> Json:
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
            {"system": f"{x12_names.CLAIM}:{control_number}", "value": claim_number},
            {"system": x12_names.CONTROL, "value": control_number},
        ],
        "status": "active",
        "patient": {"reference": "#patient", "display": values.full_name(person)},
        "created": created.isoformat(),
        "priority": coded(f"{HL7}processpriority", "normal"),
    }


def attachment(kind: str, source: bytes) -> Json:
    """Build the `supportingInfo` entry that attaches the content of the original X12 transaction to a Claim."""
    data = {"contentType": "application/json", "data": base64.b64encode(source).decode()}
    return {"sequence": 1, "category": coded(x12_names.SOURCE, kind), "valueAttachment": data}


def insurance(known_cover: KnownCover, authorisations: Sequence[str]) -> Json:
    """Build the FHIR `Claim.insurance` entry for the coverage that the claim bills."""
    coverage = write.reference(known_cover.text.cover.names)
    return {
        "sequence": 1,
        "focal": True,
        "coverage": coverage,
        "preAuthRef": [*dict.fromkeys(authorisations)],
    }


def payer_reference(payer: x12.Name | None) -> Json:
    """Build a FHIR Reference to the payer from its X12 name and id."""
    if payer is None:
        return {}
    return {"identifier": payer.id and {"system": x12_names.PAYER, "value": payer.id}, "display": payer.name}


def provider_reference(party: x12.Name | None) -> Json:
    """Build a FHIR Reference to a person or an organisation from its name and national provider identifier."""
    if party is None:
        return {}
    return {
        "type": "Practitioner" if party.entity == "1" else "Organization",
        "identifier": {"system": values.NPI, "value": party.id} if party.id_type == "XX" else None,
        "display": values.full_name(party),
    }


def diagnoses(codes: Sequence[x12.Code]) -> list[Json]:
    """Build the principal and the other diagnoses. X12 omits the decimal point of an ICD code."""
    diagnosis_codes = [diagnosis for diagnosis in codes if diagnosis.qualifier in ("ABK", "ABF", "BK", "BF")]
    entries = []
    for sequence, diagnosis in enumerate(diagnosis_codes, 1):
        is_icd_10 = diagnosis.qualifier.startswith("A")
        decimal_position = 4 if not is_icd_10 and diagnosis.code.startswith("E") else 3
        code = (
            diagnosis.code
            if "." in diagnosis.code
            else f"{diagnosis.code[:decimal_position]}.{diagnosis.code[decimal_position:]}".rstrip(".")
        )
        concept = coded(ICD_10 if is_icd_10 else ICD_9, code)
        entries.append({"sequence": sequence, "diagnosisCodeableConcept": concept})
    return entries


def service_elements(service: x12.Service, period: x12.Period | None, currency: str) -> Json:
    """Build the elements of an item that describe a service."""
    system = values.code_system(service.code_type, service.code)
    absent = coded(f"{HL7}data-absent-reason", "not-applicable")
    sites = [coded(_TEETH, tooth.number) for tooth in service.teeth if tooth.number]
    sites += [coded(_SURFACES, surface) for tooth in service.teeth for surface in tooth.surfaces]
    sites += [coded(_ORAL_AREAS, oral_area) for oral_area in service.oral_cavity if oral_area]
    return {
        "revenue": service.revenue_code and coded(values.REVENUE, service.revenue_code),
        "productOrService": coded(system, service.code, service.description) if service.code else absent,
        "modifier": [
            coded(values.code_system("HC", modifier), modifier) for modifier in service.modifiers if modifier
        ],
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


def _items(x12_claim: KeptClaim) -> tuple[list[Json], list[Json]]:
    """Build a claim's items, and the care team that they refer to."""
    claim, items = x12_claim.claim, []
    care_team: dict[x12.Party, int] = {}
    if len({line.number for line in claim.lines}) < len(claim.lines):
        raise BAD_MEMBER("LX01: two lines have the same number")
    for line in claim.lines:
        item = {
            "sequence": line.number,
            **service_elements(line, claim.service_period(line), x12_claim.currency),
        }
        if performer := x12.party((*line.providers, *claim.providers), "82", "72"):
            item["careTeamSequence"] = [care_team.setdefault(performer, len(care_team) + 1)]
        if line.drug is not None:
            item["productOrService"]["coding"].append({"system": values.NDC, "code": line.drug.code})
        if claim.facility_type != "A":
            item["locationCodeableConcept"] = coded(write.PLACE_OF_SERVICE, line.place or claim.facility)
        item["diagnosisSequence"] = [
            int(pointer) for pointer in line.diagnosis_pointers if pointer.isdecimal()
        ]
        items.append(item)
    return items, [
        {"sequence": sequence, "provider": provider_reference(provider)}
        for provider, sequence in care_team.items()
    ]
