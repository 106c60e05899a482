"""A file that names the record which it corrects is accepted while its author is banned."""

import pytest

from consilium import sdk
from consilium.ledger.errors import Refused

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(300)]


async def test_a_banned_laboratory_corrects_a_file(consilium_cluster, tmp_path):
    cluster, patient = consilium_cluster, consilium_cluster.patient.identity
    laboratory = cluster.session(1)
    for name, sodium in (("first.txt", 118), ("corrected.txt", 139)):
        (tmp_path / name).write_text(f"Sodium {sodium}")
    first = await sdk.files.send(laboratory, patient, tmp_path / "first.txt")
    for voter in (0, 2, 3):
        await sdk.writing.stop(cluster.session(voter), laboratory.identity)
    await cluster.wait_level()

    with pytest.raises(Refused, match=r"writing\.stopped"):
        await sdk.files.send(laboratory, patient, tmp_path / "corrected.txt")
    correction = await sdk.files.send(laboratory, patient, tmp_path / "corrected.txt", corrects=first.record)
    assert await sdk.corrections.newest(laboratory, [first.record]) == [correction.record]
