"""A table reads the same however it was saved, and no written cell is a formula."""

import pytest
from hypothesis import given, strategies as st

from consilium.formats import csv_reader, csv_writer


@pytest.mark.parametrize(
    "text",
    [
        "Patient,size\nab,Größe 2\n",
        "Patient;size;;\r\nab;Größe 2;;\r\n;;;\r\n",
        "Patient\tsize\rab\tGröße 2\r",
        'sep=;\r\n"Patient";"size"\r\n"ab";"Größe 2"\r\n',
        '"SEP=:"\nPatient:size\nab:Größe 2',
        "sep=\t\nPatient\tsize\nab\tGröße 2",
        "Ward 7, March, all beds\n\n;Patient;size\n;ab;Größe 2",
        "Patient\n\nPatient,size\nab,Größe 2",
        '\nPatient, size\nab, "Größe 2"\n',
        '"Patient" | "size" \n"ab" | "Größe 2" \n',
        "Patient,size\nab,Größe 2\nPatient,size\n",
    ],
)
def test_a_table_is_read_identically_in_every_encoding(text):
    for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "cp1252"):
        names, rows = csv_reader.read_table(text.encode(encoding), ["patient"])
        assert (names, [cells for _, cells in rows]) == (["Patient", "size"], [["ab", "Größe 2"]]), encoding


@pytest.mark.parametrize(
    ("text", "separator"),
    [
        ("a,b\n1,x|y|z\n2,x|y|z\n", ","),
        ("weight, kg;height\n71,5;180\n80,5;175\n", ";"),
        ("Export, March, ward 7\na\tb\n1\t2\n", "\t"),
    ],
)
def test_the_separator_is_not_taken_from_inside_a_cell(text, separator):
    assert csv_reader.read_sheet(text.encode()).separator == separator


def test_a_row_reports_the_line_number_on_which_it_starts():
    raw = b'sep=,\nTitle\n\nid,note\n1,"two\r\nlines"\n\n2,x\n'
    assert csv_reader.read_table(raw, ["id"]).rows == [(5, ["1", "two\nlines"]), (8, ["2", "x"])]


def test_a_column_is_found_however_it_is_spelled():
    table = csv_reader.read_table("Subject-ID,Prénom,Date of Birth\n1,A,B\n".encode())
    assert [table.column("x", "subjectid"), table.column("prenom"), table.column("x")] == [0, 1, None]
    assert table.records() == [(2, {"subject_id": "1", "prenom": "A", "date_of_birth": "B"})]
    with pytest.raises(ValueError, match="the same name"):
        csv_reader.read_table(b"nct_id,NCT ID\n1,2\n").records()


def test_an_exact_column_name_is_preferred():
    assert csv_reader.read_table(b"Patient #,Patient\n1,ab\n").column("patient") == 1


def test_concatenated_files_may_each_have_a_byte_order_mark():
    raw = b"".join(f'"id","note"\r\n{number},x\r\n'.encode("utf-8-sig") for number in (1, 2))
    assert csv_reader.read_table(raw, ["id"]).rows == [(2, ["1", "x"]), (4, ["2", "x"])]


def test_short_rows_are_filled_on_request():
    assert csv_reader.read_table(b"a,b\n1\n", allow_short_rows=True).rows == [(2, ["1", ""])]


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        (b"", "it is empty"),
        (b"PK\x03\x04\x14\0\x06\0", "workbook"),
        (b"abcd\0,b\n", "save it as CSV"),
        (b"a,Age,age\n1,2,3\n", "the same name"),
        (b"a,b\n1,2\n\n1\n", "line 4 has fewer columns"),
        (b"a,b\n1,2,3\n", "line 2 has a value without a column name"),
        (b'a,b\n1,"2\n3,4\n', "line 2: .*quotation mark"),
        (b'a,b\n1,"2\n3,"4"\n', "line 2: .*quotation mark"),
        (b'a,b,c\n"high,120,"sitting"\n', "line 2: .*quotation mark"),
        (b'a,b\n1,2\n3,"4', "line 3: .*quotation mark"),
        pytest.param(b"a,b\n" + b"1,2\n" * 200, "more than 100 rows", id="rows"),
        pytest.param(b"a,b" + b"\n" * 2_000_000, "more than 100 rows", id="empty rows"),
    ],
)
def test_an_unreadable_table_is_refused_with_the_reason(raw, message):
    with pytest.raises(ValueError, match=message):
        csv_reader.read_table(raw, rows_max=100)


def test_formulas_are_escaped_and_numbers_are_not():
    for formula in ("=1+1", " =A1", "@SUM(A1)", "-1+A1", "+A1", "+E5", "-e2", "\t=1"):
        assert csv_reader.read_exact(csv_writer.write([[formula]])) == [[f"'{formula}"]]
        assert csv_writer.unescape_formula(f"'{formula}") == formula
    for plain in ("-2.5", "+3", "-1,5", "-1e-3", "-", "", "a=b", "'t Hart"):
        assert csv_writer.escape_formula(plain) == csv_writer.unescape_formula(plain) == plain
    assert csv_writer.write([[None, 0, -2]]) == b",0,-2\r\n"


@given(st.lists(st.lists(st.text('ab ,;"\n=', max_size=6), min_size=2, max_size=2), max_size=5))
def test_written_cells_are_read_back(rows):
    raw = csv_writer.write([["id", "note"], *rows], escape=False)
    assert csv_reader.read_exact(raw)[1:] == rows
    stripped = [[cell.strip() for cell in row] for row in rows]
    assert [cells for _, cells in csv_reader.read_table(raw, ["id"]).rows] == list(filter(any, stripped))
