"""Generate CT studies of a drawn chest phantom. This module needs the extra `imaging`."""

from __future__ import annotations

import hashlib
import io
import math
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import numpy as np
from PIL import Image, ImageDraw
from pydicom import Dataset, FileMetaDataset
from pydicom.uid import CTImageStorage, ExplicitVRLittleEndian

_BOUNDARY: Final = "synthetic-study-5f0c1e7a9b3d"
STOW_TYPE: Final = f'multipart/related; type="application/dicom"; boundary={_BOUNDARY}'
_AIR, _LUNG, _FAT, _MUSCLE, _BLOOD, _BONE = 24, 220, 930, 1070, 1220, 1750
"""The stored values of the tissues, which are Hounsfield units plus 1,024."""
_FIELD_MM: Final = 360


def study_uid(seed: int = 0) -> str:
    """Return the Study Instance UID that `generate_study` uses for a seed."""
    return f"2.25.{int.from_bytes(hashlib.sha256(f'study {seed}'.encode()).digest()[:16])}"


def generate_study(
    patient: Mapping[str, Any],
    images: int = 1,
    size: int = 256,
    seed: int = 0,
    frames: int = 1,
    **keywords: Any,
) -> Iterator[bytes]:
    """Yield the DICOM files of one series. The same arguments give the same bytes.

    Args:
        patient: A FHIR Patient. Its first identifier, or else its id, becomes the Patient ID.
        images: The number of files.
        size: The rows and columns of each frame. A pixel has two bytes.
        seed: The seed of the UIDs and the noise.
        frames: The number of frames in each file.
        keywords: Attributes that replace the defaults, such as `SeriesNumber=2`.
    """
    series_uid = f"{study_uid(seed)}.{keywords.get('SeriesNumber', 1)}"
    noise = np.random.default_rng(seed).integers(0, 16, (size, size), dtype=np.uint16)
    dataset = Dataset()
    dataset.update(_patient_attributes(patient) | _series_attributes(size))
    dataset.update({"StudyInstanceUID": study_uid(seed), "SeriesInstanceUID": series_uid})
    dataset.update({"FrameOfReferenceUID": f"{series_uid}.0", "AccessionNumber": f"A{seed % 10**9:06}"})
    if frames > 1:
        dataset.NumberOfFrames = frames
    for position in range(images):
        depths = ((position * frames + frame + 0.5) / (images * frames) for frame in range(frames))
        dataset.PixelData = b"".join(
            (_slice(size, depth) + noise).astype("<u2").tobytes() for depth in depths
        )
        dataset.SOPInstanceUID, dataset.InstanceNumber = f"{series_uid}.{position + 1}", position + 1
        dataset.ImagePositionPatient = [-_FIELD_MM / 2, -_FIELD_MM / 2, round(-300 * position / images, 3)]
        dataset.update(keywords)
        dataset.file_meta = FileMetaDataset()
        dataset.file_meta.TransferSyntaxUID = ExplicitVRLittleEndian
        file = io.BytesIO()
        dataset.save_as(file, enforce_file_format=True)
        yield file.getvalue()


def stow_body(files: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the chunks of a STOW-RS request, whose media type is STOW_TYPE."""
    for file in files:
        yield from (f"--{_BOUNDARY}\r\nContent-Type: application/dicom\r\n\r\n".encode(), file, b"\r\n")
    yield f"--{_BOUNDARY}--\r\n".encode()


def _patient_attributes(patient: Mapping[str, Any]) -> dict[str, Any]:
    identifier, name = patient.get("identifier", [{}])[0], patient.get("name", [{}])[0]
    return {
        "SpecificCharacterSet": "ISO_IR 192",
        "PatientID": identifier.get("value") or patient["id"],
        "IssuerOfPatientID": identifier.get("system", "").removeprefix("urn:oid:"),
        "PatientName": "^".join([name.get("family", ""), *name.get("given", [])[:2]]),
        "PatientBirthDate": patient.get("birthDate", "").replace("-", ""),
        "PatientSex": {"female": "F", "male": "M"}.get(patient.get("gender", ""), ""),
    }


def _series_attributes(size: int) -> dict[str, Any]:
    return {
        "SOPClassUID": CTImageStorage,
        "ImageType": ["ORIGINAL", "PRIMARY", "AXIAL"],
        "Modality": "CT",
        "StudyDate": "20240305",
        "StudyTime": "101500",
        "StudyDescription": "CT chest",
        "SeriesDescription": "Axial, drawn phantom",
        "SeriesNumber": 1,
        "BodyPartExamined": "CHEST",
        "ImageOrientationPatient": [1, 0, 0, 0, 1, 0],
        "PixelSpacing": [round(_FIELD_MM / size, 4)] * 2,
        "Rows": size,
        "Columns": size,
        "SamplesPerPixel": 1,
        "PhotometricInterpretation": "MONOCHROME2",
        "BitsAllocated": 16,
        "BitsStored": 12,
        "HighBit": 11,
        "PixelRepresentation": 0,
        "RescaleIntercept": -1024,
        "RescaleSlope": 1,
        "WindowCenter": -100,
        "WindowWidth": 1600,
    }


def _slice(size: int, depth: float) -> Any:
    """Draw the chest at a depth between 0 (the shoulders) and 1 (the diaphragm)."""
    image = Image.new("I", (size, size), _AIR)
    drawing = ImageDraw.Draw(image)

    def ellipse(tissue: int, x: float, y: float, half_width: float, half_height: float) -> None:
        corners = (x - half_width, y - half_height, x + half_width, y + half_height)
        drawing.ellipse([(corner + 1) * size / 2 for corner in corners], tissue)

    lung_scale, heart_scale = 0.55 + 0.45 * math.sin(math.pi * depth), math.sin(math.pi * depth**1.5)
    ellipse(_FAT, 0, 0, 0.92, 0.68)
    ellipse(_MUSCLE, 0, 0, 0.85, 0.61)
    for side in (-1, 1):
        ellipse(_LUNG, side * 0.39, 0, 0.3 * lung_scale, 0.42 * lung_scale)
        for vessel in range(14):
            angle, distance = 2.4 * vessel + 2 * depth + side, lung_scale * (0.06 + 0.014 * vessel)
            ellipse(
                _MUSCLE,
                side * 0.39 + distance * math.cos(angle),
                1.4 * distance * math.sin(angle),
                0.008,
                0.008,
            )
        for rib in range(6):
            angle = (rib + 4 * depth % 1 - 3) * 0.42
            ellipse(_BONE, side * 0.78 * math.cos(angle), 0.54 * math.sin(angle), 0.03, 0.03)
    ellipse(_BLOOD, 0.08, -0.16, 0.27 * heart_scale, 0.23 * heart_scale)
    ellipse(_BLOOD, 0.11, 0.19, 0.06, 0.06)
    ellipse(_BONE, 0, -0.54, 0.08, 0.03)
    ellipse(_BONE, 0, 0.35, 0.1, 0.09)
    ellipse(_BONE, 0, 0.49, 0.06, 0.08)
    ellipse(_MUSCLE, 0, 0.47, 0.035, 0.035)
    return np.asarray(image)
