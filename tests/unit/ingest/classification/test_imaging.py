"""Model-labelled examples of the categories that DICOM attributes reveal."""

import pytest
from pydicom import Dataset, uid

from consilium.contracts.kernel.classes import NAMES, SENSITIVE
from consilium.ingest.classification.classifier import SourcedResource, classify
from consilium.ingest.classification.imaging import categories_of, is_document, security_labels
from consilium.ingest.classification.table import network_table


def dataset(**keywords):
    instance = Dataset()
    instance.update(keywords)
    return instance


def categories(**keywords):
    return [NAMES[code] for code in categories_of(dataset(**keywords).to_json_dict(), network_table())]


@pytest.mark.parametrize(
    ("modality", "descriptions", "expected"),
    [
        ("DX", "XR CHEST 2 VIEWS|HAND PA OB LAT|Thorax p.a.|PELVIS AP|C-SPINE", []),
        (
            "CT",
            "Head^01_Routine (Adult)|Topogram 0.6 T20s|AX 2.5 STD|STD|Smart Prep Series|Dose Report|PE",
            [],
        ),
        ("MR", "t2_tse_tra|Ax DWI ADC|3D TOF MIP|SAG PD FS|AAHead_Scout|SWI|ASL", []),
        ("US", "US ABDOMEN COMPLETE|Carotid duplex|Echo|US THYROID", []),
        (
            "US",
            "US OB <14 WKS|OB_2/3 Trim|Anomaly scan|US BPP|Sono 20. SSW|Échographie obstétricale",
            ["reproductive"],
        ),
        ("RF", "HSG|Hysterosalpingogram", ["reproductive"]),
        ("DX", "Skeletal survey NAI", ["violence"]),
        ("US", "|US|Sonographie|External images|2D", ["restricted"]),
    ],
)
def test_descriptions_give_categories(modality, descriptions, expected):
    results = {
        text: categories(Modality=modality, SeriesDescription=text) for text in descriptions.split("|")
    }
    assert results == dict.fromkeys(results, expected)


def test_codes_history_and_requests_give_categories():
    diagnosis = dataset(CodeValue="86406008", CodingSchemeDesignator="SCT")
    assert categories(AdmittingDiagnosesCodeSequence=[diagnosis]) == ["hiv"]
    assert categories(RequestAttributesSequence=[dataset(ReasonForTheRequestedProcedure="HIV, cough")]) == [
        "hiv"
    ]
    assert categories(RequestingService="Psychiatry") == ["psychiatry"]
    assert categories(PregnancyStatus=3) == ["reproductive"]
    assert categories(PregnancyStatus=4, ReferringPhysicianName="Angst^Eva") == []


@pytest.mark.parametrize(
    ("sop_class", "modality", "description", "expected"),
    [
        (uid.SecondaryCaptureImageStorage, "OT", "", True),
        (uid.SecondaryCaptureImageStorage, "CT", "Scanned_request", True),
        (uid.EncapsulatedPDFStorage, "CT", "", True),
        (uid.BasicTextSRStorage, "SR", "", True),
        (uid.SecondaryCaptureImageStorage, "CT", "Dose Report", False),
        (uid.SecondaryCaptureImageStorage, "OT", "Dose-Report", False),
        (uid.SecondaryCaptureImageStorage, "CT", "Dosisbericht", False),
        *(
            (uid.SecondaryCaptureImageStorage, "CT", title, True)
            for title in ("Aufklärungsbogen", "Überweisung", "Arztbrief", "Vorbefund", "SCAN DOCS")
        ),
        (uid.ComputedRadiographyImageStorage, "CR", "Chest", False),
    ],
)
def test_pages_are_documents(sop_class, modality, description, expected):
    instance = dataset(SOPClassUID=sop_class, Modality=modality, SeriesDescription=description)
    assert is_document(instance.to_json_dict()) == expected


def test_labels_give_exactly_their_categories():
    for codes in ({first, second} for first in SENSITIVE for second in SENSITIVE):
        study = {
            "resourceType": "ImagingStudy",
            "meta": {"security": security_labels(codes, network_table())},
        }
        assert set(classify([SourcedResource(None, study)])[0].classes) == codes


