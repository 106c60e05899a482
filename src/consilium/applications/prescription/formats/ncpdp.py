"""Convert an NCPDP SCRIPT NewRx (version 2017071 or later) to a FHIR MedicationRequest.

The converter reports every element that it does not carry over, and refuses all other SCRIPT messages.
"""

from __future__ import annotations

from typing import Any, Final
from xml.etree.ElementTree import Element, TreeBuilder

from consilium.applications.prescription.errors import BAD_DOCUMENT, BAD_MEMBER
from consilium.formats import as_utf8, encode_document, parse_xml, strict, xml_parser_for

FILE_BYTES_MAX: Final = 1024 * 1024
DEPTH_MAX: Final = 32
PROFILE: Final = "http://hl7.org/fhir/us/core/StructureDefinition/us-core-medicationrequest"
"""SCRIPT is used only in the United States, and this profile selects that country's rules."""

_NCIT: Final = "http://ncicb.nci.nih.gov/xml/owl/EVS/Thesaurus.owl"
_UNITS: Final = {
    "C48542": "tablet",
    "C48480": "capsule",
    "C28254": "mL",
    "C48155": "g",
    "C64933": "each",
    "C38046": "",
}
_RXNORM_QUALIFIERS: Final = frozenset({"SCD", "SBD", "GPK", "BPK"})
_HARMLESS: Final = (
    *("Header/", "Body/NewRx/Pharmacy/", "Body/NewRx/Prescriber/", "Body/NewRx/BenefitsCoordination/"),
    *(f"Body/NewRx/Patient/HumanPatient/{name}/" for name in ("Address", "CommunicationNumbers", "Gender")),
    "Body/NewRx/MedicationPrescribed/Quantity/CodeListQualifier/",
    # A date that the qualifier does not select is reported itself.
    "Body/NewRx/MedicationPrescribed/OtherMedicationDate/OtherMedicationDateQualifier/",
)
_DRUG: Final = "Body/NewRx/MedicationPrescribed"
_PATIENT: Final = "Body/NewRx/Patient/HumanPatient"


class _Message:
    """A SCRIPT message that remembers which elements were read."""

    def __init__(self, raw: bytes) -> None:
        if len(raw) > FILE_BYTES_MAX:
            raise BAD_DOCUMENT(
                f"the NCPDP SCRIPT message has {len(raw)} bytes; the limit is {FILE_BYTES_MAX}"
            )
        builder, path = TreeBuilder(), list[str]()

        def begin(name: str, attributes: dict[str, str]) -> None:
            path.append(name.rpartition("|")[2])
            if len(path) > DEPTH_MAX:
                raise BAD_DOCUMENT(f"the NCPDP SCRIPT message is nested more than {DEPTH_MAX} levels deep")
            builder.start(path[-1], {})

        def end(name: str) -> None:
            builder.end(path.pop())

        parser = xml_parser_for(begin, end)
        parser.CharacterDataHandler = builder.data
        parse_xml(parser, as_utf8(raw).lstrip())
        self.root, self._read_elements = builder.close(), set[Element]()

    def text(self, path: str) -> str:
        """Return an element's text, or an empty string. Raises Refused if the element is repeated."""
        elements = self.root.findall(path)
        if len(elements) > 1:
            raise BAD_MEMBER(f"{path}: it occurs {len(elements)} times")
        self._read_elements.update(elements)
        return (elements[0].text or "").strip() if elements else ""

    def required(self, *paths: str) -> str:
        """Return the text of the first of these elements that has one. Raises Refused if none has."""
        for path in paths:
            if text := self.text(path):
                return text
        raise BAD_MEMBER(f"{paths[0]}: missing")

    def report_unread(self, element: Element, path: str = "") -> None:
        """Report each element below `element` that has a text and was not read."""
        for child in element:
            if not f"{path}{child.tag}/".startswith(_HARMLESS):
                if (child.text or "").strip() and child not in self._read_elements:
                    strict.skipped(path + child.tag)
                self.report_unread(child, f"{path}{child.tag}/")


