"""Write the claims that a payer has received as an 837 for its own system."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date, datetime
from typing import Final, NamedTuple

from msgspec.structs import replace

from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.errors import MISSING_DETAILS
from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.fhir_coverages import written_member_ids
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.formats.fhir_resource import Resource, resource_in, words
from consilium.applications.claims.formats.x12_names import control_number
from consilium.applications.claims.model.documents import ClaimDocument, CoverageDocument, Line
from consilium.applications.claims.routes.edi import values
from consilium.applications.claims.routes.edi.claim_documents import (
    GENDERS,
    TYPES,
    KeptClaim,
    KeptLevel,
    attached_x12_claim,
)
from consilium.applications.claims.routes.edi.parties import Directory
from consilium.applications.claims.workflows.billing import called
from consilium.formats import Member

NUMBER_CHARS_MAX: Final = 38
_ADDRESS: Final = ("street", "city", "state", "postal_code")


class ReceivedClaim(NamedTuple):
    """A claim with its coverage, and the control number of the claim that it replaces, if any."""

    claim: KnownClaim
    cover: CoverageDocument
    replaces: str = ""
    is_voided: bool = False


def claim_number(claim: KnownClaim) -> str:
    """Return the claim number for CLM01: the provider's number if it is valid in X12, and otherwise the ledger id."""
    number = called(claim)
    fits = claim.text.bill.numbers and number == values.plain_text(number, NUMBER_CHARS_MAX)
    return number if fits else claim.id.hex()


def as_x12(received: ReceivedClaim, directory: Directory) -> KeptClaim:
    """Convert a received claim to X12. Its control number goes in REF D9, unless a clearing house has already used
    that.

    A voided claim has the frequency 8, and names itself in REF F8. Raises Refused `claims.missing_details`.
    """
    claim = received.claim
    x12_claim = attached_x12_claim(claim.text.bill) or _from_fhir(received, directory)
    control, references = control_number(claim.text.bill, claim.id), x12_claim.claim.references
    if not x12.reference(references, "D9"):
        references = (*references, x12.Reference("D9", control[:20]))
    if received.is_voided:
        references = (
            *(reference for reference in references if reference.qualifier != "F8"),
            x12.Reference("F8", control),
        )
    frequency = "8" if received.is_voided else x12_claim.claim.frequency
    return replace(x12_claim, claim=replace(x12_claim.claim, references=references, frequency=frequency))


def claim_batch(
    claims: Sequence[KeptClaim], payer: bytes, directory: Directory, reference: str, now: datetime
) -> x12.ClaimBatch:
    """Build an 837 of claims of one kind. The payer's gateway is its submitter, and the payer its receiver."""
    payer_details = directory.details(payer, claims[0].party("PR"), "name", "payer_id", "phone")
    receiver = x12.Party(role="40", name=payer_details.name, id_type="46", id=payer_details.payer_id)
    submitter = replace(receiver, role="41", contacts=(x12.Contact("IC", "", ("TE", payer_details.phone)),))
    header = x12.Header.of(claims[0].kind, reference, now)
    levels = tuple(claim.as_level() for claim in claims)
    return x12.ClaimBatch(header=header, submitter=submitter, receiver=receiver, levels=levels)


def member_party(bill: ClaimDocument, cover: CoverageDocument | None, role: str) -> x12.Party:
    """Describe the patient of a FHIR claim under their own member id. Only the claim and the coverage are used."""
    documents = [(resource_in(bill.document, "Claim", bill.names), "patient")]
    if cover is not None:
        documents.append((resource_in(cover.document, "Coverage", cover.names), "beneficiary"))
    people = [
        patient_resource.elements
        for resource, element_name in documents
        if resource and (patient_resource := resource.followed(resource.elements[element_name]))
    ]
    given, _, family = (patient_of(cover) if cover else patient_of(bill)).rpartition(" ")
    ids = [] if cover is None else written_member_ids(cover)
    party = x12.Party(role=role, entity="1", id_type="MI" if ids else "", id=next(iter(ids), ""))
    for person in reversed(people):
        if human_name := next(
            (name_element for name_element in person["name"] if name_element["family"]), None
        ):
            given, family = (
                " ".join(given_name.text() for given_name in human_name["given"]),
                human_name["family"].text(),
            )
        party = _with_demographics(party, person)
    return replace(party, name=values.plain_text(family, 60), given=values.plain_text(given, 35))


