"""The staff spreadsheet gives the same people in every form in which it is commonly saved."""

import pytest

from consilium.cli.member.staff_file import StaffEntry, read_spreadsheet
from consilium.ledger.errors import Refused

TITLES = {
    "clinician": "Clinician",
    "privacy-officer": "Privacy officer",
    "claims.billing-clerk": "Billing clerk",
}
PEOPLE = [
    StaffEntry("grace", "Müller, Grace", ("clinician", "privacy-officer")),
    StaffEntry("omar", "Omar", ("claims.billing-clerk",), active=False),
]
PLAIN = """login,name,roles,active
grace,"Müller, Grace",clinician privacy-officer,yes
omar,Omar,claims.billing-clerk,no
"""
FROM_EXCEL = (
    "Staff list;;;\r\n;;;\r\nUser Name;Full name;Role;Status\r\n"
    ' grace ;Müller,  Grace;"Clinician; Privacy Officer";Active\r\nomar;Omar;Billing clerk;FALSE\r\n;;;\r\n'
)


def read(tmp_path, raw):
    (tmp_path / "staff.csv").write_bytes(raw)
    people, unused_columns = read_spreadsheet(tmp_path / "staff.csv", TITLES)
    return list(people.values()), unused_columns


@pytest.mark.parametrize("text", [PLAIN, FROM_EXCEL, FROM_EXCEL.replace(";", "\t").replace("n\t P", "n\nP")])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_ordinary_variations_give_the_same_people(tmp_path, text, encoding):
    assert read(tmp_path, text.encode(encoding)) == (PEOPLE, [])


@pytest.mark.parametrize(
    ("header", "active_cells", "inactive_cells"),
    [
        ("accountEnabled", "True", "False"),
        ("Account Disabled", "FALSE", "TRUE"),
        ("Block credential", "False", "True"),
        ("is_active", "1", "0"),
        ("Employment status", "Active", "Terminated"),
        ("gesperrt", "", "x"),
        ("Status,Enabled", "Active,yes", "Active,no"),
    ],
)
def test_any_status_column_suspends_a_person(tmp_path, header, active_cells, inactive_cells):
    people, unused_columns = read(
        tmp_path, f"login,{header}\ngrace,{active_cells}\nomar,{inactive_cells}\n".encode()
    )
    assert ([person.active for person in people], unused_columns) == ([True, False], [])


@pytest.mark.parametrize(
    "header",
    [
        "userAccountControl",
        "Termination date",
        "End Date",
        "accountExpires",
        "LockedOut",
        "State",
        "Last working day",
        "Austritt",
        *("Disable", "Block sign in", "Deprovisioned", "Retired", "Offboarded", "Lifecycle State"),
    ],
)
def test_a_column_that_may_say_who_has_left_is_refused(tmp_path, header):
    with pytest.raises(Refused, match="may say who has left"):
        read(tmp_path, f"login,{header}\nomar,514\n".encode())
    people = [StaffEntry("omar", active=False)]
    assert read(tmp_path, f"login,active,{header}\nomar,no,514\n".encode()) == (people, [header])


@pytest.mark.parametrize(
    "text",
    ["login,Employment\nomar,terminated\n", "login,Enabled,AccountExpirationDate\nomar,True,2020-01-01\n"],
)
def test_a_telling_cell_or_a_second_status_is_refused(tmp_path, text):
    with pytest.raises(Refused, match="may say who has left"):
        read(tmp_path, text.encode())


def test_unused_columns_are_reported(tmp_path):
    assert read(tmp_path, b"ID,login,Ward\n4711,grace,3\n") == ([StaffEntry("grace")], ["ID", "Ward"])


@pytest.mark.parametrize(
    ("raw", "expected"),
    [
        (b"PK\x03\x04 a workbook", "save it as CSV"),
        (b"name,roles\nGrace,clinician\n", "columns login"),
        (b"login,name\ngrace,Grace\n,Omar\n", "line 3: the login is empty"),
        (b"login,active\ngrace,x\nomar,\n", "line 3: expected yes or no"),
        (b"login,active\ngrace,on leave\n", "line 2: expected yes or no"),
        (b"login,name\ngrace," + b"x" * 200, "line 2"),
        ("login,name\ngrace\u200b,Grace\n".encode(), "line 2: .* invisible character"),
        (b"login,name\ngrace,Grace\n#omar,Omar\n", "line 3: a row cannot be a comment"),
        (b"login;name\n1,23457E+11;Grace\n", "line 2: .* format the column as text"),
    ],
    ids=[
        "workbook",
        "no login",
        "empty login",
        "empty status",
        "unknown status",
        "long name",
        "pasted login",
        "comment",
        "rounded number",
    ],
)
def test_an_unclear_spreadsheet_is_refused_with_its_line(tmp_path, raw, expected):
    with pytest.raises(Refused, match=expected):
        read(tmp_path, raw)
