"""The reader and the renderer follow DICOM PS3.3, PS3.18 and IHE's rejection notes."""

import io
import struct

import numpy as np
import pydicom
import pytest
from pydicom import Dataset

from consilium.formats.dicom import instances, transcoding
from consilium.ledger.errors import Refused
from tests.support.dicom_images import drawn, image, read
from tests.support.dicom_samples import VALID, rejection_note

pytestmark = [pytest.mark.integration, pytest.mark.filterwarnings("ignore::UserWarning:pydicom")]


@pytest.mark.parametrize("name", ["PixelSpacing", "ImagerPixelSpacing", "PixelAspectRatio"])
def test_pixels_keep_their_shape(name):
    assert [drawn(image(**{name: sides})).shape for sides in ([3, 1], [1, 2])] == [(192, 64), (64, 128)]


@pytest.mark.parametrize("side", [16, 128])
def test_an_overlay_is_drawn_at_its_origin(side):
    bits = b"\x01" + bytes(side * side // 8 - 1)
    overlay = [
        (0x60020010, "US", side),
        (0x60020011, "US", side),
        (0x60020050, "SS", [3, 2]),
        (0x60023000, "OW", bits),
    ]
    assert np.argwhere(drawn(image(128, overlay)) != drawn(image(128))).tolist() == [[2, 1]]


def test_padding_and_a_tables_range_do_not_change_the_contrast():
    table = Dataset()
    table.add_new("LUTDescriptor", "US", [4096, 0, 12])
    table.add_new("LUTData", "OW", np.arange(4096, dtype="<u2").tobytes())
    assert drawn(image(VOILUTSequence=[table]))[0, -1] == round(504 / 4095 * 255)
    padded = np.tile(np.array([4000, *range(8, 512, 8)], "<u2"), (64, 1)).tobytes()
    assert drawn(image(PixelData=padded, elements=[("PixelPaddingValue", "US", 4000)]))[0, -1] == 255


def test_a_slice_has_its_position_and_sides():
    axial = read(
        image(ImageOrientationPatient=[1, 0, 0, 0, 1, 0], ImagePositionPatient=[5, 6, -7], Laterality="R")
    )
    sagittal = read(image(ImageOrientationPatient=[0, 1, 0, 0, 0, -1], ImagePositionPatient=[5, 6, -7]))
    assert (axial.entry.position, axial.entry.orientation, axial.entry.laterality) == (-7, "LP", "R")
    assert (sagittal.entry.position, sagittal.entry.orientation) == (-5, "PF")


AXIAL, TILTED, MIRRORED = [1, 0, 0, 0, 1, 0], [0.96, 0.28, 0, -0.28, 0.96, 0], [-1, 0, 0, 0, 1, 0]


@pytest.mark.parametrize(
    ("shared", "frames", "expected"),
    [
        ((AXIAL, "R"), [None, None], ("LP", "R")),
        (None, [(AXIAL, "L"), (TILTED, "L")], ("LP", "L")),
        (None, [(AXIAL, "L"), (MIRRORED, "R")], ("", "")),
        (None, [(AXIAL, "L"), None], ("", "")),
    ],
)
def test_an_enhanced_image_has_the_sides_on_which_its_frames_agree(shared, frames, expected):
    def groups_of(sides):
        groups, plane, anatomy = Dataset(), Dataset(), Dataset()
        if sides:
            plane.ImageOrientationPatient, anatomy.FrameLaterality = sides
            groups.PlaneOrientationSequence, groups.FrameAnatomySequence = [plane], [anatomy]
        return groups

    file = image(
        NumberOfFrames=2,
        PixelData=bytes(2 * 64 * 64 * 2),
        SharedFunctionalGroupsSequence=[groups_of(shared)],
        PerFrameFunctionalGroupsSequence=list(map(groups_of, frames)),
    )
    entry = read(file).entry
    assert (entry.orientation, entry.laterality) == expected


def test_a_large_sequence_of_a_stated_length_stays_a_sequence():
    groups = Dataset()
    groups.add_new(0x00211001, "OB", bytes(6_000))
    attributes = read(image(PerFrameFunctionalGroupsSequence=[groups] * 1_000)).details.attributes
    assert len(attributes["52009230"]["Value"]) == 1_000


@pytest.mark.parametrize("length", [8 * 200_000, 0xFFFFFFFF])
def test_too_many_items_are_refused_before_they_are_parsed(length, monkeypatch):
    file = (
        image()
        + struct.pack("<HH2sHI", 0xFFFA, 0xFFFA, b"SQ", 0, length)
        + b"\xfe\xff\x00\xe0\0\0\0\0" * 200_000
    )
    monkeypatch.setattr(instances, "_load_sequences", None)
    with pytest.raises(Refused, match="too many"):
        read(file)


@pytest.mark.parametrize(
    ("code", "rejects"), [("113037", ("1.2.3",)), ("113001", ("1.2.3",)), ("113039", ()), ("113000", ())]
)
def test_a_rejection_note_names_its_images(code, rejects):
    assert read(rejection_note(image(), "1.2.3", code)).entry.rejects == rejects


@pytest.mark.parametrize(
    "name", ["MR_small_implicit.dcm", "image_dfl.dcm", "SC_rgb_rle_2frame.dcm", "MR_small_jp2klossless.dcm"]
)
def test_a_converted_file_has_the_same_uid_and_pixels(name):
    file = VALID[name].read_bytes()
    assert transcoding.can_convert(read(file).entry)
    stored, converted = (
        pydicom.dcmread(io.BytesIO(one)) for one in (file, transcoding.to_default_syntax(file))
    )
    assert (converted.file_meta.TransferSyntaxUID, converted.SOPInstanceUID) == (
        "1.2.840.10008.1.2.1",
        stored.SOPInstanceUID,
    )
    assert np.array_equal(stored.pixel_array, converted.pixel_array)
