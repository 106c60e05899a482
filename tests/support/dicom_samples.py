"""The sample files in pydicom's wheel. They are read by path, because `get_testdata_file` may download others."""

import io
from pathlib import Path

import pydicom

_FOLDER = Path(pydicom.__file__).parent / "data"
SAMPLES = {path.name: path for path in sorted(_FOLDER.glob("*_files/*.dcm"))}
SAMPLES |= {path.name: path for path in sorted(_FOLDER.glob("test_files/dicomdirtests/[0-9]*/*/*"))}
SAMPLES["DICOMDIR"] = _FOLDER / "test_files/dicomdirtests/DICOMDIR"
REFUSALS = {
    name: reason
    for reason, names in {
        "preamble": "ExplVR_BigEndNoMeta.dcm ExplVR_LitEndNoMeta.dcm no_meta.dcm rtstruct.dcm",
        "Transfer Syntax UID": "meta_missing_tsyntax.dcm",
        "ends inside": "MR_truncated.dcm rtplan_truncated.dcm",
        "without pixel data": "chrJapMulti.dcm chrJapMultiExplicitIR6.dcm chrKoreanMulti.dcm",
        "Number of Frames": "badVR.dcm",
        "Series Instance UID": "JPEGLSNearLossless_08.dcm JPEGLSNearLossless_16.dcm SC_rgb_jls_lossy_line.dcm "
        "SC_rgb_jls_lossy_sample.dcm",
        "SOP Class UID": "chrSQEncoding.dcm chrSQEncoding1.dcm UN_sequence.dcm DICOMDIR empty_charset_LEI.dcm "
        "nested_priv_SQ.dcm no_meta_group_length.dcm priv_SQ.dcm",
    }.items()
    for name in names.split()
}
"""The invalid files, each with words that its refusal must contain."""
VALID = {name: path for name, path in SAMPLES.items() if name not in REFUSALS}


def rejection_note(file, rejected_uid, code="113037"):
    """Return an archive's note that rejects an instance in the series of this file."""

    def item(**attributes):
        dataset = pydicom.Dataset()
        dataset.update(attributes)
        return [dataset]

    note = pydicom.dcmread(io.BytesIO(file))
    instances = item(ReferencedSOPInstanceUID=rejected_uid)
    series = item(SeriesInstanceUID=note.SeriesInstanceUID, ReferencedSOPSequence=instances)
    note.CurrentRequestedProcedureEvidenceSequence = item(ReferencedSeriesSequence=series)
    note.ConceptNameCodeSequence = item(CodeValue=code, CodingSchemeDesignator="DCM")
    note.SOPClassUID, note.Modality = "1.2.840.10008.5.1.4.1.1.88.59", "KO"
    note.SOPInstanceUID, note.SeriesInstanceUID = pydicom.uid.generate_uid(), pydicom.uid.generate_uid()
    del note.PixelData
    note.save_as(output := io.BytesIO())
    return output.getvalue()
