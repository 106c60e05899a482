"""Clinical documents as EHRs write them, made here: a summary with coded entries, and parts to change."""

from __future__ import annotations

from collections.abc import Sequence

ROOT = "2.16.840.1.113883"
HOSPITAL = "1.2.276.0.99999.1"
SNOMED = 'codeSystem="2.16.840.1.113883.6.96" codeSystemName="SNOMED CT"'
LOINC = 'codeSystem="2.16.840.1.113883.6.1" codeSystemName="LOINC"'
RXNORM = 'codeSystem="2.16.840.1.113883.6.88" codeSystemName="RxNorm"'


def _template(*numbers: str) -> str:
    return "".join(
        f'<templateId root="{ROOT}.10.20.22.{one}"/><templateId root="{ROOT}.10.20.22.{one}" extension="2015-08-01"/>'
        for one in numbers
    )


def _id(number: int) -> str:
    return f'<id root="{HOSPITAL}.9" extension="{number}"/>'


def problem(number: int, code: str, name: str, since: str = "20190412") -> str:
    return f"""<entry typeCode="DRIV"><act classCode="ACT" moodCode="EVN">{_template("4.3")}{_id(number)}
<code code="CONC" codeSystem="{ROOT}.5.6"/><statusCode code="active"/>
<effectiveTime><low value="{since}"/></effectiveTime>
<entryRelationship typeCode="SUBJ"><observation classCode="OBS" moodCode="EVN">{_template("4.4")}{_id(number + 1000)}
<code code="55607006" {SNOMED} displayName="Problem"/><statusCode code="completed"/>
<effectiveTime><low value="{since}"/></effectiveTime>
<value xsi:type="CD" code="{code}" {SNOMED} displayName="{name}"/></observation></entryRelationship></act></entry>"""


def allergy(number: int) -> str:
    return f"""<entry typeCode="DRIV"><act classCode="ACT" moodCode="EVN">{_template("4.30")}{_id(number)}
<code code="CONC" codeSystem="{ROOT}.5.6"/><statusCode code="active"/>
<effectiveTime><low value="20100501"/></effectiveTime>
<entryRelationship typeCode="SUBJ"><observation classCode="OBS" moodCode="EVN">{_template("4.7")}{_id(number + 1000)}
<code code="ASSERTION" codeSystem="{ROOT}.5.4"/><statusCode code="completed"/>
<effectiveTime><low value="20100501"/></effectiveTime>
<value xsi:type="CD" code="419511003" {SNOMED} displayName="Propensity to adverse reaction to drug"/>
<participant typeCode="CSM"><participantRole classCode="MANU"><playingEntity classCode="MMAT">
<code code="7980" {RXNORM} displayName="Penicillin G"/></playingEntity></participantRole></participant>
</observation></entryRelationship></act></entry>"""


def medicine(number: int) -> str:
    return f"""<entry typeCode="DRIV"><substanceAdministration classCode="SBADM" moodCode="EVN">{_template("4.16")}
{_id(number)}<statusCode code="active"/><effectiveTime xsi:type="IVL_TS"><low value="20200301"/></effectiveTime>
<effectiveTime xsi:type="PIVL_TS" institutionSpecified="true" operator="A"><period value="24" unit="h"/></effectiveTime>
<routeCode code="C38288" codeSystem="{ROOT}.3.26.1.1" displayName="ORAL"/><doseQuantity value="1"/>
<consumable><manufacturedProduct classCode="MANU">{_template("4.23")}<manufacturedMaterial>
<code code="314076" {RXNORM} displayName="lisinopril 10 MG Oral Tablet"/></manufacturedMaterial></manufacturedProduct>
</consumable></substanceAdministration></entry>"""


def vaccine(number: int) -> str:
    return f"""<entry typeCode="DRIV"><substanceAdministration classCode="SBADM" moodCode="EVN" negationInd="false">
{_template("4.52")}{_id(number)}<statusCode code="completed"/><effectiveTime value="20211015"/>
<consumable><manufacturedProduct classCode="MANU">{_template("4.54")}<manufacturedMaterial>
<code code="140" codeSystem="{ROOT}.12.292" displayName="Influenza, seasonal, injectable, preservative free"/>
<lotNumberText>L-7</lotNumberText></manufacturedMaterial></manufacturedProduct></consumable>
</substanceAdministration></entry>"""


