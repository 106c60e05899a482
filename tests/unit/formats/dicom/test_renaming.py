"""A renamed file keeps its size and all other attributes, as pydicom reads them."""

import io

import pydicom
import pytest
from pydicom import uid

from consilium.formats.dicom.renaming import patient_patches
from consilium.testkit.synthetic.studies import generate_study

ACCOUNT = "0123456789abcdef" * 2
SYNTAXES = (
    uid.ImplicitVRLittleEndian,
    uid.ExplicitVRLittleEndian,
    uid.ExplicitVRBigEndian,
    uid.DeflatedExplicitVRLittleEndian,
)


def file_in(syntax, name):
    """Return a file that has a sequence of undefined length before its patient."""
    dataset = pydicom.dcmread(io.BytesIO(next(generate_study({"id": "N7"}, 1, 8, PatientName=name))))
    dataset.ReferencedStudySequence = [nested := pydicom.Dataset()]
    nested.StudyID = "1"
    dataset["ReferencedStudySequence"].is_undefined_length = nested.is_undefined_length_sequence_item = True
    dataset.file_meta.TransferSyntaxUID, file = syntax, io.BytesIO()
    pydicom.dcmwrite(
        file,
        dataset,
        implicit_vr=syntax.is_implicit_VR,
        little_endian=syntax.is_little_endian,
        force_encoding=True,
    )
    return file.getvalue()


def other_attributes(dataset):
    return [element for element in dataset if element.tag.group != 0x0010]


@pytest.mark.parametrize("syntax", SYNTAXES)
@pytest.mark.parametrize(
    "name", ["Udall", "Udall^Nora", "Udall^Nora^Margarethe", "Udall-Winterbottom^Nora^Margarethe^Dr"]
)
def test_only_the_patient_changes(syntax, name):
    original = file_in(syntax, name)
    renamed = bytearray(original)
    for offset, replacement in patient_patches(original, syntax, ACCOUNT):
        if offset < len(original):
            renamed[offset : offset + len(replacement)] = replacement
    before, after = (pydicom.dcmread(io.BytesIO(file)) for file in (original, renamed))
    assert len(renamed) == len(original)
    assert other_attributes(after) == other_attributes(before)
    values = {str(element.value) for element in after.group_dataset(0x0010)} - {""}
    assert values <= {ACCOUNT} if syntax.is_deflated else values == {ACCOUNT}


def test_a_file_that_ends_before_its_patient_is_refused():
    original = file_in(uid.ExplicitVRLittleEndian, "Udall")
    with pytest.raises(ValueError, match="cannot be followed"):
        patient_patches(original[: original.index(b"Udall")], uid.ExplicitVRLittleEndian, ACCOUNT)


@pytest.mark.parametrize("syntax", SYNTAXES)
def test_an_archives_earlier_values_lose_the_patient_too(syntax):
    dataset, earlier, change = (
        pydicom.dcmread(io.BytesIO(file_in(syntax, "Udall^Nora"))),
        pydicom.Dataset(),
        pydicom.Dataset(),
    )
    earlier.PatientName, earlier.PatientID, earlier.StudyID = "Lovelace^Ada", "A1815", "7"
    change.ModifiedAttributesSequence = [earlier]
    dataset.OriginalAttributesSequence = [change]
    dataset.save_as(output := io.BytesIO())
    file = bytearray(output.getvalue())
    for offset, replacement in patient_patches(output.getvalue(), syntax, ACCOUNT):
        if offset < len(file):
            file[offset : offset + len(replacement)] = replacement
    (kept,) = pydicom.dcmread(io.BytesIO(file)).OriginalAttributesSequence[0].ModifiedAttributesSequence
    assert (kept.PatientName, kept.PatientID, kept.StudyID) == ("", "", "7")


@pytest.mark.parametrize("syntax", SYNTAXES)
def test_private_attributes_lose_their_copies_of_the_patient(syntax):
    dataset = pydicom.dcmread(io.BytesIO(file_in(syntax, "Udall^Nora")))
    dataset.PatientID = dataset.AccessionNumber = "4711081"
    for group in (0x0009, 0x0029):
        dataset.private_block(group, "ACME", create=True).add_new(1, "LO", "for Udall^Nora, 4711081; 120 kV")
    dataset.save_as(file := io.BytesIO())
    renamed = bytearray(original := file.getvalue())
    for offset, replacement in patient_patches(original, syntax, ACCOUNT):
        if offset < len(original):
            renamed[offset : offset + len(replacement)] = replacement
    after = pydicom.dcmread(io.BytesIO(renamed))
    for group in (0x0009, 0x0029):
        value = after[group, 0x1001].value
        assert (value.decode() if isinstance(value, bytes) else value).split() == [
            "for",
            ",",
            ";",
            "120",
            "kV",
        ]
    assert after.AccessionNumber == "4711081"
