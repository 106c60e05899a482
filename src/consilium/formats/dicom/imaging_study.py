"""Describe a study as a FHIR ImagingStudy, and read a study's attributes back from one.

Source: FHIR R4 imagingstudy-mappings.html#dicom.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.formats.dicom import attributes as tags
from consilium.formats.dicom.attributes import Attributes, element, text_of
from consilium.formats.dicom.layout import UID_SYSTEM, Elements, uid_of
from consilium.formats.fhir.values import parts, text

MODALITIES_IN_STUDY: Final = "00080061"
_LOCAL_TIME: Final = "urn:consilium:dicom-study-time"
"""The extension for a study's time. FHIR allows a time in `started` only with a time zone, which most files lack."""
_ACCESSION: Final = {"coding": [{"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "ACSN"}]}
_STUDY_ID: Final = {"text": "Study ID"}
_TIME: Final = re.compile(r"([01][0-9]|2[0-3]):?([0-5][0-9])?:?([0-5][0-9])?")
_ZONE: Final = re.compile(r"([+-](?:0[0-9]|1[0-3]))([0-5][0-9])")


def new_study(attributes: Attributes) -> dict[str, Any]:
    """Return an ImagingStudy without a subject and without series, from the attributes of one instance."""
    started = tags.date_of(attributes, tags.STUDY_DATE)
    time_match = _TIME.match(text_of(attributes, tags.STUDY_TIME))
    time = ":".join(time_match.groups("00")) if time_match else ""
    if started and time and (zone := _ZONE.fullmatch(text_of(attributes, tags.TIME_ZONE))):
        started += f"T{time}{zone[1]}:{zone[2]}"
    numbers = [
        {"type": number_type, "value": value}
        for number_type, tag in ((_ACCESSION, tags.ACCESSION_NUMBER), (_STUDY_ID, tags.STUDY_ID))
        if (value := text_of(attributes, tag))
    ]
    visit_number = text_of(attributes, tags.ADMISSION_ID)
    referrer = text_of(attributes, tags.REFERRING_PHYSICIAN).strip("^").replace("^", ", ")
    return _present(
        resourceType="ImagingStudy",
        extension=time and [{"url": _LOCAL_TIME, "valueTime": time}],
        identifier=[
            {"system": UID_SYSTEM, "value": f"urn:oid:{text_of(attributes, tags.STUDY_UID)}"},
            *numbers,
        ],
        status="available",
        encounter=visit_number and {"identifier": {"value": visit_number}},
        started=started,
        basedOn=[{"identifier": {"value": number}} for number in tags.order_numbers(attributes)],
        referrer=referrer and {"display": referrer},
        procedureCode=tags.concepts_of(attributes, tags.PROCEDURE_CODES),
        description=text_of(attributes, tags.STUDY_DESCRIPTION),
    )


def with_series(
    study: Mapping[str, Any], attributes_by_series: Mapping[str, Attributes], added_counts: Counter[str]
) -> dict[str, Any]:
    """Return an ImagingStudy with more series, or with more instances in its series."""
    series_by_uid = {series["uid"]: series for series in study.get("series", ())}
    for uid, attributes in attributes_by_series.items():
        body_part = text_of(attributes, tags.BODY_PART)
        series_by_uid[uid] = _present(
            uid=uid,
            number=tags.number_of(attributes, tags.SERIES_NUMBER),
            modality={"system": tags.DICOM_CODES, "code": text_of(attributes, tags.MODALITY) or "OT"},
            description=text_of(attributes, tags.SERIES_DESCRIPTION),
            numberOfInstances=series_by_uid.get(uid, {}).get("numberOfInstances", 0) + added_counts[uid],
            bodySite=body_part and {"display": body_part},
        )
    all_series = sorted(series_by_uid.values(), key=lambda series: series.get("number", 0))
    return {
        **study,
        "modality": list(
            {series["modality"].get("code"): series["modality"] for series in all_series}.values()
        ),
        "numberOfSeries": len(all_series),
        "numberOfInstances": sum(series.get("numberOfInstances", 0) for series in all_series),
        "series": all_series,
    }


def study_attributes(resources: Sequence[Mapping[str, Any]], patient: Mapping[str, Any]) -> Elements:
    """Return the attributes that a search gives for the ImagingStudy resources of one study, and their Patient."""
    study = resources[0]
    all_series = [series for resource in resources for series in parts(resource.get("series"))]
    modalities = {
        text(coding.get("code")) for series in all_series for coding in parts(series.get("modality"))
    }
    counts = [series.get("numberOfInstances") for series in all_series]
    times = (
        part.get("valueTime") for part in parts(study.get("extension")) if part.get("url") == _LOCAL_TIME
    )
    names = (
        "^".join([text(name.get("family")), *map(text, name.get("given", ())[:2])]) or text(name.get("text"))
        for name in list(parts(patient.get("name")))[:1]
    )
    referrers = (
        text(referrer.get("display")).replace(", ", "^") for referrer in parts(study.get("referrer"))
    )

    def numbers(number_type: Mapping[str, Any]) -> list[str]:
        identifiers = parts(study.get("identifier"))
        return [
            text(identifier.get("value"))
            for identifier in identifiers
            if identifier.get("type") == number_type
        ]

    return {
        tags.STUDY_DATE: element("DA", _date(study.get("started"))),
        tags.STUDY_TIME: element("TM", *(text(time).replace(":", "") for time in times)),
        tags.ACCESSION_NUMBER: element("SH", *numbers(_ACCESSION)),
        MODALITIES_IN_STUDY: element("CS", *sorted(modalities)),
        tags.REFERRING_PHYSICIAN: element("PN", *({"Alphabetic": name} for name in referrers)),
        tags.STUDY_DESCRIPTION: element("LO", text(study.get("description"))),
        tags.PATIENT_NAME: element("PN", *({"Alphabetic": name} for name in names)),
        tags.BIRTH_DATE: element("DA", _date(patient.get("birthDate"))),
        tags.SEX: element(
            "CS", *(sex for sex, gender in tags.GENDERS.items() if gender == patient.get("gender"))
        ),
        tags.STUDY_UID: element("UI", uid_of(study)),
        tags.STUDY_ID: element("SH", *numbers(_STUDY_ID)),
        "00201206": element("IS", len({text(series.get("uid")) for series in all_series})),
        "00201208": element("IS", sum(count for count in counts if isinstance(count, int))),
    }


def _date(fhir_date: object) -> str:
    digits = text(fhir_date).partition("T")[0].replace("-", "")
    return digits if len(digits) == len("YYYYMMDD") else ""


def _present(**elements: Any) -> dict[str, Any]:
    return {name: value for name, value in elements.items() if value not in (None, "", [])}
