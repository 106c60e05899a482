"""Recognise the files of a moved study that still name the wrong patient.

For example, staff move a CT study from Ada's chart to Eva's. Its files are unchanged, so an archive that retrieved them
would file them under Ada again. The gateway holds those files, and shows their attributes with Eva's details.
"""

from __future__ import annotations

from consilium.formats.dicom import attributes as tags
from consilium.formats.dicom.attributes import Attributes
from consilium.formats.dicom.imaging_study import study_attributes
from consilium.formats.dicom.layout import Elements
from consilium.formats.fhir.values import parts, text
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.ingest.validation.sender_addresses import FIRST_VERSION


def was_moved(chart: OpenChart, study: Entry) -> bool:
    """Return whether an ImagingStudy came from another chart."""
    return any(
        FIRST_VERSION.encode() in version.original
        for version in (study, *chart.versions(study.type, study.id))
    )


def right_patient(chart: OpenChart, study: Entry, attributes: Attributes) -> Elements | None:
    """Return the chart's patient as DICOM attributes, or None if a file with these attributes already names her."""
    patients = [entry.resource for entry in chart.of_types(["Patient"])]
    numbers = {
        text(number.get("value")) for patient in patients for number in parts(patient.get("identifier"))
    }
    birth_dates = {text(patient.get("birthDate")) for patient in patients} - {""}
    birth_date = tags.date_of(attributes, tags.BIRTH_DATE)
    has_her_number = tags.text_of(attributes, tags.PATIENT_ID) in {chart.patient.hex(), *numbers} - {""}
    if has_her_number and (not (birth_date and birth_dates) or birth_date in birth_dates):
        return None
    main_patient = next((patient for patient in patients if patient.get("id") == chart.patient.hex()), {})
    details = study_attributes([study.resource], main_patient)
    return tags.selected(details, {tags.PATIENT_NAME, tags.BIRTH_DATE, tags.SEX}) | {
        tags.PATIENT_ID: tags.element("LO", chart.patient.hex())
    }
