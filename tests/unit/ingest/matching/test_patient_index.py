"""The patient index finds accounts by their terms, and never scans a table to do so."""

import json

import sqlalchemy as sa
from sqlalchemy.dialects import sqlite

from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.matching.patient_index import accounts_query
from consilium.ingest.matching.search_terms import Term
from consilium.ingest.matching.tables import SCHEMA
from consilium.ingest.validation.patient_identifiers import PatientKey

GARCIA, FEMALE, MALE = Term("family", "garcia"), Term("gender", "female"), Term("gender", "male")


def test_a_search_matches_accounts_with_a_term_from_each_group(database):
    journal, accounts = IntakeJournal(database), [bytes([one]) * 16 for one in range(3)]
    people = (("García Lorca", "female"), ("Garcia", "male"), ("Voss", "female"))
    for account, (family, gender) in zip(accounts, people, strict=True):
        resource = json.dumps({"name": [{"family": family}], "gender": gender}).encode()
        for _ in range(2):
            journal.note_known(KnownPerson(account, PatientKey(account.hex())), None, resource)
    assert journal.search([[GARCIA], [FEMALE]], 9) == accounts[:1]
    assert journal.search([[GARCIA, Term("family", "garcia lorca")], [FEMALE, MALE]], 9) == accounts[:2]
    assert journal.search([[Term("family", "gar\ud800")]], 9) == []
    assert len(journal.search([], 2)) == len(journal.search([[FEMALE, MALE]], 2)) == 2


def test_the_search_query_uses_only_indexes(database):
    query = accounts_query(database, [[GARCIA, Term("given", "garcia")], [FEMALE]], 9)
    compiled = query.compile(dialect=sqlite.dialect(), compile_kwargs={"render_postcompile": True})
    engine = sa.create_engine("sqlite://")
    SCHEMA.metadata.create_all(engine)
    with engine.connect() as connection:
        values = tuple(compiled.params[name] for name in compiled.positiontup)
        plan = [row[-1] for row in connection.exec_driver_sql(f"EXPLAIN QUERY PLAN {compiled}", values)]
    engine.dispose()
    assert not [step for step in plan if step.startswith("SCAN")], plan
    assert sum("term=?" in step for step in plan) == 2, plan
