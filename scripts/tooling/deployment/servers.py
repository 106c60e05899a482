"""Set up what a hospital provides itself: a certificate authority, nginx, PostgreSQL and an S3 server."""

from __future__ import annotations

import json
import secrets
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import Final

from scripts.tooling.deployment.hosts import Host, require, wait_until
from tests.support.copying import PROJECT

CA_FILE: Final = "/etc/consilium/ca.pem"
CERTIFICATE_FILE, KEY_FILE = "/etc/consilium/chain.pem", "/etc/consilium/key.pem"
GATEWAY_PORTS: Final = (7300, 7301)
S3_PORT: Final = 8333
NGINX_MAIN: Final = """\
events {}
http {
    access_log /var/log/nginx-access.log;
    include /etc/nginx/conf.d/*.conf;
}
"""
_NEW_CERTIFICATE: Final = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 365"


def create_authority(folder: Path) -> Path:
    """Create a private certificate authority, and return its certificate."""
    options = "-subj /CN=Deployment -addext keyUsage=critical,keyCertSign -keyout ca.key -out ca.pem"
    subprocess.run(f"{_NEW_CERTIFICATE} {options}".split(), cwd=folder, capture_output=True, check=True)
    return folder / "ca.pem"


def issue_certificate(folder: Path, name: str) -> tuple[Path, Path]:
    """Return a certificate for a name and its subdomains, and the key. `folder` holds the authority."""
    options = (
        f"-CA ca.pem -CAkey ca.key -subj /CN={name} -addext basicConstraints=CA:FALSE "
        f"-addext subjectAltName=DNS:{name},DNS:*.{name} -keyout {name}.key -out {name}.pem"
    )
    subprocess.run(f"{_NEW_CERTIFICATE} {options}".split(), cwd=folder, capture_output=True, check=True)
    return folder / f"{name}.pem", folder / f"{name}.key"


def install_certificate(host: Host, authority_folder: Path) -> None:
    """Give a host its certificate. The system's trust store does not get the authority."""
    certificate, key = issue_certificate(authority_folder, host.domain)
    shutil.copy(authority_folder / "ca.pem", host.path(CA_FILE))
    shutil.copy(certificate, host.path(CERTIFICATE_FILE))
    host.write(KEY_FILE, key.read_bytes())


def start_nginx(host: Host, *, has_two_gateways: bool) -> None:
    """Start nginx with the shipped configuration, after making the changes that its comments ask for."""
    config = (PROJECT / "deploy/nginx/consilium.conf").read_text().replace("st-anna.example", host.domain)
    if has_two_gateways:
        servers = "".join(f"    server 127.0.0.1:{port};\n" for port in GATEWAY_PORTS)
        config = f"upstream gateways {{\n{servers}}}\n{config}"
        config = config.replace("proxy_pass http://127.0.0.1:7300;", "proxy_pass http://gateways;")
        config = config.replace("proxy_pass http://127.0.0.1:7400;", "proxy_pass https://127.0.0.1:7400;")
    host.run("mkdir /etc/nginx/conf.d /etc/nginx/consilium /var/lib/nginx")
    host.run(f"cp {CERTIFICATE_FILE} {KEY_FILE} /etc/nginx/consilium/")
    host.path("/etc/nginx/nginx.conf").write_text(NGINX_MAIN)
    host.path("/etc/nginx/conf.d/consilium.conf").write_text(config)
    host.run("nginx -t")
    host.start_daemon("nginx", "nginx -g 'daemon off;'")


def postgresql_programs() -> Path | None:
    """Return the folder of PostgreSQL's programs, if it is installed."""
    found = [*Path("/usr/lib/postgresql").glob("*/bin/initdb"), *filter(None, [shutil.which("initdb")])]
    return Path(found[0]).resolve().parent if found else None


def start_postgresql(host: Host) -> str:
    """Start a server that requires TLS and a password, with an empty database. Return the password."""
    programs, data, password = postgresql_programs(), "/var/lib/postgresql", secrets.token_hex()
    host.run(f"install -d -o nobody -m 700 {data}")
    host.run(f"{programs}/initdb --no-sync --username postgres --encoding UTF8 --no-locale {data}", "nobody")
    host.run(f"install -o nobody -m 600 {CERTIFICATE_FILE} {KEY_FILE} {data}")
    host.write(f"{data}/pg_hba.conf", "local all all trust\nhostssl all all all scram-sha-256\n", "nobody")
    options = f"-h {host.lan_address} -k {data} -c ssl=on -c ssl_cert_file=chain.pem -c ssl_key_file=key.pem"
    host.run(f"{programs}/pg_ctl start --wait -D {data} --log {data}/log --options '{options}'", "nobody")
    statements = f"CREATE USER consilium PASSWORD '{password}'; CREATE DATABASE consilium OWNER consilium;"
    host.write(f"{data}/create.sql", statements, "nobody")
    host.run(f"{programs}/psql -h {data} -U postgres -v ON_ERROR_STOP=1 -f {data}/create.sql", "nobody")
    return password


def start_object_store(host: Host) -> str:
    """Start SeaweedFS with TLS and the buckets `records` and `backups`. Return the secret access key."""
    data, secret = "/var/lib/seaweedfs", secrets.token_hex()
    credentials = [{"accessKey": "consilium", "secretKey": secret}]
    identity = {"name": "consilium", "credentials": credentials, "actions": ["Read", "Write", "List"]}
    host.run(f"mkdir {data}")
    host.write(f"{data}/s3.json", json.dumps({"identities": [identity]}), "root")
    host.start_daemon(
        "seaweedfs",
        f"weed server -dir {data} -ip 127.0.0.1 -master.volumeSizeLimitMB 64 -volume.max 32 "
        f"-master.telemetry=false -filer.localSocket /run/filer.sock -s3 -s3.localSocket /run/s3.sock "
        f"-s3.ip.bind {host.lan_address} -s3.port {S3_PORT} -s3.config {data}/s3.json "
        f"-s3.cert.file {CERTIFICATE_FILE} -s3.key.file {KEY_FILE}",
    )
    wait_until(lambda: is_listening(host, S3_PORT), "SeaweedFS listens")
    for bucket in ("records", "backups"):
        output = object_store_shell(host, f"s3.bucket.create -name {bucket}")
        require("created bucket" in output, f"SeaweedFS did not create the bucket {bucket}: {output}")
    return secret


def object_store_shell(host: Host, command: str) -> str:
    """Run one of SeaweedFS's administrative commands."""
    return host.run(f"echo {shlex.quote(command)} | weed shell -master 127.0.0.1:9333")


def is_listening(host: Host, port: int) -> bool:
    """Return whether a program on the host listens on a TCP port."""
    return bool(host.attempt(f"ss -Hltn sport = :{port}").stdout)
