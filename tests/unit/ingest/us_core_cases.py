"""Messages and documents with blood pressures, and with as little as a sender may give."""

from __future__ import annotations

from tests.unit.ingest.readers.cda.documents import HOSPITAL, LOINC, ROOT, SECTIONS, document, section
from tests.unit.ingest.sources import hl7

SYSTOLIC, DIASTOLIC = "8480-6^Systolic^LN", "8462-4^Diastolic^LN"


def obx(code, value, status="F", unit="mmHg", kind="NM", time="", sub_id=""):
    return f"OBX|1|{kind}|{code}|{sub_id}|{value}|{unit}|||||{status}|||{time}"


def vitals(hour, *results, status="F"):
    return hl7(
        "ORU^R01", hour, f"OBR|1||V1|85353-1^Vitals^LN|||202603100600+0000{'|' * 18}{status}", *results
    )


def pressure(hour, systolic=128, diastolic=82, status="F"):
    return vitals(hour, obx(SYSTOLIC, systolic, status), obx(DIASTOLIC, diastolic, status))


def cda_observation(number, code, value, time='value="20220105083000+0100"'):
    identifier = f'<id root="{HOSPITAL}.9" extension="{number}"/>' if number else ""
    return f"""<observation classCode="OBS" moodCode="EVN">{identifier}<code code="{code}" {LOINC}/>
<statusCode code="completed"/><effectiveTime {time}/><value {value}/></observation>"""


def cda_vitals(*measurements, first_id=70):
    """Return a section with one organizer. Each measurement is a LOINC code, a value and a unit."""
    components = "".join(
        f"<component>{cda_observation(first_id and first_id + at, code, quantity)}</component>"
        for at, (code, value, unit) in enumerate(measurements)
        for quantity in [f'xsi:type="PQ" value="{value}" unit="{unit}"']
    )
    organizer = f"""<entry><organizer classCode="CLUSTER" moodCode="EVN"><templateId root="{ROOT}.10.20.22.4.26"/>
<statusCode code="completed"/>{components}</organizer></entry>"""
    return section("2.4.1", "8716-3", "Vital signs", organizer)


