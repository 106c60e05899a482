"""With `[intake] screen_letters`, an ordinary letter is a general record, and an unread part keeps it restricted."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import textwrap
import zlib
from importlib.metadata import requires

import pytest
from fontTools.agl import UV2AGL
from fontTools.fontBuilder import FontBuilder
from fontTools.pens.t2CharStringPen import T2CharStringPen
from fontTools.pens.ttGlyphPen import TTGlyphPen
from pypdf import PdfWriter
from pypdf.generic import ArrayObject, DecodedStreamObject, DictionaryObject, NameObject, NumberObject

from consilium.client.crypto.part_tags import ORIGINAL_TITLE
from consilium.ingest.classification import file_text
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.letters import AUTHOR_CHOICE_SYSTEM
from consilium.ingest.classification.table import extended_table, network_table
from consilium.ingest.payloads import prepare
from consilium.ingest.readers.input_files import read_chart
from tests.unit.ingest.classification.pdf_files import pdf
from tests.unit.ingest.sources import hl7

pytestmark = [pytest.mark.integration, pytest.mark.extended]

SCREENING = network_table().with_screening(True)
ORDINARY, SENSITIVE = "Stop ramipril and metformin.", "She takes Biktarvy for her HIV infection."
GENERAL, RESTRICTED = ("general",), ("restricted",)


def attachment(content, content_type="text/plain"):
    content = content.encode() if isinstance(content, str) else content
    return {"contentType": content_type, "data": base64.b64encode(content).decode()}


def letter(content, content_type="text/plain", **elements):
    return {
        "resourceType": "DocumentReference",
        "content": [{"attachment": attachment(content, content_type)}],
        **elements,
    }


def label(code):
    return {"security": [{"system": SCREENING.confidentiality_system, "code": code}]}


def categories(*resources, table=SCREENING):
    return classify([SourcedResource(None, resource) for resource in resources], table)[0].names


FORMATS = {
    "text/plain": lambda text: text,
    "text/plain; charset=utf-16": lambda text: text.encode("utf-16"),
    "text/html": lambda text: (
        f"<html><style>p {{margin: 0}}</style><p>{text.replace('HIV', 'H<b>I</b>&#86;')}</p></html>"
    ),
    "application/rtf": lambda text: (
        rf"{{\rtf1\ansi{{\fonttbl{{\f0 Arial;}}}}{{\footer {text}}}Thank you.\par}}"
    ),
    "application/cda+xml": lambda text: (
        f"<ClinicalDocument><section><text>{text}</text></section></ClinicalDocument>"
    ),
    "application/pdf": pdf,
}


@pytest.mark.parametrize("content_type", FORMATS)
def test_the_text_of_each_format_decides(content_type):
    ordinary_letter = letter(FORMATS[content_type](ORDINARY), content_type)
    assert categories(ordinary_letter) == GENERAL
    assert categories(letter(FORMATS[content_type](SENSITIVE), content_type)) == ("hiv",)
    assert categories(ordinary_letter, table=network_table()) == RESTRICTED


@pytest.mark.parametrize(("text", "expected"), [(ORDINARY, GENERAL), (SENSITIVE, ("hiv",))])
def test_a_blank_page_beside_the_text_changes_nothing(text, expected):
    writer, content = PdfWriter(clone_from=io.BytesIO(pdf(text))), io.BytesIO()
    writer.add_blank_page()
    writer.write(content)
    assert categories(letter(content.getvalue(), "application/pdf")) == expected


@pytest.mark.parametrize(
    ("shape_property", "box_text"),
    [
        (r"{\sn wzName}{\sv Textfeld}", "HIV positive"),
        (r"{\sn wzDescription}{\sv She takes Biktarvy}", "Note"),
    ],
)
def test_a_text_box_in_rtf_is_not_joined_to_its_name_or_description(shape_property, box_text):
    shape = rf"{{\shp{{\*\shpinst{{\sp{shape_property}}}{{\shptxt\pard {box_text}\par}}}}}}"
    assert categories(letter(rf"{{\rtf1 {ORDINARY}{shape}}}", "text/rtf")) == ("hiv",)


def pdf_with_form(form_text, stream_filter=None):
    """Return an ordinary letter that draws more text from a form, as merged and stamped files do."""
    writer, content = PdfWriter(clone_from=io.BytesIO(pdf(ORDINARY, b"/Form Do"))), io.BytesIO()
    resources, form = writer.pages[0]["/Resources"], DecodedStreamObject()
    form.set_data(b"BT /F1 12 Tf 50 600 Td (%b) Tj ET" % form_text.encode())
    form[NameObject("/Subtype")] = NameObject("/Form")
    form[NameObject("/Resources")] = DictionaryObject(resources)
    if stream_filter:
        form[NameObject("/Filter")] = NameObject(stream_filter)
    resources[NameObject("/XObject")] = DictionaryObject({NameObject("/Form"): writer._add_object(form)})
    writer.write(content)
    return content.getvalue()


@pytest.mark.parametrize(("text", "expected"), [(ORDINARY, GENERAL), (SENSITIVE, ("hiv",))])
def test_the_text_of_a_form_in_a_pdf_file_is_read(text, expected):
    assert categories(letter(pdf_with_form(text), "application/pdf")) == expected


def test_a_page_that_the_reader_skips_keeps_a_pdf_file_restricted():
    writer, content = PdfWriter(clone_from=io.BytesIO(pdf(ORDINARY))), io.BytesIO()
    writer.append(io.BytesIO(pdf(SENSITIVE)))
    pages = writer.root_object["/Pages"]["/Kids"]
    pages[1] = ArrayObject([pages[1]])
    writer.write(content)
    assert categories(letter(content.getvalue(), "application/pdf")) == RESTRICTED


@pytest.mark.parametrize(("text", "expected"), [(ORDINARY, GENERAL), (SENSITIVE, ("hiv",))])
def test_a_pdf_file_with_a_repairable_index_is_read(text, expected):
    content = pdf(text).rpartition(b"startxref")[0] + b"startxref\n7\n%%EOF\n"
    assert categories(letter(content, "application/pdf")) == expected


def font_program(is_truetype):
    """Return a TrueType or CFF font that has an empty glyph for each printable ASCII character."""
    builder, names = FontBuilder(1_000, isTTF=is_truetype), {code: UV2AGL[code] for code in range(32, 127)}
    glyph_names = [".notdef", *names.values()]
    builder.setupGlyphOrder(glyph_names)
    builder.setupCharacterMap(names)
    if not is_truetype:
        builder.setupCFF(
            "Sans", {}, {name: T2CharStringPen(500, None).getCharString() for name in glyph_names}, {}
        )
        return builder.font["CFF "].compile(builder.font)
    builder.setupGlyf({name: TTGlyphPen(None).glyph() for name in glyph_names})
    builder.setupHorizontalMetrics(dict.fromkeys(glyph_names, (500, 0)))
    builder.setupHorizontalHeader()
    builder.setupPost()
    builder.save(content := io.BytesIO())
    return content.getvalue()


def pdf_with_embedded_font(text, subtype):
    writer, font_file = PdfWriter(clone_from=io.BytesIO(pdf(text))), DecodedStreamObject()
    font_file.set_data(font_program(subtype == "/TrueType"))
    if subtype == "/Type1":
        font_file[NameObject("/Subtype")] = NameObject("/Type1C")
    file_key = NameObject("/FontFile2" if subtype == "/TrueType" else "/FontFile3")
    descriptor = {NameObject("/Flags"): NumberObject(4), file_key: writer._add_object(font_file)}
    font = writer.pages[0]["/Resources"]["/Font"]["/F1"]
    font[NameObject("/Subtype")] = NameObject(subtype)
    font[NameObject("/BaseFont")] = NameObject("/AAAAAA+Sans")
    font[NameObject("/FontDescriptor")] = DictionaryObject(descriptor)
    writer.write(content := io.BytesIO())
    return content.getvalue()


@pytest.mark.parametrize("subtype", ["/TrueType", "/Type1"])
@pytest.mark.parametrize(("text", "expected"), [(ORDINARY, GENERAL), (SENSITIVE, ("hiv",))])
def test_a_letter_in_an_embedded_font_is_read(subtype, text, expected):
    assert categories(letter(pdf_with_embedded_font(text, subtype), "application/pdf")) == expected


def test_every_installation_can_read_embedded_fonts():
    """The development environment has fontTools anyway, so the previous test cannot show this."""
    assert any(line.startswith("fonttools") and "extra" not in line for line in requires("consilium"))


UNREAD = {
    "an image": letter(b"\x89PNG", "image/png"),
    "a scan in a PDF file": letter(pdf(ORDINARY, b"BI /W 1 /H 1 /BPC 8 /CS /G ID x EI"), "application/pdf"),
    "a PDF page without text": letter(pdf(""), "application/pdf"),
    "a damaged PDF file": letter(pdf(ORDINARY)[:200], "application/pdf"),
    "a PDF form that cannot be decoded": letter(pdf_with_form(SENSITIVE, "/Unknown"), "application/pdf"),
    "an image in HTML": letter(f"<p>{ORDINARY}</p><img src='scan.png'>", "text/html"),
    "an image in RTF": letter(rf"{{\rtf1 {ORDINARY}{{\pict\pngblip 8950}}}}", "text/rtf"),
    "too much text": letter(ORDINARY + " " * file_text.TEXT_CHARS_MAX),
    "Polish": letter("Pacjentka leczy się z powodu choroby, która nawraca zimą."),
    "Finnish": letter("Potilaalla todettiin vaikea masennus viime keväänä."),
    "one Russian sentence": letter(f"{ORDINARY} She says: у меня депрессия."),
    "a declared language": letter(ORDINARY, language="tr"),
    "a link": letter("") | {"content": [{"attachment": {"url": "https://hospital.example/letter.pdf"}}]},
}


@pytest.mark.parametrize("name", UNREAD)
def test_an_unread_part_keeps_a_letter_restricted_until_staff_clear_it(name):
    assert categories(UNREAD[name]) == RESTRICTED
    assert categories(UNREAD[name] | {"meta": label("N")}) == GENERAL


def test_a_compressed_bomb_ends_within_the_limits():
    compressor = zlib.compressobj(1)
    stream = b"".join(compressor.compress(b"q Q " * 2**20) for _ in range(15)) + compressor.flush()
    assert categories(letter(pdf("", stream=stream), "application/pdf")) == RESTRICTED


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Denies low mood, anxiety or suicidal thoughts.", GENERAL),
        ("Denies chest pain, takes sertraline.", ("psychiatry",)),
        ("History: no diabetes, depression, asthma.", ("psychiatry",)),
        ("No improvement in her depression.", ("psychiatry",)),
        ("She no longer takes lithium.", ("psychiatry",)),
        ("No fever but low mood.", ("psychiatry",)),
        ("Suicidal thoughts? No\nDepression: yes", ("psychiatry",)),
        ("The HIV test was negative.", ("hiv",)),
        ("She is tearful and feels hopeless.", ("psychiatry",)),
        ("Sore throat for 3 days. Tonsils red, no exudate. Fluids, paracetamol.", GENERAL),
        ("She is pregnant, and takes Suboxone.", ("substance-use", "reproductive")),
    ],
)
def test_negations_and_hints(text, expected):
    assert categories(letter(text)) == expected


def test_the_visit_department_type_and_age_add_categories():
    visit = {"resourceType": "Encounter", "id": "v", "serviceType": {"coding": [{"code": "PSY"}]}}
    clinic = {"resourceType": "Organization", "id": "o", "name": "HIV clinic"}
    teenager = {"resourceType": "Patient", "birthDate": "2010-01-01"}
    assert categories(letter(ORDINARY, context={"encounter": [{"reference": "Encounter/v"}]}), visit) == (
        "psychiatry",
    )
    assert categories(letter(ORDINARY, custodian={"reference": "Organization/o"}), clinic) == ("hiv",)
    assert categories(letter(ORDINARY, author=[{"display": "Department of Psychiatry"}])) == ("psychiatry",)
    assert categories(letter(ORDINARY, author=[{"display": "Dr Angst"}])) == GENERAL
    assert categories(letter(ORDINARY, type={"coding": [{"code": "34788-0"}]})) == ("psychiatry",)
    assert categories(letter(SENSITIVE, date="2025-06-01T00:00:00Z"), teenager) == (
        "hiv",
        "adolescent-confidential",
    )


def test_a_senders_label_is_never_lowered():
    assert categories(letter(ORDINARY, meta=label("R"))) == RESTRICTED
    assert categories(letter(SENSITIVE, meta=label("R"))) == ("hiv", "restricted")
    assert categories(letter(SENSITIVE, meta=label("N"))) == ("hiv",)


def test_a_separate_file_shares_the_categories_of_its_letter():
    file = {"resourceType": "Binary", "id": "f", **attachment(ORDINARY)}
    document = letter("") | {"content": [{"attachment": {"url": "Binary/f"}}]}
    assert categories(file) == RESTRICTED
    assert categories(file, document) == categories(document, file) == GENERAL
    assert categories(file, document | {"description": "HIV review"}) == ("hiv",)
    assert categories(document, file | attachment(SENSITIVE)) == ("hiv",)


def test_an_authors_choice_applies_only_to_the_text_that_she_saw():
    text = "Her neighbour has depression."
    meta = label("N") | {
        "tag": [{"system": AUTHOR_CHOICE_SYSTEM, "code": hashlib.sha256(text.encode()).hexdigest()}]
    }
    assert categories(letter(text, meta=meta)) == GENERAL
    assert categories(letter(SENSITIVE, meta=meta)) == ("hiv",)


def converted_categories(content, resource_type):
    bundle = read_chart(content.encode(), None)
    classified = zip(bundle.entries, prepare(bundle, SCREENING).classified, strict=True)
    return [
        classification.names for entry, classification in classified if entry.resource_type == resource_type
    ]


@pytest.mark.parametrize(("text", "expected"), [(ORDINARY, GENERAL), (SENSITIVE, ("hiv",))])
@pytest.mark.parametrize("value_type", ["TX", "FT", "ED"])
def test_hl7_letters_are_screened_and_their_originals_stay_restricted(value_type, text, expected):
    value = f"^application^pdf^Base64^{base64.b64encode(pdf(text)).decode()}" if value_type == "ED" else text
    obx = f"OBX|1|{value_type}|18842-5^Report^LN||{value}||||||F"
    document, original = converted_categories(
        hl7("MDM^T02", 9, f"TXA|1|DS{'|' * 10}D1{'|' * 5}AU", obx), "DocumentReference"
    )
    assert document == expected
    assert original != GENERAL
    report = hl7("ORU^R01", 9, f"OBR|1||F1|36643-5^Chest X-ray^LN|||202603100600+0000{'|' * 18}F", obx)
    assert converted_categories(report, "DiagnosticReport") == [expected]


@pytest.mark.parametrize("visit", [f"PV1|1|I|PSY^2^1{'|' * 16}V1", f"PV1|1|I{'|' * 8}PSY{'|' * 9}V1"])
def test_an_hl7_letter_gets_the_category_of_its_ward_or_service(visit):
    message = hl7(
        "MDM^T02",
        9,
        visit,
        f"TXA|1|DS{'|' * 10}D1{'|' * 5}AU",
        f"OBX|1|TX|18842-5^Report^LN||{ORDINARY}||||||F",
    )
    assert converted_categories(message, "DocumentReference")[0] == ("psychiatry",)


@pytest.mark.parametrize(("text", "expected"), [(ORDINARY, GENERAL), (SENSITIVE, ("hiv",))])
def test_the_narrative_of_a_cda_document_is_screened(text, expected):
    document = f"""<ClinicalDocument xmlns="urn:hl7-org:v3"><id root="1.2.3" extension="1"/>
    <code code="18842-5" codeSystem="2.16.840.1.113883.6.1"/><title>Discharge summary</title>
    <effectiveTime value="20260310"/><confidentialityCode code="N" codeSystem="2.16.840.1.113883.5.25"/>
    <recordTarget><patientRole><id root="1.2.3.4" extension="7"/><patient><name><given>Nora</given>
    <family>Gale</family></name><birthTime value="19810412"/></patient></patientRole></recordTarget>
    <component><structuredBody><component><section><title>Course</title><text>{text}</text></section></component>
    </structuredBody></component></ClinicalDocument>"""
    assert converted_categories(document, "Composition") == [expected]


def test_an_unfinished_tag_is_read_in_linear_time():
    assert categories(letter("<" + "a" * (file_text.MARKUP_BYTES_MAX - 1), "text/html")) == RESTRICTED


@pytest.mark.parametrize(
    ("repeats", "operators", "expected"),
    [
        (10, b"q 120 0 0 50 40 730 cm /Logo Do Q", GENERAL),
        (
            10,
            b"q 1 0 0 1 0 700 cm q 120 0 0 50 40 30 cm /Logo Do Q Q q 600 0 0 40 0 0 cm /Logo Do Q",
            GENERAL,
        ),
        (10, b"q 120 0 0 50 40 400 cm /Logo Do Q", RESTRICTED),
        (10, b"q 600 0 0 800 0 0 cm /Logo Do Q", RESTRICTED),
        (1, b"q 120 0 0 50 40 730 cm /Logo Do Q", RESTRICTED),
    ],
)
def test_only_an_image_in_the_header_or_footer_of_a_text_page_is_a_logo(repeats, operators, expected):
    content = pdf(f"{ORDINARY} " * repeats, operators, has_image=True)
    assert categories(letter(content, "application/pdf")) == expected


@pytest.mark.parametrize(
    ("text", "content_type", "expected"),
    [
        ("She takes Bik\ntarvy daily.", "text/plain", ("hiv",)),
        ("<p>She takes <span>Bik</span><span>tarvy</span> daily.</p>", "text/html", ("hiv",)),
        ("<p>She takes the <b>drug</b>Biktarvy daily.</p>", "text/html", ("hiv",)),
        ("She has been\n living with\n a positive \nresult for H\nIV for years", "text/plain", ("hiv",)),
        (
            "She is tearful, and feels her family would be better o\ufb00 without her.",
            "text/plain",
            ("psychiatry",),
        ),
        ("The ECG shows ST depression\nin the lateral leads.", "text/plain", GENERAL),
        ("She is allergic to penicillin G benzathine, which causes hives.", "text/plain", GENERAL),
        ("She had benzathine penicillin 2.4 million units.", "text/plain", ("reproductive",)),
    ],
)
def test_divided_words_and_a_penicillin_allergy(text, content_type, expected):
    assert categories(letter(text, content_type)) == expected


def report_categories(finding, *segments, code="36643-5^Chest X-ray^LN"):
    lines = ["The heart is of normal size, and the lungs are clear.", "There is no effusion."] * 2 + [finding]
    order = f"OBR|1||F1|{code}|||202603100600+0000{'|' * 18}F"
    results = [f"OBX|{number}|TX|{code}||{line}||||||F" for number, line in enumerate(lines, 1)]
    message = hl7("ORU^R01", 9, *segments, order, *results)
    return converted_categories(message, "Observation") + converted_categories(message, "DiagnosticReport")


def test_the_text_of_an_oru_report_is_screened_as_a_letter():
    assert (
        report_categories("She said that her husband did this, and is afraid to go home.")
        == [("violence",)] * 2
    )
    assert report_categories("Safeguarding concerns: No.") == [GENERAL] * 2
    assert report_categories("У пациентки депрессия.")[0] == RESTRICTED
    assert report_categories(ORDINARY, f"PV1|1|I|PSY^2^1{'|' * 16}V1") == [("psychiatry",)] * 2


def test_the_reason_for_a_visit_does_not_hide_a_laboratory_report():
    message = hl7(
        "ORU^R01",
        9,
        f"PV1|1|I|PSY^2^1{'|' * 16}V1",
        "PV2|||^Depression",
        f"OBR|1||F1|2823-3^Potassium^LN|||202603100600+0000{'|' * 18}F",
        "OBX|1|NM|2823-3^Potassium^LN||6.9|mmol/L|||||F",
    )
    assert converted_categories(message, "DiagnosticReport") == [GENERAL]


ORDINARY_WORDING = [
    "LUNGS: Clear.\nPSYCHIATRIC: He is oriented, and his affect is appropriate.",
    "Psychiatric\nAlert and oriented x3. Normal mood and affect.\n\nPlan: rest and fluids.",
    "- Psych: No depression or anxiety. Skin: There is a rash on the left arm.",
    "Drug use: none.\n\nShe is a teacher.",
    "Er hatte eine Pneumonie. Psychischer Befund: wach und zu allen Qualitäten orientiert.",
    "He does not smoke cigars or use illicit drugs.",
    "She denies any suicidal ideations.",
    "There is no family history of polycystic kidney disease.",
    "He was born after a normal pregnancy by vaginal delivery.",
    "We discussed the operation, and its risks of bleeding, incontinence and impotence.",
    "We talked about cessation aids.",
    "Die Patientin hat die Tabletten regelmäßig genommen.",
    "Es wurde eine Substitutionstherapie mit L-Thyroxin begonnen.",
    "Bindehaut reizfrei, Hornhaut glatt, Vorderkammer tief, Linse getrübt, Papille randscharf, Makula trocken.",
    "El paciente refiere molestias en la rodilla.",
]
SENSITIVE_WORDING = [
    "PSYCHIATRIC: He is not oriented, and his affect is flat.",
    "Psychiatric: No insight.",
    "Psychiatric:\n\nShe is alert, but hears her dead mother.",
    "We referred her to psychiatry\nShe is alert and oriented.",
    "Alcohol abuse: She is well.",
    "Psychischer Befund: nicht orientiert.",
    "There is no family history of Huntington's disease but she tested positive.",
    "He has impotence, and we discussed the risks of bleeding.",
    "She was born in Leeds, and is pregnant.",
    "He was afraid of developing aids.",
    "Die Substitutionstherapie wird fortgesetzt.",
    "No family history of note, HIV positive since 2010.",
    "No family history of heart disease and on methadone.",
    "She was born in Somalia and this is her first pregnancy.",
    "Birth history: two caesarean sections, one vaginal delivery.",
    "Complications: wound infection, erectile dysfunction.",
    "She is at risk of bleeding because of her infertility treatment.",
    "Psychiatric:\nAlert and oriented.\nMood: low\nAffect: flat\nInsight: poor",
    "Psychiatry review: patient is calm and cooperative.",
    "Substance abuse: No change.",
    "Substitutionstherapie mit Methadon, zusätzlich Vitamin D.",
    "Past medical history aids, hypertension.",
    "He has longstanding aids.",
    "Diagnosis: s c h i z o p h r e n i a",
]


def test_a_heading_or_a_routine_phrase_is_judged_by_its_context():
    assert [text for text in ORDINARY_WORDING if categories(letter(text)) != GENERAL] == []
    assert [text for text in SENSITIVE_WORDING if categories(letter(text)) in (GENERAL, RESTRICTED)] == []


@pytest.mark.parametrize(
    "text",
    [
        f"{ORDINARY} Patienten har varit nedstämd och gråter ofta.",
        f"{ORDINARY}\nHan drikker for meget om aftenen",
        f"{ORDINARY} Pacjent Jest Zakażony Wirusem I Leczy Się Z Powodu Choroby.",
        "PACJENTKA LECZY SIĘ Z POWODU CHOROBY",
        "Wkh sdwlhqw zdv wuhdwhg iru vfklcrskuhqld dqg zhqw krph",
    ],
)
def test_a_sentence_in_another_language_is_unread(text):
    assert categories(letter(text)) == RESTRICTED


def rtf(text):
    return r"{\rtf1\ansi\ansicpg1252{\fonttbl\f0 Arial;}\f0\pard " + text.replace("ä", r"\'e4") + r"\par}"


def escaped(text):
    return text.replace("\\", "\\E\\")


def encoded(content):
    return attachment(content)["data"]


WRAPPINGS = {
    "RTF in FT": lambda text: [("FT", escaped(rtf(text)))],
    "RTF in UTF-8": lambda text: [("FT", escaped(rf"{{\rtf1\ansi {text}}}"))],
    "RTF in two lines": lambda text: [("TX", escaped(rtf(text)[:60])), ("TX", escaped(rtf(text)[60:]))],
    "RTF for each line": lambda text: [("TX", escaped(rtf("Thank you."))), ("TX", escaped(rtf(text)))],
    "RTF without a type": lambda text: [("", f"^^rtf^^{escaped(rtf(text))}")],
    "RTF in ED": lambda text: [("ED", f"^TEXT^plain^Base64^{encoded(rtf(text))}")],
    "RTF in Base64 in TX": lambda text: [("TX", encoded(rtf(text)))],
    "HTML in TX": lambda text: [("TX", f"<html><body><p>{text}</p></body></html>")],
    "PDF without an encoding": lambda text: [("ED", f"^^^^{encoded(pdf(text.replace('ä', 'ae')))}")],
    "PDF in lines of TX": lambda text: [
        ("TX", line) for line in textwrap.wrap(encoded(pdf(text.replace("ä", "ae"))), 200)
    ],
    "PDF in TX": lambda text: [("TX", encoded(pdf(text.replace("ä", "ae"))))],
}


@pytest.mark.parametrize("wrapping", WRAPPINGS)
@pytest.mark.parametrize(
    "header", ["OBR|1||R1|11488-4^Note^LN|||202701020800+0000", "TXA|1|11488-4^Note^LN||||||||||D1"]
)
def test_a_letter_has_the_same_categories_in_every_wrapping(wrapping, header):
    for text, expected in (("Es besteht eine Alkoholabhängigkeit.", {"substance-use"}), (ORDINARY, set())):
        lines = [
            f"MSH|^~\\&|HIS|North|||20270102090000+0000||{'ORU^R01' if 'OBR' in header else 'MDM^T02'}|1|P|2.5.1",
            "PID|1||81221^^^&2.999.7.2&ISO^MR||Quillon^Ada||19610412|F",
            header,
            *(
                f"OBX|{number}|{data_type}|11488-4^Note^LN||{value}||||||F"
                for number, (data_type, value) in enumerate(WRAPPINGS[wrapping](text), 1)
            ),
        ]
        prepared = prepare(read_chart("\r".join(lines).encode()), SCREENING)
        converted = [
            (payload, result)
            for payload, result in zip(prepared.payloads, prepared.classified, strict=True)
            if ORIGINAL_TITLE.encode() not in payload.raw
        ]
        assert {name for _, result in converted for name in result.names} - {"general"} == expected
        assert len(converted) > 1
        assert not any(marker in payload.raw for payload, _ in converted for marker in (b"rtf1", b"<body"))


@pytest.mark.parametrize("table", [SCREENING, network_table()])
def test_rtf_in_a_laboratory_results_text_is_decoded(table):
    result = {"resourceType": "Observation", "category": [{"coding": [{"code": "laboratory"}]}]}
    assert categories(result | {"valueString": rtf("Alkoholabhängigkeit")}, table=table) == ("substance-use",)


@pytest.mark.parametrize(
    "destination", [r"\*\ffl", r"\*\docvar", r"\*\unheardof", r"\xe", r"\*\mailmerge", r"\sv"]
)
def test_each_rtf_destination_with_text_is_read(destination):
    assert categories(letter(rtf(f"{ORDINARY}{{{destination} HIV}}"))) == ("hiv",)


def test_an_institution_approves_a_logo_by_its_hash():
    with_logo = letter(rtf(rf"{ORDINARY}{{\*\shppict{{\pict{{\*\picprop x}}\pngblip\picw1 8950}}}}"))
    signed = letter(pdf(ORDINARY, b"q 50 0 0 20 50 400 cm /Logo Do Q", has_image=True))
    hashes = [hashlib.sha256(image).hexdigest() for image in (b"\x89P", b"x")]
    table = extended_table(json.dumps({"version": 1, "approved_images": hashes}).encode()).with_screening(
        True
    )
    for document, image_hash in zip((with_logo, signed), hashes, strict=True):
        (result,) = classify([SourcedResource(None, document)], SCREENING)
        assert (result.names, image_hash in result.reasons[0].because) == (RESTRICTED, True)
        assert categories(document, table=table) == GENERAL


def test_a_file_is_read_again_after_a_timeout(monkeypatch):
    document = letter(pdf("The machine was busy, so please stop ramipril."))
    with monkeypatch.context() as patches:
        patches.setattr(file_text, "READER_TIMEOUT_S", 0)
        assert categories(document) == RESTRICTED
    assert categories(document) == GENERAL


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (r"{\rtf1 10{\super 5} CFU}", "10^5 CFU"),
        ("<p>10<sup>5</sup> CFU</p><p>K &lt;3</p>", "10^5 CFU\nK <3"),
        (r"{\rtf1 {\field{\*\fldinst MERGEFIELD K}{\fldrslt 6.9}}{\*\txfielddata 0A0B}}", "6.9"),
        ("See C:\\temp {1}\nNext line\n{\\rtf1 Normal}", "See C:\\temp {1}\nNext line\n\nNormal"),
        (r"{\rtf1 Give {\deleted 5}{\revised 2} mg}", None),
        (r"{\rtf1 Give {\strike 5} 2 mg}", None),
        ("<p>Potassium <LLN and creatinine >ULN</p>", None),
        ("<p>Status <input value='HIV positive'></p>", None),
        ("<p><s>5</s> 2 mg</p>", None),
        ("PHA+CEFOTAXIME+GENT", None),
        ("<b>No</b> growth", "No growth"),
        ("Count: 10<sup>5</sup> CFU<br>E. coli", "Count: 10^5 CFU\nE. coli"),
        ("Give <s>5</s> 2 mg", None),
        ("<b>Potassium</b> <normal>", None),
        ("<5", None),
        ("a<b", None),
        ("<normal>", None),
    ],
)
def test_markup_goes_only_if_the_meaning_stays(source, expected):
    assert file_text.plain_text(source) == (expected or source)


def test_an_undeclared_file_or_an_empty_recognition_stays_restricted():
    assert (
        categories(letter(f"<table>{ORDINARY}</table><img src='a.png'>", "application/octet-stream"))
        == RESTRICTED
    )
    image = {"url": "image", "valueIdentifier": {"value": hashlib.sha256(b"\x89PNG").hexdigest()}}
    extension = {"url": "urn:consilium:recognised-text", "extension": [image]}
    assert categories(letter(b"\x89PNG", "image/png", extension=[extension])) == RESTRICTED
