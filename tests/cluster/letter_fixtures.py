"""A discharge letter with one sensitive line, as a hospital's feed sends it."""

from tests.cluster.ordinary_care_fixtures import segment, send

SENSITIVE_LINE = "Sertraline 50 mg in the morning"
LINES = (
    "Dear colleague, we treated Mrs Quillon for a pneumonia, and she has recovered well.",
    "Please check her creatinine in a week. Her medicines are:",
    "Ramipril 5 mg in the morning",
    SENSITIVE_LINE,
    "Metformin 500 mg twice daily",
)
SHORTENED_TEXT = "\n".join(line for line in LINES if line != SENSITIVE_LINE)
DOCTOR_NUMBER = "1234567893"
DOCTOR = f"{DOCTOR_NUMBER}^Moss^Peter^^^Dr"


async def send_letter(cluster, port, number, lines=LINES, event="T02", status="AV", addressee=DOCTOR):
    """Send a discharge summary whose TXA-23 names Dr Moss by his national number."""
    header = {
        1: "1",
        2: "18842-5^Discharge summary^LN",
        4: "{now}",
        6: "{now}",
        12: number,
        17: "AU",
        19: status,
    }
    txa = segment("TXA", header | {23: addressee})
    contents = (f"OBX|{index}|TX|||{line}||||||F" for index, line in enumerate(lines, 1))
    await send(cluster, port, f"MDM^{event}^MDM_T02", "PV1|1|I", txa, *contents)