CDA_PRESSURE = (("8480-6", 128, "mm[Hg]"), ("8462-4", 82, "mm[Hg]"))
SUMMARY = document([*SECTIONS, cda_vitals(*CDA_PRESSURE, ("8302-2", "1.77", "m"), ("3141-9", 154, "lbs"))])
ORDINARY_MESSAGES = [
    hl7(
        "ADT^A01", 1, f"PV1|1|I{'|' * 17}V1", "AL1|1|DA|7980^Penicillin G^RXNORM", "DG1|1||E11.9^Diabetes^I10"
    ),
    hl7(
        "ORU^R01",
        2,
        f"OBR|1||F1|57021-8^CBC^LN|||202603100600+0000{'|' * 17}HM|F",
        obx("718-7^Hb^LN", 13.2, unit="g/dL"),
    ),
    pressure(3),
    hl7("MDM^T02", 4, f"TXA|1|DS{'|' * 10}D1|||||AU", "OBX|1|TX|DS||Went home well.||||||F"),
]
WARD_ROUND = vitals(
    7,
    obx("8459-0^Systolic sitting^LN", 130),
    obx("8460-8^Systolic standing^LN", 100),
    obx("8454-1^Diastolic standing^LN", 60),
    obx("8453-3^Diastolic sitting^LN", 85),
    obx(SYSTOLIC, 90),
    obx(DIASTOLIC, "palpated", unit="", kind="ST"),
    obx("RR^Respiration^L^9279-1^^LN", 16, unit="br/min"),
    obx("72514-3^Pain^LN", 3, unit=""),
    obx("82810-3^Pregnant^LN", "No", unit="", kind="ST"),
    obx("11341-5^Occupation^LN", "Welder", unit="", kind="ST"),
)
OLD_SMOKING_STATUS = document(
    [
        section(
            "2.17",
            "29762-2",
            "History",
            f"""<entry><observation classCode="OBS" moodCode="EVN"><templateId root="{ROOT}.10.20.22.4.78"/>
<code code="ASSERTION" codeSystem="{ROOT}.5.4"/><statusCode code="completed"/><effectiveTime value="20220105"/>
<value xsi:type="CD" code="8517006" codeSystem="{ROOT}.6.96"/></observation></entry>""",
        )
    ]
)
_UNKNOWN = 'xsi:type="CD" nullFlavor="UNK"'
SPARSE_FILES = [
    WARD_ROUND,
    OLD_SMOKING_STATUS,
    "MSH|^~\\&|A|B|C|D|20260310||ADT^A04|1|P|2.5.1\rPID|1||7\rPV1|1|O" + "|" * 17 + "V1\r",
    hl7("ADT^A08", 1, name="^^^^Dr").replace(
        "19810412|F", "19810412|F||2106-3^White~2108-9^European~X^Local"
    ),
    hl7("ORU^R01", 1, f"OBR|1||F1|1^Panel{'|' * 20}CH|F", obx("2823-3^Potassium^LN", ""), "SPM|1|S1"),
    hl7("ORU^R01", 1, f"OBR|1||F1|1^CT head|||202603{'|' * 18}F", obx("2^Size", 4, unit="mm")),
    hl7("ORU^R01", 1, f"OBR|1||F1|1^Letter{'|' * 21}F", obx("2^Text", "Fine", unit="", kind="TX")),
    hl7("ADT^A08", 1, obx(SYSTOLIC, 128), obx(DIASTOLIC, "", "X"), obx("8867-4^Pulse^LN", 72, unit="bpm")),
    hl7("ADT^A08", 1, obx("55284-4^BP^LN", "128/82", kind="ST", time="2026"), obx("9^Local", 1)),
    hl7("ADT^A08", 1, obx("85354-9^BP^LN", ""), obx(SYSTOLIC, 128), obx("59408-5^SpO2^LN", 97, unit="%")),
    hl7(
        "ADT^A08",
        1,
        *(obx(f"{code}^^LN", "") for code in ("72166-2", "82810-3", "86645-9", "11341-5", "76690-7")),
    ),
    vitals(1, *(obx(f"{code}^^LN", 40, unit="%") for code in ("8289-1", "59576-9", "77606-2", "2710-2"))),
    vitals(
        1,
        obx("8310-5^^LN", 99, unit="degF"),
        obx("8287-5^^LN", 350, unit="mm"),
        obx("39156-5^^LN", 22, unit="kg/m2"),
    ),
    vitals(1, obx("9279-1^^LN", 14, unit="{breaths}/min^^UCUM"), obx("29463-7^^LN", 120, unit="oz")),
    hl7("RDE^O11", 1, "ORC|NW|P1", "RXE|||1||mg", "RXC|B|1^Saline|100|mL"),
    hl7("MDM^T02", 1, f"TXA|1{'|' * 11}D1", "OBX|1|TX|||A note.||||||F"),
    document(
        [
            section(
                "2.17", "29762-2", "History", f"<entry>{cda_observation(1, '72166-2', _UNKNOWN, '')}</entry>"
            ),
            section("2.14", "47420-5", "Status", f"<entry>{cda_observation(2, '44261-6', _UNKNOWN)}</entry>"),
            section(
                "2.7.1",
                "47519-4",
                "Procedures",
                '<entry><procedure classCode="PROC" moodCode="EVN"><text>Suture</text>'
                '<statusCode code="completed"/></procedure></entry>',
            ),
            section(
                "2.1.1",
                "10160-0",
                "Medications",
                '<entry><supply classCode="SPLY" moodCode="EVN"><statusCode code="completed"/><product>'
                "<manufacturedProduct><manufacturedMaterial><name>Aspirin</name></manufacturedMaterial>"
                "</manufacturedProduct></product></supply></entry>",
            ),
        ]
    ).replace("<given>Zoë</given><family>Muster</family>", "Zoë Muster"),
]
"""Files that lack each element that a profile requires, or give it in another form."""
