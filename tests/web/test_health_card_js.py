"""The portal reads a SMART Health Card in each of its forms, and refuses anything else."""

import json

from consilium.applications.vaccination.tests.card_issuer import OtherIssuer, claims, deflate, numeric


def read(run_node, *texts):
    return json.loads(run_node("uploads.mjs", given=json.dumps(texts)))


def test_every_input_format_gives_the_same_health_card(run_node):
    jws = OtherIssuer().sign(claims())
    forms = (
        f"{jws}\r\n",
        "\ufeff" + json.dumps({"verifiableCredential": [jws, jws]}, indent=2),
        f"shc:/{numeric(jws)}",
        f"shc:/2/2/{numeric(jws[99:])}\nSHC:/1/2/{numeric(jws[:99])}",
    )
    (card,), *others = read(run_node, *forms)
    assert others == [[card]] * 3
    assert (card["jws"], card["name"], card["birthDate"]) == (jws, "Chidi Okafor", "1970-05-06")
    assert [one["lotNumber"] for one in card["resources"]] == ["M42"]


def test_input_that_is_not_a_health_card_is_rejected(run_node):
    issuer = OtherIssuer()
    jws = issuer.sign(claims())
    inputs = (
        "",
        "<script>alert(1)</script>",
        '{"verifiableCredential": [7]}',
        f"shc:/1/2/{numeric(jws[:99])}",
        issuer.sign(b"not deflate"),
        issuer.sign(claims(vc={})),
        issuer.sign(deflate(json.dumps(claims()).encode() + b" " * 5_000_000)),
    )
    assert read(run_node, *inputs) == [None] * len(inputs)


def test_each_hl7_example_gives_the_same_card_in_every_format(run_node, test_data):
    for number in ("01", "02", "03"):
        files = sorted((test_data / "formats" / "health-cards" / "hl7").glob(f"example-{number}-*"))
        first, *others = read(run_node, *(one.read_text() for one in files))
        assert first[0]["resources"]
        assert others == [first, first]
