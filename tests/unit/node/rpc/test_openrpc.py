"""The OpenRPC document describes every method, and the guide's values are those of the code."""

import base64
import json
import re

from nacl.bindings import crypto_scalarmult_base

from consilium.contracts.people.identity import addition_digest, enrolment_digest
from consilium.contracts.people.preferences import Preferences
from consilium.ledger import codec, transaction
from consilium.ledger.crypto import SigningKey, Tag
from consilium.node.portal.listener import PACKED, portal_methods, private_methods
from consilium.node.portal.remote_members import member_methods
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.openrpc import BASIC_METHODS, openrpc_document
from consilium.node.rpc.result_types import RESULT_TYPES
from tests.conftest import PROJECT
from tests.support.rpc_schemas import schema_errors

GUIDE = (PROJECT / "docs/guides/integrators/json-rpc.md").read_text(encoding="utf-8")
DOCUMENT = openrpc_document(METHODS)


def test_every_method_has_a_result_type():
    assert RESULT_TYPES.keys() == METHODS.keys() | member_methods(None, None, None).keys()


def test_every_reference_of_the_document_resolves():
    references = set(re.findall(r'"#/components/schemas/([^"]+)"', json.dumps(DOCUMENT)))
    assert references == DOCUMENT["components"]["schemas"].keys()


def test_under_require_token_the_packed_methods_need_the_token():
    private_document = openrpc_document(private_methods(portal_methods(None, None)))
    for document, expected in ((DOCUMENT, False), (private_document, True)):
        needs_token = {method["name"]: method["x-privileged"] for method in document["methods"]}
        assert [needs_token[name] for name in (*PACKED, "state.get")] == [expected, expected, False]


def test_the_basic_methods_describe_their_parameters():
    descriptions = {
        (method["name"], parameter["name"]): parameter["description"]
        for method in DOCUMENT["methods"][: len(BASIC_METHODS)]
        for parameter in method["params"]
    }
    assert "`verdict` and `transaction` require it" in descriptions["receipt.get", "transaction"]
    for name in ("key", "height", "for_outsider"):
        assert "nly the kind `state`" in descriptions["receipt.get", name]


def test_the_schemas_reject_a_wrong_call():
    assert schema_errors(DOCUMENT, "block.find", {"hash": "00" * 32}, {"height": 3}) == []
    assert len(schema_errors(DOCUMENT, "block.find", {"hash": "00"}, {"height": "3"})) == 2


def test_the_guide_and_the_document_begin_with_the_same_twelve_methods():
    in_guide = re.findall(r"^\| \[`([a-z.]+)`\]", GUIDE, re.MULTILINE)
    tagged = [method["name"] for method in DOCUMENT["methods"] if method["tags"]]
    assert in_guide == tagged == list(BASIC_METHODS)
    assert len(in_guide) == 12


def test_the_guide_states_the_limits_of_a_transaction():
    limits = dict(re.findall(r"^\| `([A-Z_]+)` \| ([0-9,]+)", GUIDE, re.MULTILINE))
    assert "VALIDITY_MAX_MS" in limits
    assert limits == {name: f"{getattr(transaction, name):,}" for name in limits}


def test_the_guide_states_the_digest_that_adds_a_key():
    tag = re.search(r'addition_digest = T\("(.+)", E\(chain_id, identity, key\)\)', GUIDE)[1]
    chain_id, identity, key = b"c" * 32, b"i" * 16, b"k" * 32
    expected = addition_digest(chain_id=chain_id, identity=identity, key=key)
    assert Tag(tag).digest(codec.encode((chain_id, identity, key))) == expected


def test_the_test_vector_of_the_guide_is_what_the_code_computes():
    vector = json.loads(re.search(r"### Test vector.*?```json\n(.*?)```", GUIDE, re.DOTALL)[1])
    valid_until, raw_transaction = vector.pop("valid_until"), base64.b64decode(vector.pop("transaction"))
    stated = {name: bytes.fromhex(text) for name, text in vector.items()}
    key, chain_id = SigningKey(stated["seed"]), stated["chain_id"]
    encryption_key = crypto_scalarmult_base(stated["encryption_secret"])
    digest = enrolment_digest(
        chain_id=chain_id,
        sponsor=stated["sponsor"],
        kind="patient",
        key=key.public,
        encryption_key=encryption_key,
    )
    body = codec.encode(Preferences(emergency_deny=False, opt_out=True))
    signed = transaction.sign_transaction(
        key,
        chain_id=chain_id,
        sender=transaction.identity_of(key.public),
        nonce=stated["nonce"],
        valid_until=valid_until,
        operations=[transaction.Operation("preferences.set", body)],
    )
    assert raw_transaction == signed.raw
    assert stated == {
        **{name: stated[name] for name in ("seed", "encryption_secret", "chain_id", "sponsor", "nonce")},
        "key": key.public,
        "encryption_key": encryption_key,
        "identity": signed.value.sender,
        "enrolment_digest": digest,
        "proof": key.sign(digest),
        "body": body,
        "unsigned": codec.encode(codec.decode_trusted(signed.raw, list)[:7]),
        "id": signed.id,
        "signature": signed.value.signature,
    }
