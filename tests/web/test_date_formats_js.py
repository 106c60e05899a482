"""The shared date formats of the clinical layer and the portal."""

SCRIPT = """
import { dateFormat } from "../../web/clinical/date-formats.ts";

for (const zone of ["Europe/Berlin", "Europe/Paris"]) {
  process.env.TZ = zone;
  console.log(dateFormat("en", { timeStyle: "short" }).resolvedOptions().timeZone);
}
"""


def test_a_format_without_a_zone_follows_the_device_to_a_zone_with_the_same_offset(run_node):
    assert run_node("--input-type=module", given=SCRIPT).split() == ["Europe/Berlin", "Europe/Paris"]