def as_fhir(raw: bytes) -> bytes:
    """Return a NewRx as FHIR. Raises Refused `prescription.bad_document`, `prescription.bad_member`, `bundle.*`."""
    message = _Message(raw)
    if (message_types := [element.tag[:40] for element in message.root.findall("Body/*")]) != ["NewRx"]:
        raise BAD_DOCUMENT(
            f"the NCPDP SCRIPT message has {', '.join(message_types[:3]) or 'no body'}, and only NewRx is supported"
        )
    if message.text("Header/TestMessage").casefold() in ("1", "true"):
        raise BAD_MEMBER("Header/TestMessage: a test message is not an order to dispense")
    if message.root.find(f"{_DRUG}/DoNotFill") is not None:
        raise BAD_MEMBER(f"{_DRUG}/DoNotFill: the prescriber does not want this order dispensed now")
    order_number = message.text("Header/PrescriberOrderNumber") or message.required("Header/MessageID")
    substitution_code = message.text(f"{_DRUG}/Substitutions")
    if substitution_code not in ("", "0", "1"):
        raise BAD_MEMBER(f"{_DRUG}/Substitutions: {substitution_code[:40]!r} is neither 0 nor 1")
    request = {
        "resourceType": "MedicationRequest",
        "meta": {"profile": [PROFILE]},
        "contained": [_patient(message)],
        "identifier": [{"system": "urn:consilium:ncpdp-order", "value": order_number}],
        "status": "active",
        "intent": "order",
        "category": [_schedule(message)],
        "medicationCodeableConcept": _medication(message),
        "subject": {"reference": "#patient"},
        "authoredOn": message.required(f"{_DRUG}/WrittenDate/Date", f"{_DRUG}/WrittenDate/DateTime")[:10],
        "note": [{"text": message.text(f"{_DRUG}/Note")}],
        "dosageInstruction": [{"text": message.text(f"{_DRUG}/Sig/SigText")}],
        "dispenseRequest": _dispense_request(message),
        "substitution": {"allowedBoolean": substitution_code != "1"},
    }
    message.report_unread(message.root)
    return encode_document(_without_blanks(request))


def _patient(message: _Message) -> dict[str, Any]:
    given_names = [message.text(f"{_PATIENT}/Name/{part}") for part in ("FirstName", "MiddleName")]
    return {
        "resourceType": "Patient",
        "id": "patient",
        "name": [{"family": message.required(f"{_PATIENT}/Name/LastName"), "given": given_names}],
        "birthDate": message.text(f"{_PATIENT}/DateOfBirth/Date"),
    }


def _medication(message: _Message) -> dict[str, Any]:
    coding, coded_path = [], f"{_DRUG}/DrugCoded"
    if message.text(f"{coded_path}/DrugDBCode/Qualifier") in _RXNORM_QUALIFIERS:
        code = message.required(f"{coded_path}/DrugDBCode/Code")
        coding.append({"system": "http://www.nlm.nih.gov/research/umls/rxnorm", "code": code})
    if message.text(f"{coded_path}/ProductCode/Qualifier") == "ND":
        coding.append(
            {
                "system": "http://hl7.org/fhir/sid/ndc",
                "code": message.required(f"{coded_path}/ProductCode/Code"),
            }
        )
    return {"coding": coding, "text": message.required(f"{_DRUG}/DrugDescription")}


def _schedule(message: _Message) -> dict[str, Any]:
    code = message.text(f"{_DRUG}/DrugCoded/DEASchedule/Code")
    return {"coding": [{"system": _NCIT, "code": code}]} if code else {}


def _dispense_request(message: _Message) -> dict[str, Any]:
    unit, days = (
        message.text(f"{_DRUG}/Quantity/QuantityUnitOfMeasure/Code"),
        message.text(f"{_DRUG}/DaysSupply"),
    )
    quantity = {"value": message.required(f"{_DRUG}/Quantity/Value"), "unit": _UNITS.get(unit, unit)}
    date_path = f"{_DRUG}/OtherMedicationDate[OtherMedicationDateQualifier='{{}}']/OtherMedicationDate/Date"
    return {
        "validityPeriod": {
            "start": message.text(date_path.format("EffectiveDate")),
            "end": message.text(date_path.format("ExpirationDate")),
        },
        "numberOfRepeatsAllowed": message.required(f"{_DRUG}/NumberOfRefills"),
        "quantity": quantity,
        "expectedSupplyDuration": {"value": days, "code": "d"} if days else {},
    }


def _without_blanks(value: Any) -> Any:
    if isinstance(value, dict):
        return {
            name: cleaned_child
            for name, child in value.items()
            if (cleaned_child := _without_blanks(child)) not in ("", [], {})
        }
    if isinstance(value, list):
        return [
            cleaned_child for child in value if (cleaned_child := _without_blanks(child)) not in ("", [], {})
        ]
    return value
