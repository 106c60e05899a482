"""The document viewer decodes text in its declared charset, and says so if it has to guess or leave something out."""

from __future__ import annotations

import json

DOSE = "50 µg, ½ tablet"
ARABIC = "قرصان بعد الأكل"

TEXTS = [
    ("text/plain; charset=iso-8859-1", DOSE.encode("latin-1"), "text", DOSE, []),
    ('TEXT/PLAIN;Charset="windows-1256"', ARABIC.encode("cp1256"), "text", ARABIC, []),
    ("text/plain; charset=shift_jis", "食後に二錠".encode("shift_jis"), "text", "食後に二錠", []),
    ("text/plain", DOSE.encode(), "text", DOSE, []),
    ("text/plain; charset=utf-8", DOSE.encode("utf-16"), "text", DOSE, []),
    ("text/plain; charset=UTF-16", DOSE.encode("utf-16-be"), "text", DOSE, []),
    ("text/plain; charset=UTF-16", DOSE.encode("utf-16-le"), "text", DOSE, []),
    ("text/plain", DOSE.encode("latin-1"), "text", DOSE, ["charset"]),
    ("text/plain; charset=unheard-of", DOSE.encode(), "text", DOSE, ["charset"]),
    ("text/plain; charset=utf-8", b"50 \xb5g", "text", "50 \ufffdg", ["charset"]),
    ("text/html", b'<meta charset="latin1">\xb5g', "html", '<meta charset="latin1">µg', []),
    ("application/xml", b"<?xml encoding='latin1'?>\xb5g", "text", "<?xml encoding='latin1'?>µg", []),
    ("application/octet-stream", b"%PDF-1.7", "pdf", "%PDF-1.7", []),
    ("application/dicom", b"DICM", "other", "DICM", []),
]
RTF = [
    (r"{\rtf1\ansi 50 \'b5g\par \{a\}\tab b\line c}", "50 µg\n{a}\tb\nc", []),
    (r"{\rtf1\ansicpg1251 \'e4\'ee\'e7\'e0}", "доза", []),
    (r"{\rtf1{\fonttbl{\f0 Arial;}{\f1\fcharset2 Symbol;}}\f0 50 {\f1 m}g}", "50 μg", []),
    (r"{\rtf1{\fonttbl{\f1\fcharset2 Wingdings;}}{\f1 x} done}", "\ufffd done", ["charset"]),
    (r"{\rtf1{\fonttbl{\f1\fcharset128 Mincho;}}\f1\'93\'f1\'8f\'f9}", "二錠", []),
    (r"{\rtf1\rtlpar\uc1\u1602?\u1585\'3f\uc0\u1589 \par\pard 2}", "<rtl>قرص\n2", []),
    (r"{\rtf1 {\strike 10 mg} 5 mg, 10{\super 9}/L \b now\b0 .}", "<s:10 mg> 5 mg, 10<sup:9>/L <b:now>.", []),
    (r"{\rtf1{\info{\author X}}{\*\generator Y;}{\field{\*\fldinst Z}{\fldrslt link}}}", "link", []),
    (r"{\rtf1 K\cell 6.9\cell\row Na\cell 140\cell\row}", "K\t6.9\t\nNa\t140\t", []),
    (r"{\rtf1 before{\*\shppict{\pict\bin3 }}}}} after}", "before after", ["pictures"]),
    (r"{\rtf1 stop the", "stop the", ["damaged"]),
]


def test_text_is_decoded_as_declared(run_node) -> None:
    cases = [*TEXTS, *(("application/msword", source.encode(), "rtf", *shown) for source, *shown in RTF)]
    files = json.dumps([[content_type, content.hex()] for content_type, content, *_ in cases])
    found = json.loads(run_node("documents.mjs", given=files))
    assert [(one["format"], one["text"], one["notices"]) for one in found] == [case[2:] for case in cases]
