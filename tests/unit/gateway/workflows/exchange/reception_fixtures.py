"""A clinic whose gateway has the staff's routes for sharing."""

import pytest
from nacl.utils import random

from consilium.client.operations.consent import sharing
from consilium.database.exchange import matches, registrations
from consilium.database.exchange.matches import Match
from consilium.database.exchange.schema import SCHEMA
from consilium.formats.person_matching.discovery import Demographics, PersonName
from consilium.gateway.workflows.exchange.reception_routes import ReceptionRoutes
from consilium.gateway.workflows.exchange.review_routes import MatchRoutes
from consilium.gateway.workflows.exchange.staff_access import StaffAccess
from consilium.gateway.workflows.staff import chart_status
from consilium.gateway.workflows.staff.search_status import SearchStatus
from tests.unit.gateway.workflows.review.merge_fixtures import open_clinic

STRANGER = Demographics(names=(PersonName("Norah", "Whitlock"),), birth_date="1961-04-12")


def sharing_routes(desk, directory, gate, audit):
    north, tokens = desk.care.north, desk.endpoint.askers
    directory.database.prepare(SCHEMA)
    names = {north.identity: "North", desk.care.south.identity: "South"}
    access, status = (
        StaffAccess(tokens, directory, gate, audit),
        SearchStatus(north, directory.database, names),
    )
    return [
        *ReceptionRoutes(access, north, status).routes(),
        *MatchRoutes(access, north, status).routes(),
        *chart_status.ChartStatus(tokens, desk.writes.charts, search_status=status).routes(),
    ]


@pytest.fixture
async def clinic_before_vote(tmp_path):
    async with open_clinic(tmp_path, sharing_routes) as clinic:
        yield clinic


@pytest.fixture
async def clinic(clinic_before_vote):
    care = clinic_before_vote.desk.care
    await sharing.propose(care.north, "opt-in", [care.north.identity, care.south.identity])
    await care.tick()
    return clinic_before_vote


def transact(clinic, work, *args):
    with clinic.database.write() as transaction:
        return work(transaction, *args)


def registration_of(clinic):
    return transact(clinic, registrations.find, bytes.fromhex(clinic.kept))


def add_match(clinic, state="doubtful", other=None, **fields):
    """Store a pair of Nora's account and an account at South."""
    account, south = bytes.fromhex(clinic.kept), clinic.desk.care.south.identity
    own_demographics = registration_of(clinic).demographics
    match = Match(account, other or random(16), south, state, 1_000, STRANGER, own_demographics, **fields)
    transact(clinic, matches.save, match)
    return match


def error_code(outcome):
    return outcome["issue"][0]["details"]["coding"][0]["code"]
