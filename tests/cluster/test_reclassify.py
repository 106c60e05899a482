"""An operator follows the guide to letters with the commands."""

from __future__ import annotations

import pytest

from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.founded_network import command
from tests.unit.ingest.sources import hl7

pytestmark = [pytest.mark.cluster, pytest.mark.extended]


async def test_the_command_previews_and_then_reclassifies_an_hl7_letter(tmp_path):
    obx = "OBX|1|TX|18842-5^Report^LN||Stop ramipril and metformin.||||||F"
    message_file = tmp_path / "letter.hl7"
    message_file.write_bytes(hl7("MDM^T02", 9, f"TXA|1|DS{'|' * 10}D1{'|' * 5}AU", obx).encode())
    async with LocalCluster(1) as cluster:
        folder = cluster.nodes[0].path

        async def records(*words):
            return await command("records", *words, "--node", folder)

        await records("import", message_file, "--patients", folder / "patients")
        preview = await records("reclassify")
        assert [letter["categories"] for letter in preview["charts"][0]["letters"]] == [["general"]]
        change_config(folder / CONFIG_FILE, {"intake.screen_letters": True}, {})
        applied = await records("reclassify", "--apply")
        assert applied["charts"][0]["applied"]
        repeated = await records("reclassify")
        assert repeated["charts"] == []