def result(number: int) -> str:
    return f"""<entry typeCode="DRIV"><organizer classCode="BATTERY" moodCode="EVN">{_template("4.1")}{_id(number)}
<code code="57021-8" {LOINC} displayName="CBC W Auto Differential panel"/><statusCode code="completed"/>
<effectiveTime><low value="20220105083000+0100"/><high value="20220105083000+0100"/></effectiveTime>
<component><observation classCode="OBS" moodCode="EVN">{_template("4.2")}{_id(number + 1000)}
<code code="718-7" {LOINC} displayName="Hemoglobin"/><statusCode code="completed"/>
<effectiveTime value="20220105083000+0100"/><value xsi:type="PQ" value="13.20" unit="g/dL"/>
<interpretationCode code="N" codeSystem="{ROOT}.5.83"/></observation></component></organizer></entry>"""


def visit(number: int) -> str:
    return f"""<entry typeCode="DRIV"><encounter classCode="ENC" moodCode="EVN">{_template("4.49")}{_id(number)}
<code code="99213" codeSystem="{ROOT}.6.12" displayName="Office outpatient visit 15 minutes"/>
<statusCode code="completed"/><effectiveTime value="202201050830+0100"/></encounter></entry>"""


def section(template: str, code: str, title: str, *entries: str, more: str = "") -> str:
    return f"""<component><section>{_template(template)}<code code="{code}" {LOINC}/><title>{title}</title>{more}
<text>{title}: see the entries</text>{"".join(entries)}</section></component>"""


SECTIONS = (
    section("2.5.1", "11450-4", "Problems", problem(1, "38341003", "Hypertensive disorder")),
    section("2.6.1", "48765-2", "Allergies", allergy(2)),
    section("2.1.1", "10160-0", "Medications", medicine(3)),
    section("2.2.1", "11369-6", "Immunizations", vaccine(4)),
    section("2.3.1", "30954-2", "Results", result(5)),
    section("2.22.1", "46240-8", "Encounters", visit(6)),
)


def document(
    sections: Sequence[str] = SECTIONS,
    *,
    secrecy: str = "N",
    given: str = "Zoë",
    patients: int = 1,
    declared: str = "UTF-8",
) -> str:
    """A continuity of care document."""
    patient = f"""<recordTarget><patientRole><id root="{HOSPITAL}" extension="K-4711"/>
<id root="{ROOT}.4.1" extension="078-12-4711"/><addr use="HP"><streetAddressLine>Am Markt 3</streetAddressLine>
<city>Lübeck</city><postalCode>23552</postalCode><country>DE</country></addr>
<telecom value="tel:+49-451-5550" use="HP"/>
<patient><name use="L"><given>{given}</given><family>Muster</family></name>
<administrativeGenderCode code="F" codeSystem="{ROOT}.5.1"/><birthTime value="19580303"/></patient>
</patientRole></recordTarget>"""
    return f"""<?xml version="1.0" encoding="{declared}"?>
<ClinicalDocument xmlns="urn:hl7-org:v3" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
 xmlns:sdtc="urn:hl7-org:sdtc">
<realmCode code="US"/><typeId root="{ROOT}.1.3" extension="POCD_HD000040"/>{_template("1.1", "1.2")}
<id root="{HOSPITAL}.2" extension="D-1"/><code code="34133-9" {LOINC} displayName="Summarization of Episode Note"/>
<title>Summary</title><effectiveTime value="20220105120000+0100"/>
<confidentialityCode code="{secrecy}" codeSystem="{ROOT}.5.25"/><languageCode code="en-US"/>
{patient * patients}
<author><time value="20220105120000+0100"/><assignedAuthor><id root="{ROOT}.4.6" extension="1234567893"/>
<assignedPerson><name><given>Ada</given><family>Arzt</family></name></assignedPerson></assignedAuthor></author>
<custodian><assignedCustodian><representedCustodianOrganization><id root="{HOSPITAL}.3"/><name>Klinikum</name>
</representedCustodianOrganization></assignedCustodian></custodian>
<component><structuredBody>{"".join(sections)}</structuredBody></component></ClinicalDocument>"""