def _with_demographics(party: x12.Party, person: Member) -> x12.Party:
    birth_date_text = person["birthDate"].text()
    if len(birth_date_text) == len("YYYY-MM-DD"):
        genders = {name: code for code, name in GENDERS.items()}
        party = replace(
            party, birth_date=person["birthDate"].day(), gender=genders.get(person["gender"].text(), "U")
        )
    if address := next(
        (
            address_element
            for address_element in person["address"]
            if address_element["line"] and address_element["city"]
        ),
        None,
    ):
        party = replace(
            party,
            street=tuple(values.plain_text(street_line.text(), 55) for street_line in address["line"])[:2],
            city=values.plain_text(address["city"].text(), 30),
            state=address["state"].text(),
            postal_code=address["postalCode"].text().replace("-", ""),
        )
    return party


def _from_fhir(received: ReceivedClaim, directory: Directory) -> KeptClaim:
    claim, bill = received.claim, received.claim.text.bill
    resource = resource_in(bill.document, "Claim", bill.names)
    if resource is None:
        raise MISSING_DETAILS("the claim has no FHIR document")
    if claim.text.earlier or (len(bill.insurance) > 1 and not bill.insurance[0].is_this):
        raise MISSING_DETAILS(
            "a FHIR claim to a secondary payer lacks the other subscriber's details (loop 2320)"
        )
    kinds = [kind for kind, name in TYPES.items() if name in words(resource.elements["type"])]
    kind: x12.Kind = kinds[0] if kinds else "837P"
    provider = directory.details(claim.provider, None, "name", "npi", "tax_id", *_ADDRESS)
    payer = directory.details(claim.payer, None, "name", "payer_id")
    billing_provider = x12.Party(
        role="85",
        name=provider.name,
        id_type="XX",
        id=provider.npi,
        street=(provider.street,),
        city=provider.city,
        state=provider.state,
        postal_code=provider.postal_code,
        references=(x12.Reference("EI", provider.tax_id),),
    )
    subscriber_parties = (
        member_party(bill, received.cover, "IL"),
        x12.Party(role="PR", name=payer.name, id_type="PI", id=payer.payer_id),
    )
    levels = (
        KeptLevel(
            "20", currency="" if bill.currency == "USD" else bill.currency, parties=(billing_provider,)
        ),
        KeptLevel(
            "22", policy=x12.Policy(rank="P", relationship="18", filing="ZZ"), parties=subscriber_parties
        ),
    )
    return KeptClaim(kind, levels, _claim(kind, received, resource))


def _claim(kind: x12.Kind, received: ReceivedClaim, resource: Resource) -> x12.Claim:
    bill, elements = received.claim.text.bill, resource.elements
    items = {item["sequence"].whole() or position: item for position, item in enumerate(elements["item"], 1)}
    codes_by_sequence = {
        diagnosis["sequence"].whole(): diagnosis["diagnosisCodeableConcept"].codes()
        for diagnosis in elements["diagnosis"]
    }
    diagnoses = {sequence: codes[0] for sequence, codes in sorted(codes_by_sequence.items()) if codes}
    if not diagnoses and kind != "837D":
        raise MISSING_DETAILS("the claim has no Claim.diagnosis, which an 837 requires")
    lines = tuple(
        _line(kind, position, bill, line, items[line.number], list(diagnoses))
        for position, line in enumerate(bill.lines, 1)
    )
    numbers = [
        number for insurance in bill.insurance if insurance.is_this for number in insurance.authorisations
    ]
    references = [("G1", next(iter(numbers), "")), ("F8", received.replaces)]
    claim = x12.Claim(
        id=claim_number(received.claim),
        charge=values.major(bill.total, bill.currency),
        facility=lines[0].place,
        frequency="7" if received.replaces else "1",
        signature_on_file=""
        if kind == "837I"
        else "N",  # FHIR attests nothing, so these are the weakest codes.
        release="I",
        references=tuple(x12.Reference(*reference) for reference in references if reference[1]),
        codes=tuple(
            _diagnosis(position, diagnosis_code) for position, diagnosis_code in enumerate(diagnoses.values())
        ),
        lines=tuple(
            replace(x12_line, place="") if x12_line.place == lines[0].place else x12_line
            for x12_line in lines
        ),
    )
    if kind == "837I":
        return _institutional(claim, bill, elements)
    if not claim.facility:
        raise MISSING_DETAILS("the claim has no item.locationCodeableConcept, the place of service")
    return claim


