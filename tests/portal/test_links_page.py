"""A patient shares by a link with a doctor whom no hospital here knows, until the patient ends it."""

from __future__ import annotations

import pytest

from tests.portal.links_page_fixtures import share_by_link

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


async def test_a_patient_shares_by_a_link(one_node, visitor):
    await share_by_link(one_node, visitor)
