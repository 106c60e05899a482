"""HL7 v2 messages as systems send them, made here from segments whose fields are named by their numbers."""

from __future__ import annotations

PERSON = {
    1: "1",
    3: "4711^^^KH&1.2.276.0.99999.1&ISO^MR~X1^^^AOK^NH",
    5: "Müller^Jürgen^^^^^L",
    7: "19580303",
    8: "M",
}


def segment(name: str, fields: dict[int, str]) -> str:
    return "|".join([name, *(fields.get(number, "") for number in range(1, max(fields) + 1))])


def header(
    kind: str, number: int = 1, charset: str = "UNICODE UTF-8", sent: str = "20240502080000+0200"
) -> str:
    """MSH counts its own first separator as its first field."""
    fields = {2: "LAB", 3: "KH", 4: "EHR", 5: "KH", 6: sent, 8: kind, 9: str(number), 10: "P", 11: "2.5.1"}
    return segment("MSH", {1: "^~\\&", **fields, **({17: charset} if charset else {})})


def message(kind: str, *segments: str, person: dict[int, str] | None = None, **said) -> str:
    """With CR behind each segment."""
    pid = segment("PID", PERSON if person is None else person)
    return "".join(f"{one}\r" for one in (header(kind, **said), pid, *segments))


def admission(event: str, *more: str, ended: str = "", **said) -> str:
    visit = {1: "1", 2: "I", 19: "V-1", 44: "202405011015", 45: ended}
    allergy = {1: "1", 2: "DA", 3: "7980^Penicillin G^RXNORM", 4: "SV", 5: "Hives"}
    diagnosis = {1: "1", 3: "I10^Essential hypertension^I10", 6: "W"}
    parts = segment("PV1", visit), segment("AL1", allergy), segment("DG1", diagnosis)
    return message(f"ADT^{event}^ADT_A01", *parts, *more, **said)


def result(value: str = "13.20", **said) -> str:
    order = {1: "1", 2: "P1", 3: "F1", 4: "57021-8^CBC^LN", 7: "202405020700", 25: "F"}
    observed = {
        1: "1",
        2: "NM",
        3: "718-7^Hemoglobin^LN",
        5: value,
        6: "g/dL^^UCUM",
        7: "12-16",
        8: "N",
        11: "F",
    }
    comment = segment("NTE", {1: "1", 3: "slightly \\T\\ surely"})
    return message("ORU^R01^ORU_R01", segment("OBR", order), segment("OBX", observed), comment, **said)


def letter(*contents: str, secrecy: str = "", **said) -> str:
    about = {1: "1", 2: "DS^Discharge summary^HL70270", 4: "20240503", 12: "D-1", 17: "AU", 18: secrecy}
    return message("MDM^T02^MDM_T02", segment("TXA", about), *contents, **said)