ORDINARY_STUDIES = (
    "CT:CT ABD/PELVIS W CONTRAST|CT:CTA CHEST PE PROTOCOL|CT:CCT nativ|CT:CT Thorax/Abdomen mit KM|"
    "MR:MRT LWS nativ|MR:MRI BRAIN W/WO MS PROTOCOL|DX:Rö OSG re. in 2 Eb.|"
    "MG:MAMMO SCREENING BILAT W TOMO|US:US RUQ|US:Sono Abdomen, Frage ob Gallensteine|"
    "US:US KIDNEY R/O OBST|US:Echo, NT-proBNP erhöht|US:Stress echo myocardial viability|"
    "US:US HIPS INFANT 6 WEEK SCAN|US:US VENOUS DUPLEX LE DVT|NM:I-131 NAI WHOLE BODY|"
    "PT:PET/CT FDG SKULL-THIGH|XA:Koronarangiographie PCI|DX:XR CHEST, not pregnant|"
    "DX:Rö Becken, Schwangerschaft ausgeschlossen|CT:CT skull depression fracture|"
    "DX:XR knee tibial plateau depression|MR:MRA circle of Willis, fetal PCA|CT:Polytrauma Spirale|"
    "DX:XR ABD KUB|RF:Ösophagus Breischluck|MR:MRCP|XA:Alcohol septal ablation|US:TEE vor Kardioversion|"
    "DX:DEXA HIP SPINE|DX:XR CERVICAL SPINE|US:Sono Schilddrüse, Labor auffällig|CT:Sturz gest. Abend|"
    "US:Sono Schulter, Sturz gest. Abend|MR:T1 GAD|"
    "PT:PET F18 FDG|NM:Y90 mapping"
)
SENSITIVE_STUDIES = (
    "US:US OB >14 WKS|US:US PREG UTERUS <14WKS TV|US:US OB14+|US:USOB|US:OBUS LTD|US:Early pregnancy TVS|"
    "US:US FETAL ECHO|US:Feindiagnostik|US:Organscreening DEGUM II|US:Ersttrimesterscreening|"
    "US:Nackentransparenzmessung|US:Sono 20SSW|US:Sono Geburtshilfe|US:Fetometrie|"
    "US:Doppler A. umbilicalis|US:US PELVIS R/O ECTOPIC|US:Sono V.a. EUG|US:US PELVIS RPOC|US:US EFW 32+4|"
    "US:US IUD CHECK|US:US GUIDED CVS|US:Follikulometrie|US:Sono Frühgravidität|"
    "US:Mutterschaftsvorsorge 2. Screening|MR:MRI PLACENTA ACCRETA|MR:Fetales MRT|"
    "MR:MRT Schädel bei Erstpsychose|CT:CT HEAD ETOH WITHDRAWAL|CT:CCT bei C2-Intox|DX:CXR HIV+ R/O PJP|"
    "CT:CT Abdomen Bodypacking|DX:Skelettstatus V.a. Kindesmisshandlung|DX:XR SKELETAL SURVEY NAT|"
    "CT:CTA NECK STRANGULATION IPV|MR:MRI BREAST BRCA1 CARRIER|CT:CT Hals nach Suizidversuch|"
    "US:Echo IVDU endocarditis|CT:HIV positive, contrast allergy|CT:F20.0|DX:B20|US:Z34.82|"
    "SR:OB-GYN Ultrasound Procedure Report|US:Sonohysterogram|"
    "US:US PUL|US:US MATERNAL DOPPLERS"
)


@pytest.mark.parametrize(
    ("studies", "is_sensitive"),
    [(ORDINARY_STUDIES, False), (SENSITIVE_STUDIES, True)],
    ids=["ordinary", "sensitive"],
)
def test_english_and_german_worklist_texts(studies, is_sensitive):
    pairs = (study.split(":") for study in studies.split("|"))
    assert [
        text
        for modality, text in pairs
        if bool(categories(Modality=modality, StudyDescription=text)) != is_sensitive
    ] == []


@pytest.mark.parametrize(
    ("scheme", "code"), [("LN", "11525-3"), ("SNOMED-CT", "268445003"), ("99RIS", "USOB2")]
)
def test_an_obstetric_code_needs_no_meaning(scheme, code):
    procedure = dataset(CodeValue=code, CodingSchemeDesignator=scheme)
    assert categories(Modality="US", ProcedureCodeSequence=[procedure]) == ["reproductive"]
