"""Write a small PDF file for tests of the screen."""

import zlib


def pdf(text, operators=b"", stream=None, *, has_image=False):
    """Return a PDF file with one page, whose content is compressed."""
    stream = stream or zlib.compress(b"BT /F1 12 Tf 50 700 Td (%b) Tj ET %b" % (text.encode(), operators))
    objects = [
        b"<</Type/Catalog/Pages 2 0 R>>",
        b"<</Type/Pages/Kids[3 0 R]/Count 1>>",
        b"<</Type/Page/Parent 2 0 R/MediaBox[0 0 600 800]/Contents 4 0 R"
        b"/Resources<</Font<</F1 5 0 R>>%b>>>>" % (b"/XObject<</Logo 6 0 R>>" if has_image else b""),
        b"<</Length %d/Filter/FlateDecode>>\nstream\n%b\nendstream" % (len(stream), stream),
        b"<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>",
        b"<</Subtype/Image/Width 1/Height 1/BitsPerComponent 8/ColorSpace/DeviceGray/Length 1>>\nstream\nx\nendstream",
    ]
    content, offsets = b"%PDF-1.4\n", b""
    for number, pdf_object in enumerate(objects, 1):
        offsets += b"%010d 00000 n \n" % len(content)
        content += b"%d 0 obj\n%b\nendobj\n" % (number, pdf_object)
    trailer = b"trailer\n<</Size 7/Root 1 0 R>>\nstartxref\n%d\n%%%%EOF" % len(content)
    return content + b"xref\n0 7\n0000000000 65535 f \n" + offsets + trailer
