"""Exports of data capture systems keep their events, instances and order of time."""

import json
import re
from collections import Counter
from itertools import permutations

import pytest

from consilium.applications.trials.client import data_entry, data_import, results
from consilium.applications.trials.database.store import Person, SiteLog
from consilium.applications.trials.formats import odm, readers, redcap, spreadsheet
from consilium.applications.trials.tests.client_fixtures import enrolled, running
from consilium.applications.trials.tests.odm_fixtures import exported
from consilium.formats import strict
from consilium.ledger.errors import Refused
from consilium.testkit.mutations import ignored_fields
from tests.conftest import test_data as test_data

TABLE = b"""study_id,redcap_event_name,redcap_repeat_instrument,redcap_repeat_instance,redcap_data_access_group,\
name,reason,scan,signs___2,intake_complete,weight
P01,start_arm_2,,,north,Ada,pain,a.png,0,2,
P01,start_arm_2,vitals,1,north,,,,,,"81,5"
P01,start_arm_2,vitals,2,north,,,,,,"81,5"
P01,week_4_arm_2,,3,north,,,,,,79
"""
VALUES = {
    "start_arm_2/name": "Ada",
    "start_arm_2/reason": "pain",
    "start_arm_2/scan": "a.png",
    "start_arm_2/signs___2": "0",
    "start_arm_2/intake_complete": "2",
    "start_arm_2/weight": "81,5",
    "start_arm_2/weight[2]": "81,5",
    "week_4_arm_2/weight[3]": "79",
}


def form(event, name, values, more="", repeats=(1, 1)):
    items = "".join(f'<ItemData ItemOID="{field}" Value="{value}"/>' for field, value in values.items())
    return (
        f'<StudyEventData StudyEventOID="Event.{event}" StudyEventRepeatKey="{repeats[0]}">'
        f'<FormData FormOID="Form.{name}" FormRepeatKey="{repeats[1]}"><ItemGroupData ItemGroupOID="g">'
        f"{items}{more}</ItemGroupData></FormData></StudyEventData>"
    )


INTAKE = {"study_id": "P01", redcap.GROUP: "north", "name": "Ada", "reason": "pain", "signs___2": 0}
UPLOAD = '<ItemDataBase64Binary ItemOID="scan" redcap:DocName="a.png">AAAA</ItemDataBase64Binary>'
PROJECT = (
    f'<ODM xmlns="{odm.NAMESPACE}" xmlns:redcap="{redcap.NAMESPACE}"><ClinicalData StudyOID="S">'
    '<SubjectData SubjectKey="P01" redcap:RecordIdField="study_id">'
    + form("start_arm_2", "intake", {**INTAKE, "intake_complete": 2}, UPLOAD)
    + form("start_arm_2", "vitals", {"weight": "81,5"})
    + form("start_arm_2", "vitals", {"weight": "81,5"}, repeats=(1, 2))
    + form("week_4_arm_2", "vitals", {"weight": "79"}, repeats=(3, 1))
    + "</SubjectData></ClinicalData></ODM>"
).encode()


def record(value, change, stamp, reason="checked"):
    why = "" if change == "Insert" else f"<ReasonForChange>{reason}</ReasonForChange>"
    return (
        f'<ItemData ItemOID="PULSE" Value="{value}" TransactionType="{change}"><AuditRecord><UserRef UserOID="lee"/>'
        f"<DateTimeStamp>2023-01-{stamp}</DateTimeStamp>{why}</AuditRecord></ItemData>"
    )


# The last record is the latest, although its local time is the earlier one.
RECORDS = (
    record(60, "Insert", "10T09:00:00Z"),
    record(63, "Update", "12T09:00:00+09:00", "misread"),
    record(66, "Update", "12T08:00:00Z"),
)


@pytest.fixture
async def site(tmp_path):
    async with running() as (care, made), SiteLog(tmp_path / "south.book") as book:
        await book.save_person(Person(participant=(await enrolled(care, made)).participant, name="P01"))
        yield care.south, book


async def take(site, raw):
    items = spreadsheet.read(raw) if spreadsheet.is_table(raw) else odm.read(raw).items
    found = await data_import.take(*site, items)
    return ["new" if one.entry else one.refusal.code if one.refusal else "known" for one in found]


