"""Messages and documents whose dose, timing, negation or specimen is easy to lose."""

from __future__ import annotations

from tests.unit.ingest.readers.cda.documents import SNOMED, document, medicine, problem, result, section
from tests.unit.ingest.readers.hl7v2.messages import message, segment

METHOTREXATE = "105585^Methotrexate 2.5 MG Oral Tablet^RXNORM"
WARFARIN = "855332^Warfarin 5 MG Oral Tablet^RXNORM"
DAILY = (
    '<effectiveTime xsi:type="PIVL_TS" institutionSpecified="true" operator="A">'
    '<period value="24" unit="h"/></effectiveTime>'
)
MONDAYS = """<effectiveTime xsi:type="PIVL_TS" operator="A">
<phase><low value="20220103"/><width value="1" unit="d"/></phase><period value="1" unit="wk"/></effectiveTime>"""
START = '<low value="20200301"/>'


def prescription(product: str, dose: str, *more: str, **header) -> str:
    return message("RDE^O11", "ORC|NW|P1", f"RXE||{product}|{dose}||mg", *more, **header)


def potassium(specimen_fields: dict[int, str], **header) -> str:
    return message(
        "ORU^R01",
        segment("OBR", {1: "1", 3: "K7", 4: "2823-3^Potassium^LN", 7: "202405020700", 25: "F"}),
        "OBX|1|NM|2823-3^Potassium^LN||7.1|mmol/L||HH|||F",
        segment("SPM", {1: "1", 4: "SER^Serum^HL70487", **specimen_fields}),
        **header,
    )


def medication_entry(*replacements: tuple[str, str], inner: str = "") -> str:
    """Return an entry for 5 mg once a day, with some of its text replaced and `inner` added."""
    entry = medicine(3).replace('<doseQuantity value="1"/>', '<doseQuantity value="5" unit="mg"/>')
    for old_text, new_text in replacements:
        assert old_text in entry
        entry = entry.replace(old_text, new_text)
    return entry.replace("</consumable>", f"</consumable>{inner}")


def step(number: int, dose: str, times: str, attributes: str = "") -> str:
    return f"""<entryRelationship typeCode="COMP"><sequenceNumber value="{number}"/>
<substanceAdministration classCode="SBADM" moodCode="EVN" {attributes}>{times}<doseQuantity value="{dose}" unit="mg"/>
</substanceAdministration></entryRelationship>"""


def qualified_problem(name: str, value: str) -> str:
    qualifier = f'<qualifier><name code="{name}" {SNOMED}/><value code="{value}" {SNOMED}/></qualifier>'
    return problem(1, "254837009", "Breast cancer").replace('cancer"/>', f'cancer">{qualifier}</value>')


def ranged_result(value: str) -> str:
    reference_range = f"<referenceRange><observationRange>{value}</observationRange></referenceRange>"
    return result(5).replace("</observation>", f"{reference_range}</observation>")


def summary(section_code: str, *entries: str) -> str:
    text = document([section("2.0", section_code, "Title", *entries)])
    return text.replace("see the entries", '<content ID="r1">Negative</content>')


TAPER = medication_entry(inner=step(2, "2.5", '<effectiveTime><low value="20220109"/></effectiveTime>'))
WEEKLY = medication_entry(
    (
        DAILY,
        '<effectiveTime xsi:type="PIVL_TS" operator="A"><period value="12" unit="h"/></effectiveTime>'
        + MONDAYS,
    )
)
ENDS_LATER = medication_entry(('"active"', '"completed"'), (START, START + '<high value="20990301"/>'))
KNOWN_ABSENT = qualified_problem("408729009", "410516002")
CODED_RANGE = f'<value xsi:type="CO" code="260385009" {SNOMED} displayName="Negative"/>'
NARRATED_RANGE = (
    '<value xsi:type="CD" nullFlavor="OTH"><originalText><reference value="#r1"/></originalText></value>'
)