def _institutional(claim: x12.Claim, bill: ClaimDocument, elements: Member) -> x12.Claim:
    """Add the codes of a hospital's bill, from `supportingInfo` with the categories of CARIN Blue Button."""
    codes_by_category = {
        word: _code(info["code"]) for info in elements["supportingInfo"] for word in words(info["category"])
    }
    if missing_categories := [
        category
        for category in ("typeofbill", "admtype", "discharge-status")
        if not codes_by_category.get(category)
    ]:
        raise MISSING_DETAILS(
            f"the claim has no supportingInfo of the category {' or '.join(missing_categories)}"
        )
    days: list[date] = [day for line in bill.lines for day in (line.first_day, line.last_day) if day]
    return replace(
        claim,
        facility=codes_by_category["typeofbill"].zfill(4)[1:3],
        facility_type="A",
        admission_type=codes_by_category["admtype"],
        admission_source=codes_by_category.get("pointoforigin", ""),
        patient_status=codes_by_category["discharge-status"],
        dates=(x12.Period.of("434", min(days), max(days)),),
    )


def _diagnosis(index: int, diagnosis_code: str) -> x12.Code:
    system, _, code = diagnosis_code.rpartition("|")
    qualifier = ("" if "icd-9" in system.lower() else "A") + ("BF" if index else "BK")
    return x12.Code(qualifier, code.replace(".", ""))


def _line(
    kind: x12.Kind,
    line_number: int,
    bill: ClaimDocument,
    line: Line,
    item: Member,
    diagnosis_sequences: list[int],
) -> x12.Line:
    qualifier, code = values.procedure_of(line)
    first_day = line.first_day or line.last_day
    if first_day is None:
        raise MISSING_DETAILS(f"item {line.number} has no date of service")
    diagnosis_pointers = [
        diagnosis_sequences.index(sequence) + 1
        for sequence_element in item["diagnosisSequence"]
        if (sequence := sequence_element.whole()) in diagnosis_sequences
    ]
    x12_line = x12.Line(
        number=line_number,
        code_type="" if qualifier == "NU" else qualifier,
        code="" if qualifier == "NU" else code,
        modifiers=values.bare(line.modifiers),
        charge=values.major(line.net, bill.currency),
        unit="" if kind == "837D" else "UN",
        units=line.units,
        dates=(
            x12.Period.of("472", first_day, None if line.last_day in (None, first_day) else line.last_day),
        ),
        references=(x12.Reference("6R", str(line.number)),),
    )
    if kind == "837I":
        return replace(x12_line, revenue_code=_code(item["revenue"]))
    x12_line = replace(x12_line, place=_code(item["locationCodeableConcept"]))
    if kind == "837P":
        return replace(x12_line, diagnosis_pointers=tuple(map(str, diagnosis_pointers[:4] or [1])))
    surfaces = tuple(_code(sub_site) for sub_site in item["subSite"])
    return replace(
        x12_line, teeth=(x12.Tooth(_code(item["bodySite"]), surfaces),) if item["bodySite"] else ()
    )


def _code(concept: Member) -> str:
    return next(iter(values.bare(concept.codes())), "")
