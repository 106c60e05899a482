"""Small images with one display attribute each, which the tests of both viewers draw."""

import io

import numpy as np
import pydicom
from PIL import Image

from consilium.formats.dicom import instances
from consilium.formats.dicom.pixels import Frame, Rendering, overlay_tags, render
from consilium.testkit.synthetic.studies import generate_study

PATIENT = {
    "identifier": [{"system": "urn:oid:2.999.1", "value": "1"}],
    "name": [{"family": "Gale", "given": ["Nora"]}],
}


def image(side=64, elements=(), **attributes):
    """Return a file whose values rise from left to right, and that has no window."""
    dataset = pydicom.dcmread(io.BytesIO(next(iter(generate_study(PATIENT, 1, side)))))
    for name in ("WindowCenter", "WindowWidth", "RescaleSlope", "RescaleIntercept", "PixelSpacing"):
        dataset.pop(name, None)
    dataset.update({"PixelData": np.tile(np.arange(side, dtype="<u2") * 8, (side, 1)).tobytes()} | attributes)
    for element in elements:
        dataset.add_new(*element)
    dataset.save_as(file := io.BytesIO())
    return file.getvalue()


def read(file):
    return instances.InstanceReader().read(io.BytesIO(file), len(file))


def drawn(file):
    entry, details, _ = read(file)
    values = {tag: file[start : start + size] for tag, (start, size) in details.bulk.items()}
    overlays = {tag: values[tag] for tag in overlay_tags(values)}
    frame = Frame(details, entry.transfer_syntax, 0, values["7FE00010"], overlays)
    return np.array(Image.open(io.BytesIO(render(frame, Rendering("image/png", 90)))))


def shared_images():
    table = pydicom.Dataset()
    table.add_new("LUTDescriptor", "US", [4096, 0, 12])
    table.add_new("LUTData", "OW", np.arange(4096, dtype="<u2").tobytes())
    padded = np.tile(np.array([4000, *range(8, 512, 8)], "<u2"), (64, 1)).tobytes()
    overlay = [
        (0x60020010, "US", 16),
        (0x60020011, "US", 16),
        (0x60020040, "CS", "G"),
        (0x60020050, "SS", [3, 2]),
    ]
    overlay += [(0x60020100, "US", 1), (0x60020102, "US", 0), (0x60023000, "OW", b"\xff" * 32)]
    window = {"WindowCenter": 200, "WindowWidth": 300}
    return {
        "no window": image(),
        "window": image(**window),
        "sigmoid": image(VOILUTFunction="SIGMOID", **window),
        "rescaled": image(RescaleSlope=2, RescaleIntercept=-100, **window),
        "inverted": image(PhotometricInterpretation="MONOCHROME1", **window),
        "table": image(VOILUTSequence=[table]),
        "padding": image(PixelData=padded, elements=[("PixelPaddingValue", "US", 4000)]),
        "overlay": image(elements=overlay, **window),
        **{
            f"{name} {sides}": image(**{name: sides}, **window)
            for name in ("PixelSpacing", "ImagerPixelSpacing", "PixelAspectRatio")
            for sides in ([3, 1], [1, 2])
        },
    }
