"""The commands that the deployment takes word for word from the manual. A unit test finds each in its page."""

from __future__ import annotations

from typing import Final, NamedTuple

from tests.support.copying import PREVIOUS_RELEASE, RELEASE_0_4


class Command(NamedTuple):
    """A command line, and its page in `docs/guides/operators`. `release` selects an earlier manual."""

    page: str
    text: str
    release: str | None = None

    def filled_in(self, replacements: dict[str, str]) -> str:
        """Return the command with the operator's values in place of the page's examples."""
        text = self.text
        for example, value in replacements.items():
            if example not in text:
                raise ValueError(f"{self.text!r} does not contain {example!r}")
            text = text.replace(example, value)
        return text


def _commands(page: str, *texts: str, release: str | None = None) -> tuple[Command, ...]:
    return tuple(Command(page, text, release) for text in texts)


INSTALL: Final = _commands(
    "install.md",
    "ln -s /opt/consilium-1 /opt/consilium",
    "ln -s /opt/consilium/bin/consilium /usr/local/bin/consilium",
    "install -m 644 deploy/systemd/*.service deploy/systemd/*.timer /etc/systemd/system/",
    "install -m 644 deploy/systemd/consilium.sysusers.conf /etc/sysusers.d/consilium.conf",
    "systemd-sysusers",
    "install -d -o consilium -g consilium -m 700 /var/lib/consilium /srv/backups/consilium",
)
# Later manuals found a network from a member's file. These commands must keep working, so the deployment uses them.
INIT_NODE, FOUND_NETWORK, SHOW_NETWORK, JOIN_NETWORK, START_NODE, NODE_STATUS = _commands(
    "install.md",
    "consilium node init node --name 'St. Anna' --address node.st-anna.example:7100 --generate-passphrase",
    "consilium network found node/card.json --name west --out genesis.json",
    "consilium network show genesis.json",
    "consilium node join node --genesis genesis.json node/card.json",
    "systemctl enable --now consilium",
    "consilium node status node",
    release=RELEASE_0_4,
)
BACK_UP_TO_FOLDER, CREATE_VERIFIED_BACKUP = _commands(
    "install.md",
    "consilium backup init node --to /srv/backups/consilium --recovery-key recovery.key",
    "consilium backup create node --verify",
    release=RELEASE_0_4,
)
PLAN, DOCTOR = _commands("install.md", "consilium plan member.toml", "consilium doctor node")
SET_BACKUP_ENDPOINT, BACK_UP_TO_BUCKET = _commands(
    "backup.md",
    "consilium node set node backup.endpoint=https://s3.st-anna.example backup.access_key_id=consilium",
    "consilium backup init node --to s3://backups/st-anna --recovery-key usb/recovery.key",
)
COPY_DATABASE: Final = Command(
    "database.md",
    "consilium database copy node --to postgresql://consilium@db.example/consilium --password-file db-password",
    release=PREVIOUS_RELEASE,
)
INIT_GATEWAY: Final = Command(
    "gateways.md",
    "consilium gateway init gateway --node /var/lib/consilium/node --node-url https://node.st-anna.example:7200",
    release=PREVIOUS_RELEASE,
)
UPGRADE: Final = _commands(
    "upgrading.md",
    "consilium backup create /var/lib/consilium/node",
    "ln -sfn /opt/consilium-2 /opt/consilium",
    "systemctl restart consilium",
)
UPDATE_UNITS, EXPORT_MEMBER = _commands(
    "upgrading.md",
    "install -m 644 deploy/systemd/*.service /etc/systemd/system/ && systemctl daemon-reload",
    "consilium member export node --out member.toml",
)
LIST_RULES, PROPOSE_RULES, APPROVE_RULES = _commands(
    "upgrading.md",
    "consilium governance rules --node /var/lib/consilium/node",
    "consilium governance switch shared --from 7d --node demo/node-0",
    "consilium governance switch shared --node demo/node-1",
)
WAIT_REPAIRED: Final = Command("replication.md", "consilium node wait-repaired node")
