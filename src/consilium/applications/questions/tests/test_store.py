"""The answer store on both engines: overlapping tables, encryption, erasure and the import of earlier files."""

import pytest

from consilium.applications.questions.contract import EXACT
from consilium.applications.questions.database.schema import SCHEMA
from consilium.applications.questions.database.store import AnswerStore
from consilium.applications.questions.tests.store_fixtures import (
    ANSWER,
    DOCUMENT,
    INQUIRY,
    OTHER,
    PATIENTS,
    TABLE,
    write_earlier_files,
)
from consilium.ledger.api import Refused
from tests.support.databases import leaked, store_location


@pytest.mark.parametrize("is_imported", [False, True])
def test_tables_and_answers_are_found_again_and_nothing_is_in_plaintext(database, is_imported):
    shelf = AnswerStore(store_location(database, "questions"))
    if is_imported:
        write_earlier_files(shelf.folder)
        database.prepare(SCHEMA)
    else:
        shelf.save_table(TABLE, EXACT, DOCUMENT, PATIENTS[:300])
        shelf.save_table(TABLE, EXACT, DOCUMENT, PATIENTS[200:])
        shelf.save_answer(INQUIRY, ANSWER)
    assert (shelf.answer(INQUIRY, TABLE), shelf.answer(INQUIRY, OTHER)) == (ANSWER, None)
    assert (shelf.check_overlap(OTHER, EXACT, PATIENTS[:1]), shelf.check_overlap(TABLE, EXACT, PATIENTS)) == (
        [DOCUMENT],
        [],
    )
    assert (
        shelf.earlier_counts(DOCUMENT, TABLE, [])
        == shelf.earlier_counts(DOCUMENT, OTHER, PATIENTS[-1:])
        == [[412, None]]
    )
    assert (
        shelf.earlier_counts(DOCUMENT, OTHER, [b"a stranger"])
        == shelf.earlier_counts(b"another list", TABLE, PATIENTS)
        == []
    )
    assert leaked(database, SCHEMA, PATIENTS[0], b"asthma", ANSWER.salt.encode()) == []
    assert database.erase(PATIENTS[0], [SCHEMA]) == 1
    with pytest.raises(Refused, match="599 persons are in table"):
        shelf.check_overlap(OTHER, "budget", PATIENTS)


def test_importing_legacy_files_leaves_unrelated_files_in_the_folder(tmp_path):
    write_earlier_files(tmp_path)
    (tmp_path / "periodic.table").write_text("the user's own file")
    assert AnswerStore(tmp_path).answer(INQUIRY, TABLE) == ANSWER
    assert sorted(one.name for one in tmp_path.iterdir()) == ["periodic.table", "questions.database"]
