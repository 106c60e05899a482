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
        ("US", "", ["restricted"]),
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
