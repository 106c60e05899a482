"""The reader of DICOM files agrees with pydicom's own results, and refuses damaged files."""

import io
from contextlib import suppress
from random import Random

import numpy as np
import pydicom
import pytest
from PIL import Image

from consilium.formats.dicom import attributes, instances
from consilium.formats.dicom.imaging_study import new_study
from consilium.formats.dicom.instances import InstanceReader
from consilium.formats.dicom.pixels import Frame, Rendering, render
from consilium.ledger.errors import Refused
from consilium.testkit.synthetic.studies import generate_study
from tests.support.dicom_samples import SAMPLES, VALID

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::UserWarning:pydicom"),
    pytest.mark.extended,
]


def read(file):
    return InstanceReader().read(io.BytesIO(file), len(file))


def test_one_reader_finds_the_names_and_pixels_of_all_samples():
    reader = InstanceReader()
    for name, path in VALID.items():
        file, dataset = path.read_bytes(), pydicom.dcmread(path)
        entry, details, inflated = reader.read(io.BytesIO(file), len(file))
        if dataset.get("PatientName"):
            assert details.attributes["00100010"] == dataset["PatientName"].to_json_dict(None, 0), name
        if details.fragments:
            frames = [
                b"".join(file[start : start + size] for start, size in spans) for spans in details.fragments
            ]
            assert frames == list(
                pydicom.encaps.generate_frames(dataset.PixelData, number_of_frames=entry.frames)
            ), name
        elif "PixelData" in dataset:
            start, size = details.bulk["7FE00010"]
            assert (file + inflated)[start : start + size] == dataset.PixelData, name


@pytest.mark.parametrize(
    "name", ["MR_small_implicit.dcm", "JPEG2000.dcm", "image_dfl.dcm", "SC_rgb_rle_2frame.dcm"]
)
def test_a_damaged_image_never_causes_another_error_than_a_refusal(name):
    file, rng = SAMPLES[name].read_bytes(), Random(0)
    for size in range(0, len(file) - 16, 151):
        with pytest.raises(Refused, match=r"dicom\.invalid"):
            read(file[:size])
    for _ in range(40):
        damaged = bytearray(file)
        damaged[rng.randrange(132, 1_400)] = rng.randrange(256)
        with suppress(Refused):
            elements = read(damaged).details.attributes
            assert new_study(elements)["identifier"]
            assert attributes.demographics_of(elements).keys() <= {"name", "birthDate", "gender"}


def test_the_limit_covers_a_deflated_file_but_not_pixels(monkeypatch):
    monkeypatch.setattr(instances, "LOADED_BYTES_MAX", 100_000)
    assert read(next(generate_study({"id": "1"}, size=512, frames=5))).entry.frames == 5
    with pytest.raises(Refused, match="more than 100000 bytes"):
        read(SAMPLES["image_dfl.dcm"].read_bytes())


@pytest.mark.parametrize("interpretation", ["MONOCHROME1", "MONOCHROME2"])
def test_a_rendered_image_follows_the_standards_window(interpretation):
    (file,) = generate_study({"id": "1"}, PhotometricInterpretation=interpretation)
    (entry, details, _), dataset = read(file), pydicom.dcmread(io.BytesIO(file))
    frame = Frame(details, entry.transfer_syntax, 0, dataset.PixelData)
    picture = Image.open(io.BytesIO(render(frame, Rendering("image/png", 90, (40, 400, "linear")))))
    brightness = np.clip((dataset.pixel_array - 1024.0 - 39.5) / 399 + 0.5, 0, 1)
    expected = 255 * (brightness if interpretation == "MONOCHROME2" else 1 - brightness)
    assert np.abs(np.asarray(picture) - expected).max() < 0.51


@pytest.mark.parametrize("character_set", ["", "ISO_IR 100"])
@pytest.mark.parametrize("encoding", ["latin-1", "utf-8"])
def test_a_name_survives_a_wrongly_declared_character_set(character_set, encoding):
    (file,) = generate_study(
        {"id": "1"}, SpecificCharacterSet=character_set, PatientName="Weiß^Jörg".encode(encoding)
    )
    assert attributes.demographics_of(read(file).details.attributes)["name"] == [
        {"family": "Weiß", "given": ["Jörg"]}
    ]
