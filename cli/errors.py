"""The error codes of the built-in commands, including the findings of `consilium doctor`."""

from typing import Final

from consilium.ledger.catalogue import CatalogueEntry, declare_areas

AREAS: Final = {
    "Commands and configuration": {
        "cli.cut_off": CatalogueEntry(
            "The file begins like one that this program writes, and is not whole: it was cut off or changed.",
            "Compare its length with the original's, and copy it again.",
        ),
        "cli.not_ours": CatalogueEntry(
            "The file is none that can be shown: another program's, a plain text or key of a node, or encrypted as a "
            "whole.",
            "Check that it is the file you mean. `consilium inspect --help` says what can be shown.",
        ),
        "cli.unknown_code": CatalogueEntry(
            "No error has this code.",
            "Check the spelling. `consilium error` without a code lists them all.",
        ),
        "config.cut_off": CatalogueEntry(
            "The node's configuration ends before it names the institution's wallet, which lies beside it. A full disk "
            "or half a copy leaves such a file.",
            "Put the file back from its copy. Without one, set again what differed from the defaults, with `consilium "
            "node set`.",
        ),
    },
    "Founding a network": {
        "demo.busy": CatalogueEntry(
            "Another demonstration is starting at the same place, or is taken away there.",
            "Wait until it is done. Ctrl-C ends it where it runs.",
        ),
        "demo.folder_taken": CatalogueEntry(
            "The folder of the demonstration's network holds something else.",
            "Name another folder: `consilium demo --folder DIR`. What is no demonstration's is never removed.",
        ),
        "demo.unwritable": CatalogueEntry(
            "The system does not let the demonstration make its folder there, or remove it.",
            "Name a place that this user may write to: `consilium demo --folder DIR`. DIR itself need not exist.",
        ),
    },
    "What `consilium doctor` finds": {
        "address.closed": CatalogueEntry(
            "Other nodes look for this one at an address at which it does not listen.",
            "Let it listen there: `host` in `[p2p]`, with `::` for every address of the machine.",
        ),
        "address.private": CatalogueEntry(
            "Other nodes have a private address of this one, which leads nowhere from another network.",
            "Have the other institutions put an address or name into their `peers.toml` that is reachable from "
            "outside.",
        ),
        "certificate.ending": CatalogueEntry(
            "A certificate that the node shows to programs has ended, or ends before long. Programs that check it then "
            "refuse to call.",
            "Have it renewed by whoever signed it, and put it in the old one's place: a running node takes it.",
        ),
        "certificate.incomplete": CatalogueEntry(
            "The file has the node's own certificate, and lacks one between that and the authority. Programs that do "
            "not know that one refuse to call.",
            "Put the whole chain into the file, the node's own certificate first.",
        ),
        "certificate.other_name": CatalogueEntry(
            "Programs call the node by a name that its certificate is not for, and refuse it.",
            "Have a certificate made for all names in `hosts`, or take out names that nobody uses.",
        ),
        "clock.wrong": CatalogueEntry(
            "This machine's clock is more than two seconds from those of most other nodes, which refuse its "
            "proposals.",
            "Let the machine take its time from a time server, and see that UDP port 123 is open.",
        ),
        "disk.slow": CatalogueEntry(
            "The disk takes long to make a vote durable, and no validator speaks before that: the whole network may "
            "wait for this node.",
            "Move the node's data to a disk of its own, best an SSD, and name the folder as `[node] data_dir`.",
        ),
        "ending.candidate": CatalogueEntry(
            "The institutions accepted a validator of this institution, which has not joined yet. Soon it may not.",
            "Start its node: it joins by itself once it has caught up. After the time, have it proposed again.",
        ),
        "ending.credential": CatalogueEntry(
            "A credential of the institution or of somebody on its staff ends soon. What rests on it is refused then: "
            "without a licence, for instance, nobody breaks the glass.",
            "Ask its issuer for another one in time (`consilium credentials issue`).",
        ),
        "ending.proposal": CatalogueEntry(
            "A proposal of this institution lapses soon, and too few others have approved it.",
            "Remind them: `consilium governance list` shows who has voted.",
        ),
        "ending.vote": CatalogueEntry(
            "A proposal lapses soon on which this institution has not voted.",
            "Vote, with `--reject` if you are against it.",
        ),
        "node.failing": CatalogueEntry(
            "The node runs, and something about it does not work, or will not soon. The message has its own words.",
            "Put right what the message names; the node need not be started again for it. Where it does not answer "
            "for minutes, read the end of its log and restart it.",
        ),
        "node.not_admitted": CatalogueEntry(
            "The institutions have not decided yet whether this node takes part.",
            "Ask those whose votes are missing: at their nodes `consilium governance list` shows the proposal, and "
            "`consilium governance vote PROPOSAL` approves it.",
        ),
        "openssl.no_ed25519": CatalogueEntry(
            "OpenSSL does not let two nodes meet: most often a policy of the system, such as FIPS 140-2, rules out "
            "Ed25519 keys.",
            "Start the node with a policy that allows Ed25519. The variable OPENSSL_CONF names the file that says so.",
        ),
        "peer.away": CatalogueEntry(
            "Nobody answers at the address of another node: it does not run, its address has changed, or a firewall "
            "is in between.",
            "Ask its institution whether it runs, and at which address. Its port for nodes must be open to this "
            "machine.",
        ),
        "peer.other_network": CatalogueEntry(
            "Another node belongs to another network than this one.",
            "Compare the chain ids: `consilium network show genesis.json` on both sides.",
        ),
        "peer.other_node": CatalogueEntry(
            "At the address of another node somebody else answers, with another key.",
            "Ask the institution for its card, and run `consilium node join DIR --genesis FILE CARD`: it replaces the "
            "address.",
        ),
        "peer.other_program": CatalogueEntry(
            "Another node's program has other rules than this one's.",
            "Install the same version on all nodes. Those that differ go on together until rules are switched "
            "(docs/guides/operators/upgrading.md).",
        ),
        "peer.shut_out": CatalogueEntry(
            "Another node does not know this one's key, and lets nobody in whom it does not know.",
            "Give its institution this node's `card.json`, for `consilium node join DIR --genesis FILE CARD` there.",
        ),
    },
    "Institutions and validators": {
        "rules.not_running": CatalogueEntry(
            "The network does not run such rules, so there is nothing to switch off.",
            "Compare the name with `consilium governance rules`.",
        ),
        "rules.unknown": CatalogueEntry(
            "This program does not have such rules.",
            "Check the name, or install the version of Consilium that brings them.",
        ),
    },
    "Following a hospital's FHIR server": {
        "following.stopped": CatalogueEntry(
            "The hospital's FHIR server is to be followed, and is not: what is corrected there stays wrong here.",
            "Start `consilium gateway follow`, best as a service (docs/guides/integrators/fhir-connector.md), or "
            "read why it waits: `consilium "
            "gateway follow --status`.",
        ),
    },
}
declare_areas(AREAS)
