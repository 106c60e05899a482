"""A versioned bucket keeps no old versions of deleted backups, or the operator is warned."""

import secrets

import pytest

from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.ledger.errors import Refused
from consilium.node.backup import create
from consilium.runtime import files
from consilium.storage.vault import object_store
from tests.support.servers.object_server import make_bucket, object_server

pytestmark = [
    pytest.mark.integration,
    pytest.mark.extended,
    pytest.mark.parametrize("database_url", ["sqlite"], indirect=True),
]

pytest.importorskip("aiobotocore", reason="the s3 extra is not installed")
pytest.importorskip("moto", reason="moto's server is not installed")


@pytest.fixture(scope="module")
def endpoint():
    with object_server() as url:
        yield url


@pytest.fixture
def versions(institution, endpoint):
    """Move the backups to a versioned bucket, and return a function that lists its versions and delete markers."""
    name = f"backups-{secrets.token_hex(8)}"
    make_bucket(endpoint, name)
    bucket = object_store.Bucket(object_store.BucketAddress(endpoint, "us-east-1", name, "", "key", "secret"))
    institution.stack.callback(bucket.close)
    client = bucket._client
    client.wait(client._s3.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"}))
    files.create_secret(institution.folder / "backup.secret", "secret")
    change_config(
        institution.folder / CONFIG_FILE, {"backup.endpoint": endpoint, "backup.access_key_id": "key"}
    )
    create.set_up(institution.config, institution.database, f"s3://{name}/clinic", institution.recovery_key)

    def list_versions():
        listing = client.wait(client._s3.list_object_versions(Bucket=name))
        entries = (*listing.get("Versions", []), *listing.get("DeleteMarkers", []))
        return sorted(entry["Key"] for entry in entries), sorted(bucket.names())

    return list_versions


def test_a_versioned_bucket_keeps_only_the_current_objects(institution, versions, monkeypatch):
    monkeypatch.setattr(object_store, "OLD_VERSIONS_MAX", 2)
    institution.back_up()
    for edition in range(3):
        institution.insert("clients", name="ehr", edition=edition)
        institution.ship()
    institution.execute(
        institution.table("clients").delete().where(institution.table("clients").c.edition == 0)
    )
    assert institution.back_up()["warning"] == ""
    institution.execute(institution.table("clients").delete())
    institution.back_up()
    packs_before = [name for name in versions()[1] if "/packs/" in name]
    assert [create.delete_backup(institution.config, number) for number in (1, 2)] == ["", ""]
    version_names, current_names = versions()
    assert version_names == current_names
    assert not {*packs_before} <= {*current_names}
    assert [name for name in current_names if "/backups/" in name] == ["clinic/backups/00000003"]
    assert institution.verify()["problems"] == []


def test_a_backup_succeeds_with_a_warning_if_old_versions_cannot_be_deleted(
    institution, versions, monkeypatch
):
    delete_version = object_store.Bucket._delete_version

    async def refuse_manifests(bucket, name, version_id):
        if name.startswith("backups/"):
            raise Refused("vault.unavailable", "object lock")
        await delete_version(bucket, name, version_id)

    monkeypatch.setattr(object_store.Bucket, "_delete_version", refuse_manifests)
    institution.back_up()
    institution.back_up()
    assert "old versions" in create.delete_backup(institution.config, 1)
    assert "lifecycle rule" in institution.back_up()["warning"]
    assert institution.verify()["intact"] == [2, 3]
