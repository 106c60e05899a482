"""The catalogue of expected errors: each has a stable code, a cause and a remedy.

This module holds the codes that the client library raises, that cross the RPC, or that reach the chain. Every other
code is declared in the `errors.py` of its package or application. A code never changes its meaning and is never
reused, but its text may become clearer.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple


class CatalogueEntry(NamedTuple):
    """Why it happens and what the reader of the message can do."""

    cause: str
    remedy: str


_entry = CatalogueEntry

AREAS: Final[dict[str, dict[str, CatalogueEntry]]] = {
    "Commands and configuration": {
        "cli.bad_value": _entry(
            "An argument does not have the form that the command expects: an id that is not 32 hexadecimal digits, "
            "say, or a time that is neither a date nor a duration.",
            "Correct the argument that the message names. The command's `--help` has an example.",
        ),
        "cli.core_dumps": _entry(
            "The system does not let this process rule out core dumps, which would contain its keys.",
            "Allow setrlimit(RLIMIT_CORE) and prctl(PR_SET_DUMPABLE): a sandbox around the program forbids them.",
        ),
        "cli.internal": _entry(
            "The command ran into a bug.",
            "Report the message and the traceback above it, with the command that you gave. Read them first: nothing "
            "personal should be in them.",
        ),
        "cli.no_room": _entry(
            "The disk has too little room for the file that is to be written.",
            "Free some room, or name a folder on another disk. What came of a file before is kept, and gone on with.",
        ),
        "cli.unreadable": _entry(
            "A file that the command was given does not exist or cannot be read.",
            "Check the path, and that this user may read the file.",
        ),
        "cli.unwritable": _entry(
            "The command cannot write its result where it was told to.",
            "Check the folder, its permissions and the free space. A file that already exists is not overwritten.",
        ),
        "config.insecure_file": _entry(
            "Users other than its owner can read a secret file.",
            "Run `chmod 600` on it, or give its Secret in Kubernetes `defaultMode: 0400`. Make a new secret if others "
            "may have read the old one.",
        ),
        "config.invalid_value": _entry(
            "A configuration key has a value of the wrong type or out of bounds.",
            "Change the value: the message names the file, the key and what was expected.",
        ),
        "config.malformed": _entry(
            "The file is not what its name promises: it is not UTF-8, not TOML, or too long.",
            "Correct the line that the message names, or write the file anew with `consilium node init`.",
        ),
        "config.malformed_secret": _entry(
            "A secret file does not hold a secret of the expected form.",
            "Restore the file from its backup; the message says what form was expected.",
        ),
        "config.missing": _entry(
            "A file that the node needs is missing.",
            "Check the path: a relative one starts at the configuration file's folder. If the folder is empty, mount "
            "its disk. For a new node, `consilium node init` makes the files, and `consilium node join` brings "
            "`genesis.json`.",
        ),
        "config.unreadable": _entry(
            "The system does not let this process read the file.",
            "Run the program as the user that the node runs as (`sudo -u USER`). If the file is not that user's, give "
            "it to them (`chown`).",
        ),
    },
    "Founding a network": {
        "clock.apart": _entry(
            "A duration such as `30d` counts from block time, which is more than a minute from what the clocks of a "
            "quorum of validators say: the chain stands still, or it once followed clocks that were wrong.",
            "Give the moment itself, with its date and zone: the message has it. `consilium node status` says whether "
            "the chain stands still.",
        ),
        "clock.bad_step": _entry(
            "The clock of a test network only goes forward, and stays within a hundred years of this computer's.",
            "Give a time of zero or more; found a new cluster where too much has passed, or for an earlier time.",
        ),
        "clock.malformed": _entry(
            "The file with the clock of a test network is damaged, or no such file.",
            "Check CONSILIUM_TEST_CLOCK: it names `clock.json` in the cluster's folder. Found a new cluster where that "
            "file is damaged.",
        ),
        "clock.other_network": _entry(
            "CONSILIUM_TEST_CLOCK names the clock of another network.",
            "Remove the variable from the environment, or name the clock of this test network.",
        ),
        "founding.already_joined": _entry(
            "The node's folder has the genesis of another network, or is a founder's, whom nobody need invite.",
            "Check which file and which folder you meant. Another network or another node takes another folder: they "
            "never share keys.",
        ),
        "founding.bad_address": _entry(
            "The address at which other nodes are to reach this one is no address, or has port 0, which nobody can "
            "dial.",
            "Give `host:port` or `[IPv6]:port`, with the port that the node listens on.",
        ),
        "founding.bad_card": _entry(
            "The file is not a founding card, or was changed after its institution signed it.",
            "Ask the institution for its card again. `consilium node init` prints it, and keeps it as `card.json` in "
            "the node's folder.",
        ),
        "founding.bad_cards": _entry(
            "These cards cannot found a network together: there are none or too many, or two share a key or an "
            "address.",
            "Give the card of each founder once, from one to sixty of them. The message says which two collide.",
        ),
        "founding.bad_terms": _entry(
            "The founders' terms have an unknown setting, a value out of bounds, or a role for somebody who is no "
            "founder.",
            "The message says which. docs/reference/contracts.md explains the settings.",
        ),
        "founding.folder_taken": _entry(
            "The folder cannot be made, or is not empty.",
            "Give a new folder, or an empty one that this user may write to. Nothing is ever overwritten.",
        ),
        "founding.not_a_founder": _entry(
            "The genesis document does not name this node as a validator.",
            "Found the network with this node's card among the others. Or join with `--newcomer`, and have the "
            "institutions vote for its key; or make the folder with `--observer`, for a node that follows without "
            "voting.",
        ),
        "genesis.malformed": _entry(
            "The genesis file is damaged or was changed, or the file is something else. A node's data is not "
            "affected.",
            "Get it from the network's founders or from another node's folder again, compare the chain id with them, "
            "and start again.",
        ),
        "genesis.wrong_network": _entry(
            "The node belongs to another network than the one that was meant.",
            "Check the address. `consilium network show` reads the chain id from a genesis file.",
        ),
    },
    "Invitations": {
        "invitation.damaged": _entry(
            "The file is no invitation, or not all of it arrived: mail programs cut and reflow text.",
            "Have it sent again, as an attachment or in an archive.",
        ),
        "invitation.no_answer": _entry(
            "The node that gave out the invitation was not reached. The message says at which address, and why.",
            "Start your node: it calls again until it is heard. If the other one runs, ask its institution whether its "
            "address is right and its port open.",
        ),
        "invitation.over": _entry(
            "The invitation's time has run out, and nobody had come with it.",
            "Ask for another one: `consilium network invite`. Your folder stays as it is, and joins with the new file.",
        ),
        "invitation.taken_back": _entry(
            "The inviting institution has taken the invitation back, or made another for the same name.",
            "Use the newest file that it sent, or ask it.",
        ),
        "invitation.too_many": _entry(
            "The node has as many invitations open as it may.",
            "Take some back with `consilium network invite DIR --take-back NAME`, or wait until they end.",
        ),
        "invitation.unknown": _entry(
            "The node knows no such invitation.",
            "Compare the name with `invitations` in `consilium node status`. A newcomer asks whoever sent the file for "
            "another one: it may have ended.",
        ),
        "invitation.used": _entry(
            "Another node has joined with this invitation: each is good for one.",
            "Go on in the folder where you used it first. If that was not you, tell the inviting institution at once: "
            "it withdraws what it proposed, and sends you another.",
        ),
    },
    "What `consilium doctor` finds": {
        "key.doubled": _entry(
            "Two nodes run with one key. They vote against each other, which the network takes for a lie, and other "
            "nodes are connected now to the one, now to the other.",
            "Stop one of them for good. A second node of the institution has a folder of its own: `consilium node "
            'init`. If the other node is not yours, follow "Lost or stolen key" in docs/guides/operators/runbook.md.',
        ),
        "node.key_not_taken": _entry(
            "The ledger has another key for the node, and the node has not gone over to it in time.",
            "See `consilium node status` and the node's log. Once the node runs, it takes the key by itself; start it "
            "if it does not.",
        ),
        "node.removed": _entry(
            "The institutions voted this node out of the validators. Other nodes hang up on it, and it learns of no "
            "further block.",
            "Ask an institution that runs a validator why. Another vote lets the node in again: `consilium governance "
            "propose --add-validator card.json`; with a proved fault, it takes a node with a new key.",
        ),
    },
    "Talking to a node": {
        "institutions.unreached": _entry(
            "This node has no way to the institution's own node, or got no answer from it.",
            "Ask again later, or ask that institution's node yourself.",
        ),
        "rpc.answer_too_large": _entry(
            "The answer is larger than one message may be.",
            "Ask for less at a time: fewer requests in a batch, fewer events, a lower limit.",
        ),
        "rpc.behind": _entry(
            "The node has not caught up with what this program did last, so its answer would be out of date.",
            "Ask again, or give the program the addresses of other nodes too.",
        ),
        "rpc.busy": _entry(
            "The node already runs as many calls as it may.",
            "Wait for `retry_after_ms`, then send the request again.",
        ),
        "rpc.forbidden_host": _entry(
            "The request names a host or a web origin that is not on the node's list.",
            "Add the host to `hosts` or the origin to `cors_origins`, under `[rpc]` in the node's configuration.",
        ),
        "rpc.internal": _entry(
            "The node has a bug, or the machine under it failed.",
            "Look in the node's log for the reference that the message gives, and report it.",
        ),
        "rpc.invalid_params": _entry(
            "The parameters do not fit the method.",
            "Change the parameter that the message names; `rpc.discover` lists the parameters of each method.",
        ),
        "rpc.invalid_request": _entry(
            "The JSON is not a JSON-RPC 2.0 request, or passes a limit on its form.",
            "Send `jsonrpc`, `method`, `params` and `id` as the specification describes them.",
        ),
        "rpc.parse_error": _entry(
            "The bytes are not strict JSON in UTF-8, or an object has a member twice.",
            "Encode the request with a JSON library; the message says where reading stopped.",
        ),
        "rpc.remote_error": _entry(
            "The other end answered with something that this client does not understand.",
            "Check that the address is a node's RPC address, and that client and node have the same version.",
        ),
        "rpc.request_too_large": _entry(
            "The request is larger than the node accepts.",
            "Send the transactions or envelopes in several requests.",
        ),
        "rpc.shutting_down": _entry(
            "The node is being stopped.",
            "Connect again, or to another node, and go on after the last cursor.",
        ),
        "rpc.slow_subscriber": _entry(
            "The subscriber read its events too slowly, and was dropped.",
            "Subscribe again after the last cursor: nothing is lost. Read faster, or ask for fewer kinds of event.",
        ),
        "rpc.timeout": _entry(
            "No answer came in the time that was given.",
            "Ask again. A transaction may have been committed after all: its receipt tells.",
        ),
        "rpc.too_many_subscriptions": _entry(
            "The connection has as many subscriptions as it may.",
            "End one with `events.unsubscribe`, or open another connection.",
        ),
        "rpc.unauthorised": _entry(
            "The method is for the node's own institution, and takes the node's bearer token.",
            "Send the token from the node's token file: `Authorization: Bearer TOKEN`.",
        ),
        "rpc.unknown_method": _entry(
            "The node has no method of this name.",
            "Check the name: `rpc.discover` lists the methods.",
        ),
        "rpc.unreachable": _entry(
            "No node answers at the given addresses.",
            "Check the addresses, and that the node runs; `ports.json` in its data folder has its ports.",
        ),
        "rpc.unsupported_media": _entry(
            "The request's content type is not application/json, or its body is compressed.",
            "Send `Content-Type: application/json` and no `Content-Encoding`.",
        ),
        "rpc.websocket_needed": _entry(
            "The method sends events, and so takes a WebSocket.",
            "Open `ws://NODE/rpc` and call the method there.",
        ),
        "portal.missing": _entry(
            "The node serves no portal: it was installed without, or is of an earlier version.",
            "In a checkout, `scripts/portal` builds it. Elsewhere install Consilium without CONSILIUM_PORTAL=0, and "
            "restart the node.",
        ),
        "portal.other_page": _entry(
            "The file is not the page of this version: it is another version's, or somebody changed it.",
            "Do not open it. Save the page anew with `consilium portal --save FILE`.",
        ),
    },
    "Transactions": {
        "codec.malformed": _entry(
            "The bytes are not a value of the expected type.",
            "Encode the value with the codec that the documentation names, and send it again.",
        ),
        "codec.newer_version": _entry(
            "A newer program wrote this, in a form that this one does not know. Nothing says that it is damaged.",
            "Update this program, then try again. Keep the file as it is.",
        ),
        "codec.not_canonical": _entry(
            "The bytes decode, but they are not the canonical encoding of their value.",
            "Use minimal MessagePack: the shortest form of each integer, string and array.",
        ),
        "codec.oversized": _entry(
            "The bytes are longer than their type allows.",
            "Split the value; the message names the limit.",
        ),
        "contract.fault": _entry(
            "The contract has a bug that this operation ran into. Every node met it alike, and nothing was changed.",
            "Report the operation to the project.",
        ),
        "contract.founding_only": _entry(
            "The operation belongs in the genesis document only, or does not belong there.",
            "In a running network institutions are admitted and settings changed by vote, and an institution enrols "
            "everybody else.",
        ),
        "mempool.author_full": _entry(
            "Too many undecided batches of this author are waiting.",
            "Nothing to do: the author's node sends them again once blocks are decided.",
        ),
        "mempool.full": _entry(
            "The node holds as many waiting transactions as it may.",
            "Send the transaction again after the time that the answer names, or to another node.",
        ),
        "quota.member_full": _entry(
            "The institution has added as much state in a day as a member may.",
            "Wait: room comes back evenly over the day. Or have the members vote for a larger quota.",
        ),
        "quota.patient_full": _entry(
            "The patient has added as much state in thirty days as a patient may.",
            "Wait: room comes back evenly over the thirty days. What takes rights away is never refused.",
        ),
        "transaction.bad_signature": _entry(
            "The signature does not match the transaction and its key.",
            "Sign the transaction with the private half of the key that it carries.",
        ),
        "transaction.duplicate": _entry(
            "A transaction with this id is already known.",
            "Nothing is lost: ask for the receipt of this id.",
        ),
        "transaction.expired": _entry(
            "Block time has reached the transaction's `valid_until`.",
            "Sign it again with a later `valid_until`.",
        ),
        "transaction.no_operations": _entry(
            "The transaction has no operations.",
            "Put at least one operation into it.",
        ),
        "transaction.postponed": _entry(
            "The block that named the transaction had no weight left for it.",
            "Nothing to do: the node that took it in puts it into a later block. Ask for its receipt, or submit it "
            "again.",
        ),
        "transaction.too_far_ahead": _entry(
            "`valid_until` is further ahead of block time than VALIDITY_MAX_MS.",
            "Sign it again with an earlier `valid_until`, and check this computer's clock.",
        ),
        "transaction.too_heavy": _entry(
            "The operations weigh more than TRANSACTION_WEIGHT_MAX, by their size or by what state adds to it.",
            "Put fewer operations into one transaction, or name less in each.",
        ),
        "transaction.unknown": _entry(
            "No transaction with this id is in the chain.",
            "Check the id. If it was submitted just now, wait for it.",
        ),
        "transaction.unknown_operation": _entry(
            "No contract of this network knows the operation.",
            "Check the operation's name. `consilium governance rules` shows which rules the network runs: those that "
            "have the operation may have to be switched on first.",
        ),
        "transaction.wrong_chain": _entry(
            "The transaction names another chain.",
            "Sign with this network's genesis file.",
        ),
        "transaction.wrong_version": _entry(
            "This program does not know the transaction's version.",
            "Use a client of the same version as the network.",
        ),
    },
    "The chain, receipts and snapshots": {
        "batch.malformed": _entry(
            "The batch is for another chain or version, or its author's signature does not verify.",
            "Report the author's node id to its institution: an honest node does not send this.",
        ),
        "batch.too_heavy": _entry(
            "The batch weighs more than BATCH_WEIGHT_MAX: executing it could keep every node from voting.",
            "Report the author's node id to its institution: an honest node does not seal this.",
        ),
        "block.malformed": _entry(
            "The block's parts do not match its header.",
            "Ask another node for the block, and report the one that served this.",
        ),
        "certificate.invalid": _entry(
            "The commit certificate is not exactly a quorum of valid seals for the block.",
            "Ask another node, and report the one that served this.",
        ),
        "chain.before_snapshot": _entry(
            "This node joined with a snapshot of the state. Of what came before it has the headers, but neither "
            "transactions nor events: it cannot list them, nor say that there were none.",
            "Ask a node that has followed the chain from genesis or from an earlier snapshot. `sync.base_height` in "
            "`consilium node status` is the height at which a node began; 0 is genesis.",
        ),
        "chain.contradicted": _entry(
            "The validators agreed on something else than this node computed, so it has stopped. Most often its "
            "program has other rules than theirs; otherwise its store is damaged.",
            "Compare its version with theirs: `consilium node status` on one of them says under `peers` which "
            "programs are not `same`. Install what they run, then run `consilium node resync DIR` and start: the "
            "chain, whose state is not the network's, is set aside and fetched anew; envelopes and shares stay. If it "
            "happens again with the same version, report it with the message above.",
        ),
        "chain.height_pruned": _entry(
            "What belongs to this height is no longer kept here. State and its proofs are kept for PROOF_HEIGHTS "
            "heights, batches and receipts for `[storage] keep_blocks` blocks where that is set.",
            "Ask for a later height, or ask a node that keeps more (`keep_blocks = 0` keeps all). A receipt that was "
            "issued in time stays valid for ever, and can still be extended.",
        ),
        "chain.unknown_height": _entry(
            "The height is above this node's tip.",
            "Wait for it, or ask a node that is further ahead.",
        ),
        "evidence.invalid": _entry(
            "The evidence does not hold two different contents, signed by one validator for the same kind of vote, "
            "height and view of this chain.",
            "Nothing to do: it convinces nobody. Whoever sent it is mistaken or malicious.",
        ),
        "receipt.cannot_extend": _entry(
            "The receipt cannot be extended to that height: it is not above the receipt's own header, or it is below "
            "the header that the verifier trusts.",
            "Name a height above the receipt's header, and not below the trusted one.",
        ),
        "receipt.invalid": _entry(
            "The receipt does not prove what it states: it was changed, or was never genuine.",
            "Ask any node for the receipt again, and do not rely on this file.",
        ),
        "receipt.not_certified": _entry(
            "The next block, which certifies this height's execution, is not committed yet.",
            "Ask again in a moment.",
        ),
        "receipt.too_many_changes": _entry(
            "The receipt would have to carry more changes of the validator set than SET_CHANGES_MAX.",
            "Choose a later header that the verifier trusts, and ask for a receipt that starts from it.",
        ),
        "receipt.untrusted": _entry(
            "The receipt starts from a trusted header that was not named, or it rests on genesis without passing "
            "through the one that was.",
            "Give `--trusted-header` the hash of the header that the receipt starts from, if you know from elsewhere "
            "that it is right. The message names that header, which alone is no reason to trust it. Or ask a node "
            "for a receipt that starts from the header that you do trust.",
        ),
        "receipt.wrong_chain": _entry(
            "The receipt belongs to another network than the genesis file.",
            "Verify it with the genesis file of the network that issued it.",
        ),
        "receipt.wrong_version": _entry(
            "This program does not know the receipt's format version.",
            "Verify it with a newer version of this program.",
        ),
        "snapshot.invalid": _entry(
            "A piece of a snapshot does not hash to what the certified header commits to. An honest node does not "
            "send this.",
            "Nothing to do: it was dropped, it counts against its sender, and another node is asked. Report a peer "
            "that the log names again and again to its institution.",
        ),
        "snapshot.unknown": _entry(
            "The node has no such snapshot, or no longer: snapshots are kept for a while only.",
            "Nothing to do: a node that synchronises asks others, then takes a newer one by itself. What the two "
            "share is not fetched again.",
        ),
        "snapshot.untrusted": _entry(
            "The chain that the peers show does not contain the header in `[sync] trusted_header`: it is newer than "
            "their snapshot, or theirs is another chain.",
            "Compare the hash with what other institutions see at that height. If it is right and newer than the "
            "snapshot, wait: the node asks again. If they differ, stop: a quorum of an earlier validator set may "
            "have been stolen.",
        ),
        "snapshot.wrong_chain": _entry(
            "The snapshot belongs to another genesis.",
            "Compare the genesis files: a peer of this network does not send this.",
        ),
        "snapshot.wrong_version": _entry(
            "This program does not know the snapshot's version.",
            "Update the older of the two nodes. The peer is not held to be at fault, and another one is asked.",
        ),
    },
    "A node's disk": {
        "backup.damaged": _entry(
            "The backup was changed after it was written: its digest or its node's signature does not match.",
            "Use another copy. Nothing was written.",
        ),
        "backup.malformed": _entry(
            "The file is not a backup, is cut off, goes on after its end, or has rows out of order.",
            "Check that it is the file you mean, and copy it again whole. Nothing was written.",
        ),
        "backup.newer_version": _entry(
            "The backup was written by a newer program.",
            "Restore it with the version that wrote it, or a later one.",
        ),
        "backup.wrong_chain": _entry(
            "The backup belongs to another network than the genesis file in the node's folder.",
            "Use a backup of this network's node, or the folder of the other network's node.",
        ),
        "backup.wrong_node": _entry(
            "The backup is of a node with another key, and its envelopes and shares are that node's institution's.",
            "Restore it in the folder that has that node's key. A new node joins the network and synchronises.",
        ),
        "promise.corrupt": _entry(
            "A record in the file that keeps this validator's votes is damaged, so nobody knows what it promised. (A "
            "last record that is cut off is normal after a crash: its vote was never sent.)",
            "Keep a copy of the file, check the disk, and run `consilium node resync DIR`: it sets the promise aside, "
            "and the chain too if that is damaged, and the node votes no earlier than is safe. Never let it vote on "
            "top of the damaged file.",
        ),
        "promise.missing": _entry(
            "A validator that has a store must have the file that keeps its votes beside it, and there is none. Most "
            "often a disk is not mounted.",
            "Mount the disk that belongs at the folder in the message, and start the node again. Only if the file is "
            "lost for good, run `consilium node resync DIR`: the chain stays if it is sound, and the node votes no "
            "earlier than is safe.",
        ),
        "promise.oversized": _entry(
            "A vote or proposal is longer than VOTES_BYTES_MAX or PROPOSAL_BYTES_MAX allow.",
            "Report it as a bug: whatever the network's limits allow fits.",
        ),
        "promise.wrong_key": _entry(
            "The folder keeps the votes of another validator than the one whose key the node has: `node.key` or the "
            "data folder belongs to another node.",
            "Put back the `node.key` that this node was made with, or correct `[node] data_dir`, and start again. "
            "Nothing is damaged: leave the folder as it is.",
        ),
        "store.corrupt": _entry(
            "A checksum of the store does not match, or one of its files is missing or cut off. The message names the "
            "folder.",
            "Stop the node and check the disk. If the message names the chain, run `consilium node resync DIR` and "
            "start the node, which fetches the chain from its peers. If it names the shares or the vault, replace only "
            'that store, as "Damaged store" in docs/guides/operators/runbook.md describes. Keep the rest of the '
            "data folder: it holds "
            "records and keys that no backup has. "
            "Never run a repair tool on a store: it may lose blocks in silence, and a validator on top of it may "
            "contradict itself.",
        ),
        "store.exists": _entry(
            "A store was to be created in a folder that is not empty, which could destroy another one.",
            "Choose an empty folder, or start the node on the store that is there.",
        ),
        "store.full": _entry(
            "The disk has no room left for what the node must write; or its user's quota, the disk's inodes, or the "
            "size that its files may have (`ulimit -f`) are used up. The data on it is sound.",
            "Make room, or raise the limit: `df -h` and `df -i` on the folder in the message say what is used up. "
            "Then start the node, or the command that failed, again: a node goes on where it was. Nothing that was "
            "stored is lost.",
        ),
        "store.io_error": _entry(
            "The system could not read from the disk or write to it: the disk, its cable or the way to a disk on the "
            "network fails. What lies on it may well be sound.",
            "Look into the system's log (`dmesg`), put disk or connection right, and start the node again: it goes on "
            "where it was. If you replace the disk, move the stopped node's whole data folder to the new one. Run "
            "`consilium node restore DIR FILE` only if that folder cannot be read, because newer records may be lost.",
        ),
        "store.locked": _entry(
            "Another process has the store open, usually the node itself.",
            "Find the process with `consilium node status` or the system's tools, and stop it. The lock goes with "
            "its process: never delete the file `LOCK`.",
        ),
        "store.missing": _entry(
            "The folder that the configuration names holds no store. Most often its disk is not mounted, or the "
            "folder is mistyped. Starting a node never makes a store: a validator must not forget its votes by "
            "mistake.",
            "Mount the disk, or correct `[node] data_dir`, and start the node again. If the disk is lost for good, "
            "`consilium node restore DIR FILE` brings its data back from a backup; `consilium node join --help` says "
            'what to do if there is none. If only one store is missing, keep the others and follow "Damaged store" '
            "in docs/guides/operators/runbook.md.",
        ),
        "store.newer_format": _entry(
            "The store was written by a newer program.",
            "Install the version that wrote it, or a later one. There is no way down but to restore a backup from "
            "before the update.",
        ),
        "store.no_memory": _entry(
            "The system gave the node no memory, or no more mapped files, to read its store with. The data is sound.",
            "Give the machine or the container more memory, or raise `vm.max_map_count`, and start the node again: it "
            "goes on where it was.",
        ),
        "store.no_rights": _entry(
            "The user that the program runs as may not read or write the node's data: its files belong to somebody "
            "else, or forbid it. The data is sound.",
            "Run the program as the user that the data belongs to, or give that user the node's folder with all that "
            "is in it (`chown -R USER DIR`), and start again: it goes on where it was. A command that was run as root "
            "may have left files that are root's.",
        ),
        "store.older_format": _entry(
            "The store was written by an older program, or its migration was interrupted.",
            "Stop the node and run `consilium node migrate DIR`: it rewrites chain, vault and shares in place, and "
            "goes on where it was interrupted. If it says that nothing leads from that format, start the version that "
            "wrote the store; nothing is lost.",
        ),
        "store.read_only": _entry(
            "The disk with the node's data can only be read: it was mounted so, or the system made it so after an "
            "error. The data is sound.",
            "Look into the system's log (`dmesg`) for an error of the disk, and put that right. Then mount it for "
            "writing (`mount -o remount,rw`), and start the node again: it goes on where it was.",
        ),
        "store.sound": _entry(
            "The chain was to be begun anew, and all of it is sound: to set it aside would help nobody, and weaken "
            "the network while this node catches up.",
            "Start the node. If it does not go on, put right what it names then. `consilium node resync DIR "
            "--even-if-sound` sets the chain aside nevertheless; never do that on more than one node at a time.",
        ),
        "store.too_many_files": _entry(
            "The process, or the whole system, has as many files open as it may have. The data is sound.",
            "Raise the limit (`ulimit -n`, `LimitNOFILE=` in a systemd unit, `--ulimit nofile=` for a container) to "
            "4096 or more, and start the node again: it goes on where it was.",
        ),
        "store.wrong_chain": _entry(
            "The node's data belongs to another network than its genesis file: `genesis.json` was exchanged or "
            "edited, or the configuration names another node's folder. The data is sound.",
            "Put the network's own `genesis.json` back into the node's folder, from a backup or from another "
            "institution, or correct `[node] data_dir`, and start again. `consilium network show FILE` says which "
            "chain a genesis file founds.",
        ),
        "vault.behind": _entry(
            "The node has not followed the chain to its tip, and so cannot know whether this was erased.",
            "Wait until it reaches a quorum of the other validators and has caught up, then ask again.",
        ),
        "vault.damaged": _entry(
            "The envelope's bytes do not have its digest: they were changed on their way here, or on this disk.",
            "If they were on their way, send them again. If they were stored here, check the disk: a running node "
            "fetches a whole copy from other custodians by itself, and `consilium node check DIR` tells of a stopped "
            "one whether all envelopes are sound. If no other custodian has it, a backup does, or its author puts it "
            "again.",
        ),
        "vault.deleted": _entry(
            "An erasure deleted this envelope, and its tombstone refuses copies from backups, peers and custodians "
            "that return.",
            "Nothing to do here: erasure is final. Erase the copy where it came from.",
        ),
        "vault.no_client": _entry(
            "`[s3]` names a bucket, and the client for object stores, an optional extra, is not installed.",
            "Run `pip install 'consilium[s3]'`, or leave `[s3] bucket` empty to keep envelopes on the node's disk.",
        ),
        "vault.no_room": _entry(
            "The disk of the node's vault has too little room for the envelope.",
            "Free some room, or put the vault into an object store (`[s3]`), and send the file again.",
        ),
        "vault.oversized": _entry(
            "The envelope is longer than one message carries (ENVELOPE_BYTES_MAX), or than any may be "
            "(STREAM_BYTES_MAX).",
            "Read and send it as a file, in pieces: `consilium records read`, `consilium records send`, or `files` of "
            "the SDK. Split what is longer than FILE_BYTES_MAX, 60 GiB.",
        ),
        "vault.unavailable": _entry(
            "What keeps this node's envelopes does not work: the object store cannot be reached, refuses the "
            "credentials or answered with an error; or the disk below `data/vault` is full or fails. The node goes on "
            "deciding; only what needs an envelope has to wait.",
            "Check `[s3]` (endpoint, bucket, credentials) and the health of the store, then repeat the request. If the "
            "message names a disk, make room on it or repair it, and start the node again.",
        ),
        "vault.unknown": _entry(
            "The vault holds no envelope under this digest.",
            "Check the digest, or ask another custodian of the record.",
        ),
    },
    "Institutions and validators": {
        "documents.bad_size": _entry(
            "The file is empty, or longer than a published document may be.",
            "Publish a shorter file: a PDF with smaller pictures, say, or several documents.",
        ),
        "documents.kept": _entry(
            "An application of the network relies on the document for good, and so nobody withdraws it.",
            "Publish what is right as a new version, and say there what was wrong.",
        ),
        "documents.not_adopted": _entry(
            "The network's institutions have adopted no document under this name.",
            "Look with `consilium documents adopted`. A quorum of them must want the same one.",
        ),
        "documents.not_newer": _entry(
            "The institution has published this version under the name already, or a later one.",
            "Publish it with a higher version. `consilium documents list` shows the newest.",
        ),
        "documents.other_bytes": _entry(
            "The bytes are not those that the document's digest stands for, or some are missing.",
            "Publish the file again. If you were fetching it, ask another node.",
        ),
        "documents.published_already": _entry(
            "The document is published, or was withdrawn. Neither can be changed.",
            "Publish what differs as a new version.",
        ),
        "documents.too_many": _entry(
            "An institution has published, or wants to be adopted, as much as it may, or as many publish as may.",
            "The message says which limit it is. Withdraw documents to make room for others.",
        ),
        "documents.unknown": _entry(
            "There is no such document, or it is another institution's.",
            "Compare the digest with `consilium documents list`.",
        ),
        "documents.withdrawn": _entry(
            "Its publisher has withdrawn the document.",
            "Look for a newer version with `consilium documents list`, or ask the publisher.",
        ),
        "governance.already_member": _entry(
            "The institution that is to be admitted is already a member of the network.",
            "Nothing to do. `--add-validator` makes its node a validator, `--change-roles` gives it other roles.",
        ),
        "governance.already_validator": _entry(
            "The key is already that of a validator or a candidate, or was one's before.",
            "Propose another key. `consilium network show` lists the network's validators.",
        ),
        "governance.bad_key": _entry(
            "The key is not a point of the group of Ed25519 that an honest key pair can have.",
            "Make a new node key with `consilium node init`, and propose that one.",
        ),
        "governance.bad_signature": _entry(
            "The signature of a candidate, or of a key that replaces another, does not verify.",
            "Let the node itself sign: a candidate does so once it has caught up, and `consilium node new-key` lets "
            "both keys sign.",
        ),
        "governance.changing": _entry(
            "Another change of the validators is under way, or a validator's key was replaced just before.",
            "Run it again in a minute, or in ten if the last key was your own: keys are replaced one at a time.",
        ),
        "governance.evidence_expired": _entry(
            "The evidence is about a height too long ago, or one that is not reached yet.",
            "Nothing to do: evidence counts for a limited number of heights.",
        ),
        "governance.evidence_known": _entry(
            "The fault is already on the chain, or this validator has so many that another says nothing new.",
            "Nothing to do. The institutions can vote to remove the validator.",
        ),
        "governance.full": _entry(
            "The network has as many validators and candidates as it may.",
            "Remove one, or wait until a candidate joins or lapses.",
        ),
        "governance.key_at_fault": _entry(
            "Evidence on the chain shows that this key contradicted itself.",
            "Give the validator a new key, and propose that one.",
        ),
        "governance.keys_stay": _entry(
            "The rules that the network runs do not let an institution replace its validator's key.",
            "Switch them first: `consilium governance switch shared --from 7d`.",
        ),
        "governance.last_validator": _entry(
            "The network would be left without a validator.",
            "Add another validator first.",
        ),
        "governance.no_validator": _entry(
            "The sender's institution runs no validator at present.",
            "Ask an institution that runs one to propose, or to vote.",
        ),
        "governance.not_candidate": _entry(
            "The key is not waiting to become a validator of the sender's institution, or its time has run out.",
            "Have its addition proposed and approved first.",
        ),
        "governance.not_proposer": _entry(
            "Another institution made the proposal.",
            "Only that one withdraws it. To be against it, vote: `consilium governance vote PROPOSAL --reject`.",
        ),
        "governance.not_recent": _entry(
            "The block that the candidate signed is too old, or not decided yet.",
            "Let the candidate catch up, and sign a block of now.",
        ),
        "governance.not_validator": _entry(
            "The key is not a validator's.",
            "Compare it with the validators that `consilium network show` lists.",
        ),
        "governance.other_block": _entry(
            "The candidate signed a block that is not of this chain.",
            "Start the candidate with this network's genesis file, and let it catch up.",
        ),
        "governance.outdated": _entry(
            "The proposal states all settings, or all quotas, and some were changed since it was made: accepting it "
            "would take that back.",
            "Propose the change again: `consilium governance propose` starts from what holds by now.",
        ),
        "governance.proposal_closed": _entry(
            "The proposal was accepted, rejected or withdrawn, or has lapsed.",
            "Propose it again if it is still wanted.",
        ),
        "governance.proposal_taken": _entry(
            "A proposal with this id already exists.",
            "Draw a new random id.",
        ),
        "governance.proposal_unknown": _entry(
            "No proposal has this id.",
            "Compare the id with the event that told of the proposal.",
        ),
        "governance.returned_already": _entry(
            "The validator said so a moment ago.",
            "Nothing to do: it votes again by itself after a few heights.",
        ),
        "governance.too_many_proposals": _entry(
            "The institution has as many open proposals as it may.",
            "Withdraw one with `consilium governance withdraw`, or wait until one is decided or lapses.",
        ),
        "governance.would_lock": _entry(
            "Institutions in good standing would no longer have a quorum of the validators, and nothing could be "
            "decided.",
            "Reinstate an institution, or add a validator of another one first.",
        ),
        "rules.approved_already": _entry(
            "This institution already approves the switch.",
            "Wait for the others: `consilium governance rules` shows who is missing.",
        ),
        "rules.bad_time": _entry(
            "The time of the switch has passed, or is more than a year ahead.",
            "Choose a time that leaves every institution days to upgrade.",
        ),
        "rules.equipped_already": _entry(
            "This validator has already said that it has the version.",
            "Nothing to do.",
        ),
        "rules.in_force_already": _entry(
            "The network already runs this version.",
            "Nothing to do. If `consilium governance rules` shows that it is to end, propose it for a time after that.",
        ),
        "rules.missing": _entry(
            "The network runs rules that this program does not have.",
            "Install the version of Consilium that the other nodes run, and start the node again. Its data is sound.",
        ),
        "rules.no_way_back": _entry(
            "Without these rules the network could not switch any others.",
            "Switch off the application that is not wanted.",
        ),
        "rules.not_proposed": _entry(
            "Nobody proposes this version, or its time has passed.",
            "Propose it with `consilium governance switch`.",
        ),
        "rules.other_settings": _entry(
            "The vote would bring back settings that the network has changed since it was proposed.",
            "Reject it, and propose it again.",
        ),
        "rules.other_time": _entry(
            "The switch is already proposed, for another time.",
            "Approve it for the time that the message names. Who proposed it can change that until another approves.",
        ),
        "rules.too_many": _entry(
            "As many switches are waiting for their time as there may be, or as one institution may propose alone.",
            "Wait until one has come into force, has lapsed, or was approved by another institution.",
        ),
        "settings.already_founded": _entry(
            "The genesis document states the network's settings twice.",
            "Keep one `settings.found` operation in the genesis document.",
        ),
        "settings.bad_policy": _entry(
            "The network's policy names a purpose that always takes consent.",
            "Take research and marketing, and whatever contains them, out of `policy_purposes`.",
        ),
    },
    "Identities, keys and credentials": {
        "attestation.bad_signature": _entry(
            "The second signature does not verify for this operation by this sender.",
            "Have the other person sign again, over exactly the body that is submitted.",
        ),
        "attestation.missing": _entry(
            "The operation takes a second signature, and has none.",
            "Ask a witness, a second person or another institution to sign: docs/reference/contracts.md says who "
            "may for each "
            "operation.",
        ),
        "attestation.not_independent": _entry(
            "Whoever signed second is already involved, or is not of the kind that may sign.",
            "Ask somebody of another institution; to break the glass, another practitioner.",
        ),
        "attestation.wrong_draft": _entry(
            "The file is not a draft of an act that takes a second signature, or is another sender's or network's.",
            "Use the file as the command wrote it, with the sender's own wallet.",
        ),
        "carried.bad_signature": _entry(
            "The act is not signed with the key of what it is about, for this operation on this network.",
            "Have whoever holds that key sign again, over exactly the body that is submitted.",
        ),
        "carried.other_carrier": _entry(
            "The act names another member to hand it in.",
            "Let that member hand it in, or have the act signed for you.",
        ),
        "carried.over": _entry(
            "The act was signed to hold until a time that is past.",
            "Have it signed again, with a later end.",
        ),
        "carried.used_already": _entry(
            "The act serves once, and was handed in before.",
            "Look at what came of it. To do the same again takes another signature.",
        ),
        "carried.wrong_file": _entry(
            "The file is no act for this operation that somebody signed with a thing's own key.",
            "Have it written or scanned again, and hand it in for what it was signed for.",
        ),
        "credential.bad_holder": _entry(
            "The key that a credential is to be bound to is not a lasting key of its subject, or did not sign for it.",
            "Have the subject sign with the key in their own hands, and name that key.",
        ),
        "credential.bad_subject": _entry(
            "Credentials are issued to institutions and practitioners only.",
            "Check the subject's id.",
        ),
        "credential.expired": _entry(
            "The credential has expired, or would be issued with an end that is past.",
            "Ask its issuer for a new one, with an end that is still to come.",
        ),
        "credential.id_taken": _entry(
            "A credential with this id already exists.",
            "Draw a new random id.",
        ),
        "credential.issuer_not_accredited": _entry(
            "The issuer is suspended, or may no longer issue credentials.",
            "Ask an accredited institution for a credential.",
        ),
        "credential.issuer_not_independent": _entry(
            "The licence is from an institution that employs one of the two persons.",
            "Use a licence from an issuer that employs neither.",
        ),
        "credential.key_not_bound": _entry(
            "The licence is not bound to the key that signed.",
            "Sign with the person's own key, which the licence names. A session key will not do: it is the "
            "employer's word.",
        ),
        "credential.not_the_issuer": _entry(
            "Only the issuer of a credential revokes it.",
            "Ask the issuer.",
        ),
        "credential.own_employee": _entry(
            "The issuer is the subject's own institution.",
            "Ask another accredited institution: an employer's word protects nobody.",
        ),
        "credential.revoked": _entry(
            "The issuer has revoked the credential.",
            "Ask the issuer why, and for a new one.",
        ),
        "credential.unknown": _entry(
            "This subject has no such credential of this kind.",
            "Compare the credential's id with what its issuer sent.",
        ),
        "did.malformed": _entry(
            "The text is neither a did:key of an Ed25519 or X25519 public key nor a did:consilium.",
            "Copy the whole identifier again: it starts with `did:key:z6Mk`, `did:key:z6LS` or `did:consilium`.",
        ),
        "did.other_network": _entry(
            "The identifier belongs to another network.",
            "Ask a node of the network whose chain id stands in the identifier.",
        ),
        "identity.bad_point": _entry(
            "The author point is not a point of the group.",
            "Use the public point of the institution's wallet.",
        ),
        "identity.bad_proof": _entry(
            "The new key did not sign the proof that its holder wants it registered here.",
            "Sign the digest that the operation asks for with the new key, for this chain and this sponsor.",
        ),
        "identity.bad_roles": _entry(
            "The roles are not in alphabetical order, or one is there twice.",
            "List each role once, in alphabetical order.",
        ),
        "identity.key_not_authorised": _entry(
            "The key may not speak for the sender: it is unknown, revoked, or another identity's.",
            "Sign with a current key of the sender, or register the key first.",
        ),
        "identity.key_taken": _entry(
            "The key is or was the key of an identity.",
            "Make a new key: a key belongs to one identity for ever.",
        ),
        "identity.last_key": _entry(
            "An identity's only key cannot be revoked: nobody could speak for it again.",
            "Add another key first, then revoke this one.",
        ),
        "identity.not_an_institution": _entry(
            "This takes an institution, and the identity is none.",
            "Have an institution sign, or name one.",
        ),
        "identity.not_own_key": _entry(
            "The key is not a current key of the sender.",
            "List the sender's keys, and revoke one of those.",
        ),
        "identity.not_the_sponsor": _entry(
            "Only the institution that enrolled this practitioner or application may do this.",
            "Ask that institution.",
        ),
        "identity.role_missing": _entry(
            "The identity is not an institution, or does not have the role that this takes.",
            "Use an institution that the network gave the role.",
        ),
        "identity.session_key": _entry(
            "A session's or guest's key changes no keys, represents no patient and passes no consent on.",
            "Sign with one of the identity's own keys.",
        ),
        "identity.session_over": _entry(
            "The session of this key has ended, or what a patient shared by a link has.",
            "Log in at the institution again; ask the patient for another link.",
        ),
        "identity.status_unchanged": _entry(
            "The identity already has this status.",
            "Nothing to do.",
        ),
        "identity.suspended": _entry(
            "The identity is suspended, or the institution that employs it is.",
            "Ask the institution that enrolled it.",
        ),
        "identity.too_many_keys": _entry(
            "The identity has as many keys as it may.",
            "Revoke one that is no longer used.",
        ),
        "identity.unknown": _entry(
            "No such identity is registered on this network.",
            "Check the id, or have the identity enrolled first.",
        ),
        "session.bad_period": _entry(
            "The session would already be over, or would last longer than twelve hours.",
            "Choose an end within twelve hours.",
        ),
        "session.too_many": _entry(
            "The practitioner has as many sessions as may run at a time.",
            "End one.",
        ),
        "session.unknown": _entry(
            "The key is not of a running session of this practitioner.",
            "Nothing to do: it has ended.",
        ),
        "staff.bad_answer": _entry(
            "What an institution calls its staff is not signed by it.",
            "Tell the institution: whoever answers for it is somebody else. People stand as ids meanwhile.",
        ),
        "staff.bad_question": _entry(
            "The question who somebody is, is not signed by whoever asks, or their clock and the node's are more than "
            "five minutes apart.",
            "Sign with the wallet of the person who asks, and set the clocks.",
        ),
        "staff.none": _entry(
            "The node has no institution's wallet, so it speaks for nobody's staff.",
            "Ask the node of the institution that employs them.",
        ),
    },
    "Wallets and sealing": {
        "sealing.bad_partial": _entry(
            "Custodians answered with partials that are not theirs, and too few sound ones are left.",
            "Ask further custodians, and report those that the message names: their own answers prove them false.",
        ),
        "sealing.bad_point": _entry(
            "A public value is not a point of the prime-order group of Ed25519.",
            "Fetch the compartment's key or the record from another node, and report the sender.",
        ),
        "sealing.bad_proof": _entry(
            "The wrapped key was not made for this record: its author's proof does not hold in this context.",
            "Check record, compartment, epoch and author. If they are right, the wrap was copied: report its author.",
        ),
        "sealing.bad_recipient": _entry(
            "The recipient's X25519 key shares no secret with anybody.",
            "Ask the recipient for their encryption key again.",
        ),
        "sealing.bad_share": _entry(
            "The share is not the one that the compartment's public commitments promise to this custodian.",
            "Ask whoever made the compartment for the share again. Until then this custodian cannot help to open it.",
        ),
        "sealing.bad_signature": _entry(
            "The author's signature is not over this header in this context.",
            "Fetch the envelope from another custodian. If it is the same there, report the record's author.",
        ),
        "sealing.damaged": _entry(
            "The envelope is cut off or was changed, or the key is that of another one.",
            "Fetch the envelope from another custodian, and check that it is the one that the chain anchors.",
        ),
        "sealing.too_few_partials": _entry(
            "Fewer custodians have answered than it takes to open the record.",
            "Wait for further custodians, or ask those that have not answered.",
        ),
        "sealing.too_large": _entry(
            "The payload or envelope is larger than its limit.",
            "Seal it as a stream, or split the document.",
        ),
        "sealing.wrong_anchor": _entry(
            "The envelope is not the one that the chain anchors for this record.",
            "Fetch the envelope from another custodian, and report whoever sent this one.",
        ),
        "sealing.wrong_compartment": _entry(
            "The key or share belongs to another compartment, epoch or network than the record.",
            "Look up the record's compartment and epoch on the chain, and use their key.",
        ),
        "sealing.wrong_key": _entry(
            "What was sealed is not for this key, or was damaged on its way.",
            "Use the wallet whose encryption key the sender was given, or ask for it again.",
        ),
        "sealing.wrong_request": _entry(
            "The custodian's answer belongs to another request.",
            "Ask again with the id of the request that was decided.",
        ),
        "sealing.wrong_version": _entry(
            "This program does not know the format's version.",
            "Use a program of the same version as the one that sealed it.",
        ),
        "wallet.bad_words": _entry(
            "The recovery words are not 24 words of the BIP-39 list, or their checksum does not match.",
            "Compare them with the paper one by one: one wrong word, or two that are swapped, is all it takes.",
        ),
        "wallet.changed": _entry(
            "Another command changed the wallet's file at the same time, in the same place.",
            "Run the command again: it starts from what the file has.",
        ),
        "wallet.damaged": _entry(
            "The file is not a wallet, or its bytes were changed.",
            "Restore the wallet from its backup. Nothing in this file was used.",
        ),
        "wallet.exists": _entry(
            "There is already a file where the new wallet would be written.",
            "Choose another path, or move the old wallet away: it is never overwritten.",
        ),
        "wallet.full": _entry(
            "The wallet holds as many compartment secrets as it may.",
            "Hand secrets over to custodians and remove them, or use a second wallet.",
        ),
        "wallet.missing": _entry(
            "The wallet's file cannot be read.",
            "Check the path, and that this user may read the file.",
        ),
        "wallet.not_taken": _entry(
            "The node goes on signing with the old key of its institution's wallet, though the file has a new one.",
            "See `failing` in `consilium node status`: it says why. Put that right, and run the command again: it goes "
            "on where it stopped.",
        ),
        "wallet.too_costly": _entry(
            "Deriving the file's key would take more memory or more passes than this program allows.",
            "Do not open it: no program of this project writes such a file.",
        ),
        "wallet.too_large": _entry(
            "The file is larger than any wallet.",
            "Check the path: this is not a wallet.",
        ),
        "wallet.unwritable": _entry(
            "The wallet could not be written. An older file, if there was one, is untouched.",
            "Check the folder, its permissions and the free space, and try again.",
        ),
        "wallet.weak_passphrase": _entry(
            "The passphrase is too short or too long.",
            "Use at least eight characters; a sentence of several words is best.",
        ),
        "wallet.wrong_passphrase": _entry(
            "The passphrase does not open this wallet.",
            "Type it again. Without it nobody can open the wallet.",
        ),
        "wallet.wrong_version": _entry(
            "The wallet was written by a newer program.",
            "Update this program, then open the wallet again.",
        ),
    },
    "Importing and recording": {
        "links.bad_document": _entry(
            "The document that links two accounts is damaged, or is not signed by who it says.",
            "Get the file again from whoever signed before you, or draw up a new link.",
        ),
        "links.incomplete": _entry(
            "Not everybody who must has signed the link.",
            "Give the file to whoever the message names: they sign with `consilium patients link-accept`.",
        ),
        "links.linked_already": _entry(
            "The two accounts belong together already, by way of a third.",
            "Nothing to do: whoever reads one finds the others.",
        ),
        "links.not_managed": _entry(
            "An institution speaks only for accounts that it manages.",
            "Ask the patient to sign with the account's wallet, or the institution that manages the account.",
        ),
        "links.one_account": _entry(
            "An account cannot be linked with itself.",
            "Give the wallet or id of the person's other account.",
        ),
        "links.other_account": _entry(
            "The link is about other accounts than this one.",
            "Give the wallet of one of the two accounts that the link names.",
        ),
        "links.too_many": _entry(
            "The account was linked as often as it can be.",
            "Open a new account for the patient, and link that.",
        ),
        "links.unanswered": _entry(
            "Records were made while the accounts were linked, and nobody has said whose they are.",
            "Say of each whether it stays or moves to the other account: `consilium patients unlink` lists them.",
        ),
        "links.unknown": _entry(
            "The two accounts are not linked.",
            "`consilium patients links` lists the links of an account.",
        ),
        "receiving.full": _entry(
            "The records that wait to be recorded fill the room that they have, or the disk.",
            "The sender tries again later. Give the disk room, or raise `[intake] waiting_bytes`. `consilium doctor` "
            "shows whether the network decides.",
        ),
        "receiving.unusable": _entry(
            "The file of what waits to be recorded, beside the node's keys, cannot be read or written.",
            "Check `receiving.sqlite` in the node's folder: its permissions, and the disk.",
        ),
        "records.already_open": _entry(
            "The patient already has compartments.",
            "Use the compartments that the ledger has for this patient.",
        ),
        "records.bad_classes": _entry(
            "The record's further compartments are not other compartments of the same patient in ascending order.",
            "Name each compartment of the record's further classes once, sorted by id.",
        ),
        "records.bad_sharing": _entry(
            "The sharing asks for more custodians than there are, or names one twice.",
            "Give between one and as many commitments as custodians, and each custodian once.",
        ),
        "records.bundle_mismatch": _entry(
            "The bundle was begun for another patient, or with another count.",
            "Anchor the rest of a bundle with the same patient and count, or draw a new bundle id.",
        ),
        "readings.bad_log": _entry(
            "The node's log of who read the institution's own records is damaged, or was changed. The message names "
            "the first line that is wrong. Nothing is opened this way any more.",
            "If the message says that a newer program wrote the line, install that one: nothing is wrong. Otherwise "
            "keep a copy of the node's folder for whoever investigates, then restore the node from a backup.",
        ),
        "readings.bad_signature": _entry(
            "The signature of the request to read, or to see who read, is not by a key of the person who asks.",
            "Sign with the wallet of the person who reads.",
        ),
        "readings.bad_times": _entry(
            "The reader's computer and the node disagree about the time by more than five minutes.",
            "Set the clocks.",
        ),
        "readings.not_employed": _entry(
            "Only practitioners of the institution read its own records this way.",
            "Sign as a practitioner whom the institution enrolled. Everybody else asks the ledger: `consilium records "
            "read`.",
        ),
        "readings.not_recorded_here": _entry(
            "A record is another institution's, another patient's, or unknown.",
            "Ask the ledger for what others recorded: `consilium records read`.",
        ),
        "readings.not_yours": _entry(
            "The node has no institution's wallet, so it has no records of its own.",
            "Ask the node of the institution that recorded them.",
        ),
        "readings.out_of_order": _entry(
            "The lines do not follow those that the ledger has a commitment to.",
            "Nothing: the node goes on where the ledger is.",
        ),
        "records.bundle_too_large": _entry(
            "The import has no records, or more than one bundle may have.",
            "Split the bundle; the message names the limit.",
        ),
        "records.class_map_missing": _entry(
            "A record is of a sensitive class, and the patient's class map is not at hand.",
            "Ask the patient for the class map: only the patient's wallet can make it.",
        ),
        "records.class_map_wrong": _entry(
            "The class map does not open the commitments that the chain has for the patient's compartments.",
            "Ask the patient for the map again, and seal nothing with this one.",
        ),
        "records.classes_incomplete": _entry(
            "The compartments are not as many as the network has classes, or not exactly one of them is general.",
            "Open one compartment of every class at once: docs/reference/contracts.md lists the classes.",
        ),
        "records.epoch_ended": _entry(
            "The record is sealed to an epoch that is not the compartment's current one.",
            "Seal the record to the current epoch's key, and anchor it again.",
        ),
        "records.held": _entry(
            "A law keeps the record where it is: moved, it would stand in two places.",
            "`consilium erasure list` shows who holds it. Move it when the hold has ended.",
        ),
        "records.id_taken": _entry(
            "A record or compartment with this id already exists.",
            "Draw another random id, and sign again.",
        ),
        "records.key_unchanged": _entry(
            "The new epoch has the public key of the epoch that it ends.",
            "Make a new compartment key for the new epoch.",
        ),
        "records.last_epoch": _entry(
            "The compartment has had as many epochs as can be counted.",
            "Report this: no compartment should get so far.",
        ),
        "records.moved_already": _entry(
            "The record was moved before, to another place than this one.",
            "Move the record that stands in its place: the message names it.",
        ),
        "records.not_a_patient": _entry(
            "The identity is not a patient.",
            "Name the patient's identity.",
        ),
        "records.not_yours": _entry(
            "Only the patient, a guardian or the patient's manager may do this; a takeover, only the patient.",
            "Sign as one of them.",
        ),
        "records.order_says_something": _entry(
            "The compartments are not in the order of their ids, or an id comes twice.",
            "Sort the compartments by id: any other order would say which is of which class.",
        ),
        "records.patients_own_key": _entry(
            "The patient made this compartment's key, and whoever makes a key can read what is sealed to it.",
            "Ask the patient to begin the epoch.",
        ),
        "records.position_taken": _entry(
            "The bundle already has a record at this position, or has no such position.",
            "Give each record of a bundle its own position, below the count.",
        ),
        "records.same_place": _entry(
            "The record is in this place already.",
            "Nothing to do. `--to` names the classes that it shall have, `--account` the account that it shall go to.",
        ),
        "records.too_few_custodians": _entry(
            "Fewer custodians could open a sensitive class together than the network demands.",
            "Share the compartment among more custodians, with at least the threshold that the network demands.",
        ),
        "records.too_many_epochs": _entry(
            "Others than the patient began as many epochs of this compartment within 30 days as they may.",
            "Wait, or ask the patient to begin the epoch.",
        ),
        "records.too_many_keepers": _entry(
            "So many institutions keep records of this epoch that an erasure could not name one more.",
            "Begin a new epoch of the compartment, then record again.",
        ),
        "records.unknown_class": _entry(
            "The patient's class map has no compartment of this class.",
            "Use one of the network's classes: docs/reference/contracts.md lists them.",
        ),
        "records.unknown_compartment": _entry(
            "No compartment has this id, or the patient has none yet.",
            "`consilium keys show --json` names those of a patient's wallet, the access log those that were asked "
            "for.",
        ),
    },
    "Finding patients": {
        "patients.bad_card": _entry(
            "What was scanned or typed is no card or one-time key, or the card cannot be taken like this.",
            "Scan or type it again. A one-time key has twelve letters and digits; a card is made anew with "
            "`consilium patients card`.",
        ),
        "patients.bad_deal": _entry(
            "A part of the tag key is wrong, or does not belong with the others.",
            "Ask the institution that the message names for its deal again, and give every member the same files.",
        ),
        "patients.bad_part": _entry(
            "An institution answered with something else than its part of the tag.",
            "The others answer without it, if they are enough. Tell the institution: its node is damaged, or "
            "lies.",
        ),
        "patients.bad_plan": _entry(
            "A tag key cannot have these members and this threshold.",
            "Name 1 to 16 different institutions, and a threshold that they can reach.",
        ),
        "patients.bad_signature": _entry(
            "The question is not signed by the key that it names, for this institution.",
            "Ask again with the wallet of whoever asks, at the node of the institution that is meant.",
        ),
        "patients.directory_unusable": _entry(
            "The node's directory of patients who can be found cannot be read or written.",
            "The message says why. Make room on the disk, mount it for writing, or give `data/patients` in the node's "
            "folder to the user that the node runs as: then all is as it was. Only if the message calls the file "
            "malformed or no database, move it away and register the patients again. Until then the node attests no "
            "erasure.",
        ),
        "patients.disabled": _entry(
            "The node has no wallet of an institution, so it finds nobody and lets nobody be found.",
            "Ask the node of an institution, or give this one its wallet in `[custodian]`.",
        ),
        "patients.no_key": _entry(
            "The node knows no tag key, without which official numbers cannot be compared.",
            "Have the members deal one, and install it at this node: `consilium patients deal --help`.",
        ),
        "patients.no_share": _entry(
            "The institution has no share of the tag key.",
            "Ask institutions that the key names as its members; `consilium patients install` shows them.",
        ),
        "patients.not_a_dealer": _entry(
            "The institution cannot deal for this tag key.",
            "Only members deal a first key, and only its members pass a key on.",
        ),
        "patients.not_a_member": _entry(
            "Patients cannot ask about official numbers.",
            "Ask as an institution of the network, or as somebody who works for one.",
        ),
        "patients.not_enrolled_here": _entry(
            "The institution did not enrol this patient.",
            "Register the number at the institution that opened the patient's account.",
        ),
        "patients.number_taken": _entry(
            "Another patient of this institution is registered with this number.",
            "Find out whose number it is. If one person has two accounts, register only the one that is in use.",
        ),
        "patients.other_key": _entry(
            "Nodes have different tag keys, or one is about to lose the key that its directory depends on.",
            "Give every member the same deals. `consilium patients install --replace` takes a key with another "
            "secret; whoever was registered must then be registered again.",
        ),
        "patients.stale_question": _entry(
            "The question was signed too long ago, by the clock of the node that was asked.",
            "Ask again; if that does not help, compare the clocks of both computers.",
        ),
        "patients.too_few_deals": _entry(
            "Deals of members are missing, without which there is no tag key.",
            "A first key takes a deal of every member, one that is passed on as many as make a tag together.",
        ),
        "patients.too_few_parts": _entry(
            "Too few institutions answered to compute the tag of the number.",
            "Ask more members of the tag key, or wait until their nodes run again. The message says who failed.",
        ),
        "patients.too_many_cards": _entry(
            "The node keeps as many patients' cards as it can.",
            "Show the card itself, or ask for a one-time key in some minutes.",
        ),
        "patients.too_many_numbers": _entry(
            "The patient is registered with as many numbers as a directory takes.",
            "Forget the patient's numbers, and register those that are in use.",
        ),
        "patients.too_often": _entry(
            "The institution asked this node as many questions as it may within a day.",
            "Wait, or ask the other institution to raise `questions_per_day` in its configuration.",
        ),
        "patients.unknown_card": _entry(
            "No institution that was asked has a card for this one-time key, or it was given out before.",
            "Ask the node where the patient made it, or have the patient make another: a key serves once, for "
            "minutes.",
        ),
    },
    "Guests": {
        "guest.bad_link": _entry(
            "This is no link by which a patient shares, or a part of one.",
            "Copy it whole: it ends in `#/open/` and 22 characters. Or scan the QR code.",
        ),
        "guest.bad_period": _entry(
            "What is shared by a link would already be over, or would last longer than 90 days.",
            "Choose an end within 90 days, and make another link then.",
        ),
        "guest.bad_text": _entry(
            "Whom a link is for, who shares, or the passcode is too long.",
            "Say it in up to 100 characters.",
        ),
        "guest.door_taken": _entry(
            "Somebody was already invited with the key of this link.",
            "Make another link: each has a key of its own.",
        ),
        "guest.over": _entry(
            "What was shared by this link is over: its day came, or the patient ended it.",
            "Ask the patient for another link.",
        ),
        "guest.unknown": _entry(
            "There is no such link on this network, or no such guest of this patient.",
            "Check that the node is of the patient's network. Patients find their links with `consilium guest list`.",
        ),
    },
    "Acts of people at home": {
        "carrying.not_from_home": _entry(
            "The operation is not meant for people at home: a node signs no other in its institution's name.",
            "Have a member of the network hand it in, with its own wallet.",
        ),
        "carrying.off": _entry(
            "This node hands in nothing for people at home: it has no wallet of its institution, or its operator "
            "switched that off (`hands_in` in `[carrying]`).",
            "Ask another institution's node. Acts that name this institution can be handed in by its staff.",
        ),
        "carrying.too_often": _entry(
            "More acts came within a minute than the node's operator lets it take, of this key or of all together.",
            "Wait for `retry_after_ms`, then ask again with the same acts.",
        ),
    },
    "Rooms": {
        "rooms.bad_signature": _entry(
            "The call is not signed by the key that it names, or what was said was changed on its way.",
            "Say it again, with the key of the thing itself. If it happens again, do not go on talking by this node.",
        ),
        "rooms.closed": _entry(
            "The room is not open yet, or not any more.",
            "Look when the thing begins and ends, and come back in that time.",
        ),
        "rooms.elsewhere": _entry(
            "Another node has this room, where both sides meet: one of the institution that the message names.",
            "Seal the call to that institution (`institutions.ask`): any node passes it on to the right one.",
        ),
        "rooms.full": _entry(
            "As many rooms are in use at this node as its operator allows (`rooms_max` in `[rooms]`).",
            "Try again in a few minutes. Rooms that nobody enters any more make room by themselves.",
        ),
        "rooms.no_relay": _entry(
            "The institution names TURN servers, and its node cannot read the secret that it shares with them.",
            "Its operator finds the reason with `consilium doctor`, and in the node's log.",
        ),
        "rooms.not_yours": _entry(
            "The key is of neither side of this thing.",
            "Use the key with which the thing was made or booked. It may have another one since.",
        ),
        "rooms.too_long": _entry(
            "A text is longer than a room takes, even compressed (TEXT_BYTES_MAX, 10 KiB).",
            "Say it in parts, or once both sides talk to each other.",
        ),
        "rooms.unknown": _entry(
            "There is no such thing in state, or its two sides have no room.",
            "Compare the id. What was made a moment ago can be asked for after the next block.",
        ),
        "rooms.wrong_time": _entry(
            "The clocks of whoever calls and of the node are more than a minute apart, or the call is an old one.",
            "Call again by the network's time, which `node.status` tells, or set the clock.",
        ),
    },
    "Sealed letters": {
        "letters.bad_signature": _entry(
            "The request is not signed by the key that it names, or was changed on its way.",
            "Ask again with the wallet of whoever asks, or with the key of the thing itself.",
        ),
        "letters.bad_size": _entry(
            "The text is empty, or longer than a letter may be (LETTER_BYTES_MAX, 64 KiB).",
            "Leave out what the reader does not need. What is longer belongs into a record.",
        ),
        "letters.damaged": _entry(
            "The bytes are not those that the letter's digest stands for.",
            "Send them again. If you were fetching the letter, ask another node.",
        ),
        "letters.full": _entry(
            "The institution has left as many letters at this node as it may (LETTERS_MAX, LETTERS_BYTES_MAX).",
            "Nodes drop letters once their things are over: end what is not needed any more, or ask other nodes.",
        ),
        "letters.locked": _entry(
            "The node took too many wrong answers for this letter (TRIES_MAX), and gives it for none any more.",
            "Ask whoever sent the link for another one. They still see the letter, and can end the old link.",
        ),
        "letters.not_a_member": _entry(
            "Only institutions, their staff, and patients or keys that the thing names as readers leave letters.",
            "Sign as an institution of the network, as the patient whose thing it is, or with the thing's own key.",
        ),
        "letters.not_here": _entry(
            "The node does not have this letter.",
            "Ask other nodes, first that of the institution that wrote it. If none has it, have it left again.",
        ),
        "letters.not_named": _entry(
            "Nothing in state names this letter: the thing is unknown, gone or over, or names another.",
            "Look at the thing again: it may have changed meanwhile. If it was made a moment ago, ask again.",
        ),
        "letters.not_yours": _entry(
            "The thing does not name whoever asks as a reader of its letter.",
            "Sign as the institution that the thing names now, or with the thing's own key.",
        ),
        "letters.stale_request": _entry(
            "The computer of whoever asks and the node disagree about the time by more than five minutes.",
            "Set the clocks, and ask again.",
        ),
        "letters.wrong_answer": _entry(
            "The passcode does not belong to this link, or none was given where one is needed.",
            "Ask whoever sent the link for the passcode. Nodes take a few wrong ones, and then none.",
        ),
    },
    "Consents, treatment and representatives": {
        "consent.already_revoked": _entry(
            "The consent has already been revoked.",
            "Nothing to do.",
        ),
        "consent.bad_depths": _entry(
            "The provisions are not one root at depth 0, followed by exceptions of rising depth.",
            "Give the root first, and each exception after what it is an exception to.",
        ),
        "consent.bad_period": _entry(
            "The consent would end before it begins, or has already ended.",
            "Choose a `not_after` that is later than `not_before` and than block time.",
        ),
        "consent.beyond_bounds": _entry(
            "A manager, delegate or guardian consents to more than they may alone: docs/reference/contracts.md has "
            "the bounds.",
            "Let the patient sign, or another institution countersign.",
        ),
        "consent.beyond_lease": _entry(
            "The consent would outlive the lease of the representative who grants it.",
            "Let it end with the lease at the latest.",
        ),
        "consent.conditions_incomplete": _entry(
            "A provision has a condition and the consent names no sealed document, or the reverse.",
            "Seal the conditions of all conditional provisions in one document, and name its digest.",
        ),
        "consent.foreign_compartment": _entry(
            "The consent names a compartment that is not the patient's.",
            "Name the patient's own compartments, or none to mean all of them.",
        ),
        "consent.id_taken": _entry(
            "A consent with this id already exists.",
            "Draw another random id, and sign again.",
        ),
        "consent.not_appointed": _entry(
            "An institution consents for a patient whom it enrolled, and the patient never appointed it. A patient "
            "with a wallet of their own consents themselves.",
            "Let the patient sign, or appoint the institution as a delegate: `consilium representation appoint`.",
        ),
        "consent.not_the_patient": _entry(
            "The sender is neither the patient nor somebody who may do this for the patient.",
            "Sign as the patient whom it is about.",
        ),
        "consent.purpose_missing": _entry(
            "A permit names no purpose.",
            "Name at least one purpose: only a denial may be about all of them.",
        ),
        "consent.too_many": _entry(
            "The patient has as many current consents to this grantee as there may be.",
            "Revoke one that is no longer needed, or put several purposes into one consent.",
        ),
        "consent.too_many_actors": _entry(
            "The consent names more actors than one consent may.",
            "Grant several consents, or form a team and name that.",
        ),
        "consent.unknown": _entry(
            "No consent has this id.",
            "Check the id. If it was granted a moment ago, wait for its receipt.",
        ),
        "consent.unknown_grantee": _entry(
            "The grantee is not an institution, practitioner or team of this network, or not one that this can name. "
            "A patient names guests of their own alone.",
            "Check the grantee's id.",
        ),
        "consent.unknown_purpose": _entry(
            "The purpose is not a code of HL7's PurposeOfUse.",
            "Use a code such as TREAT, HPAYMT or HRESCH; docs/reference/contracts.md says where the list is.",
        ),
        "consent.unknown_source": _entry(
            "The source is not a record of this patient.",
            "Import and anchor the original first, and name its record.",
        ),
        "delegation.longer": _entry(
            "The consent that is passed on would begin before, or end after, the one that it comes from.",
            "Keep its period within that of the consent.",
        ),
        "delegation.not_the_grantee": _entry(
            "Only an actor of the consent itself passes it on.",
            "Let the institution or practitioner that the consent names do it.",
        ),
        "delegation.not_transferable": _entry(
            "The consent does not let itself be passed on, denies something, or has exceptions.",
            "Ask the patient for a consent that is transferable, with one permit.",
        ),
        "delegation.parent_ended": _entry(
            "The consent that would be passed on has ended or was revoked.",
            "Ask the patient for a new one.",
        ),
        "delegation.too_deep": _entry(
            "The consent was already passed on once, and goes no further.",
            "Ask the patient, or the one whom the patient named.",
        ),
        "delegation.wider": _entry(
            "The consent that is passed on would permit more purposes or compartments than the one that it comes from.",
            "Name a part of the consent's purposes and compartments.",
        ),
        "mandate.id_taken": _entry(
            "A mandate with this id already exists.",
            "Draw a new random id.",
        ),
        "mandate.not_yours": _entry(
            "Only the issuer of a mandate withdraws it.",
            "Ask the issuer.",
        ),
        "mandate.too_many": _entry(
            "This reader has as many mandates about this patient as there may be.",
            "Withdraw one that is no longer needed.",
        ),
        "mandate.unknown": _entry(
            "No mandate has this id.",
            "Compare the id with the event that told of it.",
        ),
        "mandate.withdrawn_already": _entry(
            "The mandate has already been withdrawn.",
            "Nothing to do.",
        ),
        "representation.bad_period": _entry(
            "The lease would already be over, or would run too long.",
            "Choose an end between now and five years ahead.",
        ),
        "representation.bad_representative": _entry(
            "The patient, applications and guests represent nobody, nor can the patient's manager be a guardian.",
            "Appoint another person or institution. The manager can be a delegate since version 3 of the rules.",
        ),
        "representation.not_a_quarter_day": _entry(
            "A guardian's lease ends at midnight (UTC) of 1 January, April, July or October.",
            "Choose the next quarter day, and enforce the exact end off the chain.",
        ),
        "representation.not_appointed": _entry(
            "Nobody appointed this representative, or it was dismissed.",
            "Look at the patient's account: `consilium representation show`.",
        ),
        "representation.not_the_patient": _entry(
            "Only the patient does this; for a guardian also the manager, with a countersignature.",
            "Ask the patient.",
        ),
        "representation.out_of_date": _entry(
            "Somebody was appointed or dismissed since this was signed.",
            "Read the account's count again, and sign with that.",
        ),
        "representation.too_many": _entry(
            "The patient has as many representatives as there may be.",
            "Dismiss one first.",
        ),
        "takeover.classes_incomplete": _entry(
            "A takeover hides the class of every compartment anew, each by a commitment of its own, or of none.",
            "Make a commitment for each of the patient's compartments, in the order of their ids, or send none.",
        ),
        "takeover.epochs_incomplete": _entry(
            "A takeover begins an epoch of every compartment, in the order of their ids.",
            "Make a new key for each of the patient's compartments.",
        ),
        "teams.id_taken": _entry(
            "A team or identity with this id already exists.",
            "Draw a new random id.",
        ),
        "teams.member_already": _entry(
            "The practitioner is already a member.",
            "Nothing to do.",
        ),
        "teams.no_member": _entry(
            "The practitioner is neither a member nor invited.",
            "Nothing to do.",
        ),
        "teams.not_a_practitioner": _entry(
            "Only practitioners are members of teams.",
            "Name a practitioner.",
        ),
        "teams.not_employed": _entry(
            "A role is for the institution's own staff.",
            "Form a care team for people of several institutions.",
        ),
        "teams.not_invited": _entry(
            "No institution admitted this practitioner to the team.",
            "Ask the institution that formed the team.",
        ),
        "teams.not_yours": _entry(
            "Only the institution that formed the team does this.",
            "Ask that institution.",
        ),
        "teams.too_many": _entry(
            "The practitioner is a member of as many teams as one may be.",
            "Leave one first.",
        ),
        "teams.unknown": _entry(
            "No team has this id.",
            "Ask the institution that formed the team for its id.",
        ),
        "treatment.bad_period": _entry(
            "The relationship would already be over, or would run longer than thirty days.",
            "Choose an end within thirty days, and attest it again if treatment goes on.",
        ),
        "treatment.ended_already": _entry(
            "The relationship has already ended.",
            "Nothing to do.",
        ),
        "treatment.id_taken": _entry(
            "A relationship with this id already exists.",
            "Draw a new random id.",
        ),
        "treatment.not_employed": _entry(
            "A practitioner who is named does not work for the institution.",
            "Name the institution's own staff, or nobody to mean all of it.",
        ),
        "treatment.not_yours": _entry(
            "Only the institution and the patient end a relationship.",
            "Ask one of them.",
        ),
        "treatment.too_many": _entry(
            "The institution has as many relationships with this patient as there may be.",
            "End one that is over.",
        ),
        "treatment.unknown": _entry(
            "No relationship has this id.",
            "Compare the id with the event that told of it.",
        ),
    },
    "Writing": {
        "writing.bad_period": _entry(
            "The order would already be over, would stand longer than a year, or longer than the order that it comes "
            "from.",
            "Choose an earlier end, or ask somebody who treats the patient to order it.",
        ),
        "writing.decided_already": _entry(
            "This was decided already, in the same way.",
            "Nothing to do.",
        ),
        "writing.has_reason": _entry(
            "Its author had a reason to record it. Only what was recorded without one is confirmed or hidden.",
            "Talk to the author. To decide who reads it, change your consents.",
        ),
        "writing.id_taken": _entry(
            "An order with this id already exists.",
            "Draw a new random id.",
        ),
        "writing.no_reason": _entry(
            "Only the patient, and institutions that have a reason to write into the chart themselves, order "
            "something.",
            "Attest the treatment first, or ask the patient.",
        ),
        "writing.not_yours": _entry(
            "Only the patient, or who speaks for the patient, confirms or hides an entry.",
            "Ask one of them.",
        ),
        "writing.patient_decided": _entry(
            "The patient decided on this entry in person.",
            "Ask the patient to change it.",
        ),
        "writing.stopped": _entry(
            "The network stopped this institution from recording without a reason, because it did so too often.",
            "Have whoever treats the patient order it, or ask the patient to. What has a reason is still recorded.",
        ),
        "writing.unknown": _entry(
            "No complete bundle of this author has this id, or it was recorded before the network kept reasons.",
            "Compare author and bundle with `consilium records list`.",
        ),
    },
    "Corrections": {
        "corrections.another_patient": _entry(
            "The two records are of different patients: one cannot take the other's place.",
            "Look at whose they are with `consilium records list`. What stands in the wrong chart is moved with "
            "`consilium records move`.",
        ),
        "corrections.has_versions": _entry(
            "The record that was to take another's place corrects one already, or was itself corrected.",
            "Record the correction as a new record, and name that.",
        ),
        "corrections.not_read": _entry(
            "A decision that was named did not open the outdated record, so its reader is not told of it.",
            "Name only decisions of the access log that allowed to read this record; `consilium records correct` finds "
            "them.",
        ),
        "corrections.not_yours": _entry(
            "Only the institution that recorded something corrects it.",
            "Ask its author. What you know better, record as an entry of your own.",
        ),
        "corrections.outdated": _entry(
            "The record was corrected already: another took its place.",
            "Correct the newest version, which the message names.",
        ),
        "corrections.too_many": _entry(
            "The record has as many versions as one may have.",
            "Record it as a new entry.",
        ),
        "corrections.unknown_record": _entry(
            "No record has this id, or its bundle is not complete.",
            "Compare the id with `consilium records list`.",
        ),
    },
    "Reading": {
        "access.bad_application": _entry(
            "The application that the request names is unknown, suspended, or not one of the reader's institution.",
            "Name an application that the reader's institution enrolled, or none.",
        ),
        "access.consent_ended": _entry(
            "The consent that decided has been revoked or has expired since the decision.",
            "Ask again: the new request is decided on what holds now.",
        ),
        "access.epoch_ended": _entry(
            "The compartment has begun another epoch since the decision.",
            "Ask again: the new request is decided on the current epoch.",
        ),
        "access.not_a_reader": _entry(
            "An application does not ask in its own name.",
            "Send the request as the reader; the request can name the application.",
        ),
        "access.not_allowed": _entry(
            "The committed decision does not allow this, or the ledger would no longer allow it.",
            "Look at the verdict's basis, ask the patient for consent, then ask again.",
        ),
        "access.nothing_named": _entry(
            "The request names neither records nor compartments, or both.",
            "Name either records or compartments.",
        ),
        "access.too_many_compartments": _entry(
            "The records of the request lie in more compartments than one decision has room for.",
            "Split the request: docs/reference/contracts.md has the limit.",
        ),
        "access.too_many_conditions": _entry(
            "What the request names depends on more sealed conditions than one verdict has room for.",
            "Ask for fewer records at once, or have the patient revoke consents: docs/reference/contracts.md has "
            "the limit.",
        ),
        "access.too_many_consents": _entry(
            "So many consents could apply to what the request names that weighing them would hold up every node.",
            "Split the request, or the transaction: docs/reference/contracts.md has the limit.",
        ),
        "access.window_closed": _entry(
            "The time in which custodians release what the decision allows is over.",
            "Ask again, and fetch within 15 minutes of the decision.",
        ),
        "custodian.bad_signature": _entry(
            "The request for release is not signed by the key that asked the ledger.",
            "Ask with the session that submitted the access request.",
        ),
        "custodian.disabled": _entry(
            "This node has no institution wallet, so it keeps no shares and releases nothing.",
            "Ask the custodian that the compartment names, or give this node its wallet in `[custodian]`.",
        ),
        "custodian.fork": _entry(
            "Nodes proved two different blocks of one height: more than a third of the validators lied.",
            "Release nothing. Keep both receipts as evidence, and tell the institutions of the network.",
        ),
        "custodian.incomplete": _entry(
            "The custodians left out records that the decision opens.",
            "Ask the other custodians of the patient's compartments as well, and report the one that left them out.",
        ),
        "custodian.no_conditions": _entry(
            "The patient's conditions, on which the decision depends, are not kept here.",
            "Ask another custodian, or tell the patient's institution to deliver the conditions again.",
        ),
        "custodian.no_decision": _entry(
            "There is no certified decision for this transaction and operation.",
            "Submit an access request, and wait until it is certified.",
        ),
        "custodian.no_share": _entry(
            "This custodian has no share for the record's compartment.",
            "Deposit the share again from the wallet that made the compartment, or ask another custodian.",
        ),
        "custodian.not_ours": _entry(
            "The chain does not name this institution as a custodian of that compartment's epoch.",
            "Deposit the share at the custodian that the chain names.",
        ),
        "custodian.nothing_allowed": _entry(
            "Every verdict of the decision is a denial.",
            "Look at the bases of the verdicts, and ask the patient for consent.",
        ),
        "custodian.release_too_large": _entry(
            "The decision opens more than a reader takes into memory at a time.",
            "Ask for fewer records at a time, or take what is released page by page.",
        ),
        "custodian.stale": _entry(
            "The custodian's node could not make sure that it has every block: too few validators answered it, or it "
            "lacks blocks that a quorum has. A consent may have been revoked in one of them.",
            "Wait until the node follows the chain again, and check its peers: `consilium node status`. Other "
            "custodians may answer meanwhile. Where the message names a clock, set that.",
        ),
        "custodian.too_few_nodes": _entry(
            "A custodian without a node asks several, and fewer than two showed a certified block.",
            "Check the addresses and the nodes: nothing is released on the word of one.",
        ),
        "custodian.unlisted": _entry(
            "A custodian without a node cannot know which records there are, or would have to ask for too many proofs.",
            "Ask for the records by their ids, fewer at a time, or ask a custodian that runs a node.",
        ),
        "custodian.untold": _entry(
            "The custodian owes the ledger so many attestations of releases that it may not release more.",
            "Ask again once the custodian's node reaches the network, or ask another custodian.",
        ),
    },
    "Emergencies": {
        "emergency.bad_period": _entry(
            "The emergency would already be over, or would last longer than the network allows.",
            "Choose an end within the network's `glass_ms_max`.",
        ),
        "emergency.id_taken": _entry(
            "An emergency with this id already exists.",
            "Draw a new random id.",
        ),
        "emergency.not_a_clinician": _entry(
            "Only a practitioner with an employer breaks the glass.",
            "Sign as the clinician, with that person's own key.",
        ),
        "emergency.not_independent": _entry(
            "The reviewer is involved, as the clinician's or the second person's institution, or is no institution.",
            "Let another institution review.",
        ),
        "emergency.not_overdue": _entry(
            "The review is done, or its time is not over.",
            "Wait until the review is overdue.",
        ),
        "emergency.not_yours": _entry(
            "Only the clinician or the employer closes an emergency.",
            "Ask one of them.",
        ),
        "emergency.over": _entry(
            "The emergency has already ended.",
            "Nothing to do.",
        ),
        "emergency.reported_already": _entry(
            "Somebody has already reported that this review is overdue.",
            "Nothing to do: it is counted.",
        ),
        "emergency.reviewed_already": _entry(
            "The emergency has already been reviewed.",
            "Read the outcome in the event or in state.",
        ),
        "emergency.too_many": _entry(
            "The clinician has as many running emergencies about this patient as there may be.",
            "Close one, or use one that runs.",
        ),
        "emergency.unknown": _entry(
            "No emergency has this id.",
            "Compare the id with the event that told of it.",
        ),
        "summary.bad_entry": _entry(
            "An entry of a log of openings is not signed by the institution that it names.",
            "Report the entries as the institution's node wrote them.",
        ),
        "summary.bad_key": _entry(
            "An emergency key takes at least two holders, all different, and points of the group.",
            "Make it for two or more practitioners whom the institution employs.",
        ),
        "summary.bad_log": _entry(
            "The local log of openings is damaged: an entry does not follow from the one before, or is cut off.",
            "If the message says that a newer program wrote the entry, install that one: nothing is wrong. Otherwise "
            "keep the file for the review, restore it from a copy, and find out who changed it.",
        ),
        "summary.bad_times": _entry(
            "A report's times are not in order: opened, quorum seen again, reported.",
            "Check the clock of the node that wrote the entry.",
        ),
        "summary.id_taken": _entry(
            "An emergency key with this id already exists.",
            "Draw a new random id.",
        ),
        "summary.not_a_holder": _entry(
            "Only two different holders of the emergency key open a summary, each with the key of a valid licence.",
            "Ask holders: the institution's emergency key names them.",
        ),
        "summary.not_employed": _entry(
            "An emergency key is held by practitioners whom the institution employs.",
            "Name the institution's own staff.",
        ),
        "summary.not_yours": _entry(
            "This node or sender has no part in the summary or opening.",
            "Ask the institution that the summary is sealed to.",
        ),
        "summary.opted_out": _entry(
            "The patient wants no emergency summary kept or opened.",
            "Nothing to do: it is the patient's choice.",
        ),
        "summary.out_of_order": _entry(
            "The entry is not the next of its log.",
            "Report the entries in their order. Those that were reported already are done.",
        ),
        "summary.quorum_present": _entry(
            "Blocks are being decided, and summaries are opened only while no quorum answers.",
            "Declare an emergency (break the glass): the ledger decides at once.",
        ),
        "summary.switched_off": _entry(
            "The network does not use emergency summaries.",
            "The institutions can switch them on by vote.",
        ),
        "summary.too_many": _entry(
            "The local log holds as many unreported openings as it may.",
            "Let the node reach the quorum: it reports them by itself.",
        ),
        "summary.unknown": _entry(
            "There is no emergency summary of this patient at this institution.",
            "Compare the ids. The patient may have withdrawn it.",
        ),
        "summary.unknown_key": _entry(
            "No institution uses this emergency key now.",
            "Seal to the institution's current key.",
        ),
    },
    "Accounting and erasure": {
        "accounting.bad_signature": _entry(
            "The signature over the consultation is not of the key that asked.",
            "Sign with the key that signed `disclosure.consult`.",
        ),
        "accounting.broken": _entry(
            "Lines of the accounting are missing, changed or out of place: they do not lead to the head on the chain.",
            "Do not rely on it. Ask another node, and report the one that served this.",
        ),
        "accounting.denied": _entry(
            "The accounting is for the patient, for who represents the patient, and for auditors with a credential.",
            "Ask as one of them. That you asked stands in the accounting.",
        ),
        "accounting.unknown": _entry(
            "This node has no certified consultation for this transaction and operation.",
            "Submit `disclosure.consult`, wait until the next block, and ask with its transaction's id.",
        ),
        "disclosure.no_decision": _entry(
            "There is no decision, or no such verdict in it, that the release could have obeyed.",
            "Attest only what was released on a committed decision.",
        ),
        "disclosure.not_allowed": _entry(
            "The verdict is a denial: nothing can have been released on it.",
            "Attest only what was released on an allow.",
        ),
        "disclosure.not_the_custodian": _entry(
            "The sender is not a custodian of the compartment in that epoch.",
            "Attest only your own releases.",
        ),
        "disclosure.outside_window": _entry(
            "The time of the release is before the decision, or after its window.",
            "Check this node's clock: nothing is released outside the window.",
        ),
        "disclosure.too_many": _entry(
            "More records were released than the verdict names.",
            "Report it to whoever runs the custodian's node: it counts wrongly.",
        ),
        "erasure.attested_already": _entry(
            "The institution has already attested to this erasure.",
            "Nothing to do: once is enough.",
        ),
        "erasure.bad_certificate": _entry(
            "The file is not an erasure certificate, was damaged, or its receipts do not belong together.",
            "Get the certificate again: `consilium erasure certificate` makes it anew from any node.",
        ),
        "erasure.bad_scope": _entry(
            "The request names both records and a compartment, one thing twice, or an epoch that has not begun.",
            "Name records, or a compartment through one of its epochs, or nothing for the whole patient.",
        ),
        "erasure.contestable": _entry(
            "The patient may still contest this erasure.",
            "Carry it out when the time that its verdict states is over.",
        ),
        "erasure.erased": _entry(
            "What is named was erased: it is not opened, recorded to or erased again.",
            "Nothing brings it back. If a compartment was erased, begin a new epoch to record again.",
        ),
        "erasure.id_taken": _entry(
            "An erasure with this id already exists.",
            "Draw a new random id.",
        ),
        "erasure.mapping_needed": _entry(
            "The institution still needs to know whose the pseudonym is: the patient is not erased as a whole, or a "
            "hold keeps something.",
            "Have the whole patient erased, or wait until the hold ends and ask again; then destroy the mapping.",
        ),
        "erasure.not_a_holder": _entry(
            "The sender is not among the holders that the erasure names, or the erasure was not carried out.",
            "Only those who are named attest: see `consilium erasure status`.",
        ),
        "erasure.not_pending": _entry(
            "The erasure is no longer pending: it was carried out, refused or contested.",
            "See `consilium erasure status`. If it was refused and the reason has ended, ask again.",
        ),
        "erasure.not_yours": _entry(
            "The sender may not order, contest or carry out this erasure.",
            "The patient orders it, a guardian for the general class, an author for its own records.",
        ),
        "erasure.too_large": _entry(
            "The patient's compartments have more epochs than one erasure looks at, or than one transaction may.",
            "Erase the compartments one by one, each in a transaction of its own.",
        ),
        "erasure.too_many": _entry(
            "The compartment or patient has as many different tombstones as are kept.",
            "Wait until the holds of spared authors end, then erase all at once.",
        ),
        "erasure.too_many_holders": _entry(
            "More institutions would have to attest than one erasure names.",
            "Erase by compartment and epoch, or record by record.",
        ),
        "erasure.unknown": _entry(
            "No erasure has this id.",
            "Check the id: `consilium erasure list` shows a patient's erasures.",
        ),
        "erasure.unknown_record": _entry(
            "This patient has no such record.",
            "Check the record's id, and whose it is.",
        ),
        "retention.bad_period": _entry(
            "A hold ends in the future, and at most 30 years ahead.",
            "Choose an end within that time.",
        ),
        "retention.id_taken": _entry(
            "A hold with this id already exists.",
            "Draw a new random id.",
        ),
        "retention.lifted_already": _entry(
            "The hold has already been lifted.",
            "Nothing to do.",
        ),
        "retention.not_yours": _entry(
            "Only whoever placed a hold lifts it.",
            "Ask its holder.",
        ),
        "retention.too_many_holds": _entry(
            "There are as many holds on this patient's records as there may be, or as many of the sender's own.",
            "Lift one, or wait until one ends.",
        ),
        "retention.unknown_hold": _entry(
            "No hold has this id.",
            "Check the id.",
        ),
    },
}
"""The codes that every program knows, by the subject under which `docs/reference/errors.md` lists them."""

CATALOGUE: Final[dict[str, CatalogueEntry]] = {
    code: entry for area in AREAS.values() for code, entry in area.items()
}
"""The codes above, and those of the packages and applications that have been imported."""
LOADERS: Final[list[Callable[[], object]]] = []
"""Functions that declare the codes of packages that have not been imported yet."""


def entry_of(code: str) -> CatalogueEntry:
    """Return the entry of a code. For a built-in code, the result does not depend on what the program has imported.

    Raises:
        KeyError: Nothing declares the code.
    """
    if code not in CATALOGUE:
        for load in LOADERS:
            load()
    return CATALOGUE[code]


def declare(code: str, cause: str, remedy: str) -> None:
    """Add a code of a package or an application to the catalogue.

    Raises:
        ValueError: The code already has another meaning.
    """
    entry = CatalogueEntry(cause, remedy)
    if CATALOGUE.setdefault(code, entry) != entry:
        raise ValueError(f"{code} has another meaning already")


def declare_areas(areas: Mapping[str, Mapping[str, CatalogueEntry]]) -> None:
    """Declare a package's codes, which are grouped by subject like `AREAS`."""
    for area in areas.values():
        for code, entry in area.items():
            declare(code, *entry)