async def test_both_redcap_exports_give_the_same_values(site):
    with strict.collect() as notes:
        assert await take(site, TABLE) == ["new"] * len(VALUES)
        assert await take(site, PROJECT) == ["known"] * len(VALUES)
    assert {one.what: one.value for one in site[1].entries} == VALUES
    assert "data access group north" in notes.lines[0]
    assert "uploaded files" in notes.lines[1]


async def test_a_value_that_an_earlier_release_imported_keeps_its_name(site):
    (who,) = site[1].people
    await data_entry.enter(*site, who, "Event.start_arm_2/Form.intake/g/name", "Ada", by="another system")
    assert Counter(await take(site, PROJECT)) == {"known": 1, "new": len(VALUES) - 1}


def test_an_export_with_labels_keeps_its_events():
    found = spreadsheet.read(b"Record ID,Event Name,Pain\nP01,Start,7\nP01,Week 4,7\n")
    assert [one.what for one in found] == ["Start/Pain", "Week 4/Pain"]


@pytest.mark.parametrize(
    ("raw", "reason"),
    [
        (b"participant,week,pain\nP01,1,7\nP01,2,5\n", "lines 2 and 3 give P01 different values for week"),
        (TABLE.replace(b"vitals,2", b"vitals,new"), "line 4: redcap_repeat_instance"),
        (TABLE.replace(b"week_4_arm_2", b""), "line 5 names no event"),
        (b"Record ID,Complete?,Complete?\n1,a,b\n", "raw data"),
        (exported(record(1, "Insert", "40T09:00:00Z")), "is not a date and time"),
        (exported(record(1, "Delete", "10T09:00:00Z")), "is not a TransactionType"),
        (exported('<ItemData Value="1"/>'), "no ItemOID"),
        (exported('<ItemData ItemOID="A" Value="1" IsNull="Yes"/>'), "IsNull"),
        (
            exported('<ItemDataInteger ItemOID="A" AuditRecordID="b">1</ItemDataInteger>'),
            "no AuditRecord 'b'",
        ),
        (b"HEADER RECORD*******LIBRARY", "SAS transport"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_ambiguous_export_file_is_rejected_entirely(tmp_path, raw, reason):
    (tmp_path / "export").write_bytes(raw)
    with pytest.raises(Refused, match=f"export: .*{reason}"):
        readers.read(tmp_path / "export")


def test_audit_records_are_sorted_by_time():
    for records in permutations(RECORDS):
        assert [one.value for one in odm.in_time_order(odm.read(exported(*records)).items)] == [
            "60",
            "63",
            "66",
        ]


async def test_audit_records_are_imported_in_timestamp_order(site):
    assert await take(site, exported(*reversed(RECORDS))) == ["new"] * 3
    assert [(one.value, one.reason) for one in site[1].entries] == [
        ("60", ""),
        ("63", "misread"),
        ("66", "checked"),
    ]
    assert await take(site, exported(*RECORDS)) == ["known"] * 3


async def test_importing_an_older_file_replaces_no_value(site):
    assert await take(site, exported(RECORDS[2])) == ["new"]
    assert await take(site, exported(*RECORDS[:2])) == ["trials.older_record"] * 2
    assert [(one.value, one.reason) for one in site[1].entries] == [("66", "checked")]
    await data_entry.correct(*site, 1, "67", by="Dr Lee", reason="source document")
    assert await take(site, exported(record(70, "Update", "20T09:00:00Z"))) == ["trials.older_record"]


def test_units_and_unread_elements_are_reported():
    weight = '<ItemData ItemOID="W" Value="{}"><MeasurementUnitRef MeasurementUnitOID="{}"/></ItemData>'
    noted = '<ItemData ItemOID="A" Value="1" Status="invalid"><Annotation><Comment>x</Comment></Annotation></ItemData>'
    with strict.collect() as notes:
        found = odm.read(exported(weight.format(80, "kg"), weight.format(176, "lb"), noted))
    assert [one.text for one in found.items] == ["80 kg", "176 lb", "1"]
    assert notes.lines[:2] == ["Not read: ItemData/Status", "Not read: ItemData/Annotation"]


def weighed(value, unit):
    return exported(f'<ItemData ItemOID="W" Value="{value}" MeasurementUnitOID="{unit}"/>')


async def test_a_unit_is_stored_so_that_another_file_cannot_change_it(site):
    assert await take(site, weighed(80, "kg")) == ["new"]
    assert await take(site, weighed(80, "kg")) == ["known"]
    assert await take(site, weighed(80, "lb")) == ["trials.no_reason"]
    assert [one.value for one in site[1].entries] == ["80 kg"]


async def test_a_value_imported_earlier_without_its_unit_is_not_imported_again(site):
    assert await take(site, exported('<ItemData ItemOID="W" Value="80"/>')) == ["new"]
    assert await take(site, weighed(80, "kg")) == ["known"]


@pytest.mark.parametrize(
    ("other", "means"), [("70 kg", [81, 70]), ("154 lb", [None, None]), ("154", [None, None])]
)
def test_an_item_has_means_only_if_all_its_values_have_one_unit(other, means):
    (row,) = results.summaries([("W", 0, "80 kg"), ("W", 0, "82 kg"), ("W", 1, other)])
    assert ([one.mean for one in row.arms.values()], row.unit) == (means, "kg" if means[0] else "")


def test_the_export_reader_ignores_no_meaningful_field():
    header, _, row, *_ = TABLE.decode().replace('"81,5"', "81").splitlines()
    cells = dict(zip(header.split(","), row.split(","), strict=True))

    def read_row(one):
        return spreadsheet.read("\n".join(map(",".join, (one, one.values()))).encode())

    # A field belongs to one instrument, so the instrument's name adds nothing.
    assert ignored_fields(cells, read_row) == {redcap.INSTRUMENT}

    parts = re.split(r'((?<==")[^"]+|(?<=>)[^<]+)', exported(RECORDS[1]).decode())
    texts = {parts[at - 1][-12:] + str(at): parts[at] for at in range(1, len(parts), 2)}

    def read_odm(one):
        return odm.read("".join(a + b for a, b in zip(parts[::2], [*one.values(), ""], strict=True)).encode())

    assert ignored_fields(texts, read_odm) == {'<ODM xmlns="1'}


def test_the_converter_accepts_only_trial_data(tmp_path):
    path = tmp_path / "export"
    for raw in (TABLE, PROJECT):
        path.write_bytes(raw)
        assert {one["what"]: one["value"] for one in readers.convert(path)["values"]} == VALUES
    path.write_text("name,born,cvx,day\nAda,1985-03-02,208,2023-11-14\n")
    assert readers.convert(path) is None


def test_real_redcap_exports_agree_with_their_known_answers(test_data):
    folder = test_data / "formats/redcap"
    files = json.loads((folder / "expected.json").read_text())["files"]
    assert files
    for name, expected in files.items():
        with strict.collect():
            table, project = (
                {(one["subject"], one["what"]): one["value"] for one in readers.convert(path)["values"]}
                for path in (folder / name, (folder / name).with_name("project.xml"))
            )
        assert (len(table), len(project)) == (expected["values"], expected["xml_values"]), name
        assert len({subject for subject, _ in table}) == expected["records"], name
        assert len({subject for subject, _ in project}) == expected["xml_records"], name
        # The readers ignore surrounding spaces, so they may find more equal values than a plain comparison does.
        assert len(table.items() & project.items()) >= expected["equal_in_both"], name
        differing = {key[1] for key in table.keys() & project.keys() if table[key] != project[key]}
        fields = {one.rpartition("/")[2].partition("[")[0] for one in differing}
        assert fields <= set(expected.get("fields_that_differ", ())), name
        rows = {(subject, what.partition("/")[0]) for subject, what in table if "/" in what}
        assert Counter(event for _, event in rows) == expected.get("rows_by_event", {}), name
        for one in expected["samples"]:
            what = redcap.name_of(one.get("event", ""), one["field"], one.get("instance", ""))
            assert table[one["record"], what] == one["value"], name
