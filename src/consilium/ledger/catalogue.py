"""The catalogue of expected errors: each has a stable code, a cause and a remedy.

This module holds the codes that the client library raises, that cross the RPC, or that reach the chain. Every other
code is declared in the `errors.py` of its package or application. A code never changes its meaning and is never
reused, but its text may become clearer.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple


class CatalogueEntry(NamedTuple):
    """The cause of an error and the action that resolves it."""

    cause: str
    remedy: str


_entry = CatalogueEntry

AREAS: Final[dict[str, dict[str, CatalogueEntry]]] = {
    "Commands and configuration": {
        "cli.bad_value": _entry(
            "An argument has the wrong format, such as an id that is not 32 hexadecimal digits or a time "
            "that is neither a date nor a duration.",
            "Correct the argument that the message names. The command's `--help` has an example.",
        ),
        "cli.core_dumps": _entry(
            "The operating system did not let this process disable core dumps, which would contain its keys.",
            "Configure the program's sandbox to allow setrlimit(RLIMIT_CORE) and prctl(PR_SET_DUMPABLE).",
        ),
        "cli.internal": _entry(
            "The command ran into a bug.",
            "Report the message, the traceback and the command that you ran. Check first that they contain "
            "no personal data.",
        ),
        "cli.no_room": _entry(
            "The disk has too little free space for the output file.",
            "Free some space, or choose a folder on another disk. A partial download is kept and resumed.",
        ),
        "cli.unreadable": _entry(
            "A file that the command was given does not exist or cannot be read.",
            "Check the path, and that this user may read the file.",
        ),
        "cli.unwritable": _entry(
            "The command cannot write to the output path.",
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
            "The file is not valid UTF-8, is not valid TOML, or is too long.",
            "Correct the line that the message names, or recreate the file with `consilium node init`.",
        ),
        "config.key_not_encrypted": _entry(
            "`[node] encrypt_key` is set, but the node has not encrypted its key yet.",
            "Restart the node, and then take a backup.",
        ),
        "config.key_not_opened": _entry(
            "The node's key is encrypted, or is meant to be, and this folder lacks the wallet for it.",
            "Restore the wallet and the key from one backup. If the key is damaged, follow the runbook's section "
            '"Lost node key". A node without a wallet cannot use `[node] encrypt_key`.',
        ),
        "config.malformed_secret": _entry(
            "A secret file does not hold a secret of the expected form.",
            "Restore the file from its backup; the message says what form was expected.",
        ),
        "config.missing": _entry(
            "A file that the node needs is missing.",
            "Check the path; relative paths start at the configuration file's folder. If the folder is "
            "empty, mount its disk. For a new node, `consilium node init` creates the files, and `consilium "
            "node join` adds `genesis.json`.",
        ),
        "config.unreadable": _entry(
            "The path is not a file, or the system does not let this process read it.",
            "Check the path. If permission is denied, run the program as the node's user (`sudo -u USER`), and "
            "make that user the file's owner (`chown`).",
        ),
    },
    "Creating a network": {
        "clock.apart": _entry(
            "A duration such as `30d` counts from block time, which differs from the clocks of a validator "
            "quorum by more than a minute. The chain has stalled, or it followed incorrect clocks earlier.",
            "Give an absolute time with date and time zone, as the message shows. `consilium node status` "
            "reports whether the chain has stalled.",
        ),
        "clock.block_time_ahead": _entry(
            "The newest block's time is more than a minute ahead of the clock, because most validators' clocks "
            "ran fast. Consents, sessions and credentials have expired early by that amount.",
            "Correct the validators' clocks. Block time cannot go back, and stands still until the clocks reach "
            "it. Until then, give absolute times instead of durations.",
        ),
        "clock.bad_step": _entry(
            "A test network's clock can only move forward, and must stay within a hundred years of this "
            "computer's clock.",
            "Advance the clock by zero or more. Create a new cluster if the limit is reached or you need an "
            "earlier time.",
        ),
        "clock.malformed": _entry(
            "The test network's clock file is damaged, or the file is not a clock file.",
            "Check that CONSILIUM_TEST_CLOCK points to `clock.json` in the cluster's folder. If that file "
            "is damaged, create a new cluster.",
        ),
        "clock.other_network": _entry(
            "CONSILIUM_TEST_CLOCK names the clock of another network.",
            "Remove the variable from the environment, or name the clock of this test network.",
        ),
        "founding.already_joined": _entry(
            "The node's folder holds the genesis of another network, or belongs to a founding member, which "
            "needs no invitation.",
            "Check the file and the folder. Each network and each node needs its own folder, because they "
            "never share keys.",
        ),
        "founding.bad_address": _entry(
            "The node's advertised address is invalid or has port 0, so other nodes cannot connect to it.",
            "Give `host:port` or `[IPv6]:port`, with the port that the node listens on.",
        ),
        "founding.bad_card": _entry(
            "The file is not a founding card (a signed validator descriptor), or was changed after its "
            "institution signed it.",
            "Ask the institution for its card again. `consilium node init` prints it, and keeps it as `card.json` in "
            "the node's folder.",
        ),
        "founding.bad_cards": _entry(
            "Cannot create a network from these founding cards: there are none or too many, or two share a "
            "key or an address.",
            "Give each founder's card once, for one to sixty founders. The message names the two that "
            "conflict.",
        ),
        "founding.bad_terms": _entry(
            "The genesis terms contain an unknown setting, an out-of-range value, or a role for an "
            "institution that is not a founder.",
            "Correct the entry that the message names. docs/reference/contracts.md explains the settings.",
        ),
        "founding.folder_taken": _entry(
            "The folder cannot be created, or is not empty.",
            "Give a new folder, or an empty one that this user may write to. Nothing is ever overwritten.",
        ),
        "founding.not_a_founder": _entry(
            "The genesis document does not name this node as a validator.",
            "Include this node's card when you create the network. Alternatively, join with `--newcomer` "
            "and have the institutions vote on its key, or create the folder with `--observer` for a "
            "non-voting node.",
        ),
        "genesis.malformed": _entry(
            "The genesis file is damaged, was modified, or is not a genesis file. The node's data is not "
            "affected.",
            "Get it from the network's founders or from another node's folder again, compare the chain id with them, "
            "and start again.",
        ),
        "genesis.wrong_network": _entry(
            "The node belongs to a different network from the expected one.",
            "Check the address. `consilium network show` reads the chain id from a genesis file.",
        ),
    },
    "Invitations": {
        "invitation.damaged": _entry(
            "The file is not an invitation, or is incomplete. Email programs often truncate or reflow text.",
            "Ask the sender to resend it as an attachment or in an archive.",
        ),
        "invitation.no_answer": _entry(
            "Cannot reach the node that issued the invitation. The message gives the address and the reason.",
            "Start your node; it retries until it connects. If the inviting node is running, ask its "
            "institution to check its address and that its port is open.",
        ),
        "invitation.over": _entry(
            "The invitation expired before it was used.",
            "Ask for a new one (`consilium network invite`). You can join with the same folder and the new "
            "file.",
        ),
        "invitation.taken_back": _entry(
            "The inviting institution revoked the invitation, or replaced it with another for the same name.",
            "Use the newest invitation file, or contact the institution.",
        ),
        "invitation.too_many": _entry(
            "The node has reached its limit of open invitations.",
            "Revoke some with `consilium network invite DIR --take-back NAME`, or wait until they expire.",
        ),
        "invitation.unknown": _entry(
            "The node has no such invitation.",
            "Compare the name with `invitations` in `consilium node status`. If you are joining, the "
            "invitation may have expired: ask the sender for a new one.",
        ),
        "invitation.used": _entry(
            "Another node has already used this single-use invitation.",
            "Continue in the folder where you first used it. If you did not use it, tell the inviting "
            "institution immediately, so that it can withdraw its proposal and send a new invitation.",
        ),
    },
    "What `consilium doctor` finds": {
        "key.doubled": _entry(
            "Two nodes are running with the same key. Their votes conflict, which the network treats as "
            "equivocation, and peers alternate between the two.",
            "Stop one of them permanently. A second node needs its own folder (`consilium node init`). If "
            'the other node is not yours, follow "Lost or stolen key" in docs/guides/operators/runbook.md.',
        ),
        "node.key_not_taken": _entry(
            "The ledger lists a new key for this node, but the node did not switch to it in time.",
            "Check `consilium node status` and the node's log. Start the node if it is stopped; a running "
            "node switches keys automatically.",
        ),
        "node.removed": _entry(
            "The institutions voted to remove this node from the validator set. Peers disconnect it, and it "
            "receives no more blocks.",
            "Ask a validator's institution for the reason. A new vote can readmit the node: `consilium "
            "governance propose --add-validator card.json`. After a proven fault, the node needs a new key.",
        ),
    },
    "Connecting to a node": {
        "institutions.unreached": _entry(
            "This node has no route to the institution's node, or received no response from it.",
            "Retry later, or send the request directly to that institution's node.",
        ),
        "rpc.answer_too_large": _entry(
            "The response exceeds the message size limit.",
            "Request less data: fewer requests in a batch, fewer events, or a lower limit.",
        ),
        "rpc.behind": _entry(
            "The node has not yet caught up with this client's last transaction, so its response would be "
            "stale. A node that has joined from a snapshot may also still be fetching earlier events.",
            "Retry, or configure the client with the addresses of more nodes.",
        ),
        "rpc.busy": _entry(
            "The node has reached its limit of concurrent calls.",
            "Wait for `retry_after_ms`, then send the request again.",
        ),
        "rpc.client_outdated": _entry(
            "The client's package is too old to read this part of the ledger correctly.",
            "Upgrade the package. If it is version 0.3.0, remove `refuse-outdated-clients` from the node's folder.",
        ),
        "rpc.forbidden_host": _entry(
            "The request's host or web origin is not on the node's allowlist.",
            "Add the host to `hosts` or the origin to `cors_origins`, under `[rpc]` in the node's configuration.",
        ),
        "rpc.internal": _entry(
            "The node hit a bug, or its machine failed.",
            "Look in the node's log for the reference that the message gives, and report it.",
        ),
        "rpc.invalid_params": _entry(
            "The parameters do not fit the method.",
            "Change the parameter that the message names; `rpc.discover` lists the parameters of each method.",
        ),
        "rpc.invalid_request": _entry(
            "The JSON is not a JSON-RPC 2.0 request, or exceeds a structural limit.",
            "Send `jsonrpc`, `method`, `params` and `id` as the specification describes them.",
        ),
        "rpc.no_quorum": _entry(
            "This institution is cut off from the network, which this step needs.",
            "Telephone the other institution, or use paper, and repeat the step after the outage. You can still "
            "read and write this institution's own records.",
        ),
        "rpc.parse_error": _entry(
            "The request is not strict JSON in UTF-8, or an object has a duplicate key.",
            "Encode the request with a JSON library. The message says where parsing failed.",
        ),
        "rpc.remote_error": _entry(
            "The server sent a response that this client does not understand.",
            "Check that the address is a node's RPC address, and that client and node have the same version.",
        ),
        "rpc.request_too_large": _entry(
            "The request is larger than the node accepts.",
            "Send the transactions or envelopes in several requests.",
        ),
        "rpc.shutting_down": _entry(
            "The node is being stopped.",
            "Reconnect to this node or another, and resume from the last cursor.",
        ),
        "rpc.slow_subscriber": _entry(
            "The subscriber read its events too slowly, and was dropped.",
            "Subscribe again after the last cursor: nothing is lost. Read faster, or ask for fewer kinds of event.",
        ),
        "rpc.timeout": _entry(
            "The request timed out.",
            "Retry. A transaction may still have been committed, so check its receipt.",
        ),
        "rpc.too_many_subscriptions": _entry(
            "The connection has reached its subscription limit.",
            "End one with `events.unsubscribe`, or open another connection.",
        ),
        "portal.unauthorised": _entry(
            "This information concerns a patient. Only that patient, their representatives and staff may read it here.",
            "Log in with a wallet that may read it, and check that the device's clock is correct. In a command, "
            "give the node's folder instead of its address.",
        ),
        "rpc.unauthorised": _entry(
            "The method requires the node's bearer token. In strict mode, every call from another machine does. With "
            "`[rpc] require_token`, so do the metrics and the ledger queries that the portal listener does not offer.",
            "Send the token from the node's token file: `Authorization: Bearer TOKEN`.",
        ),
        "rpc.unknown_method": _entry(
            "The node has no method of this name.",
            "Check the name: `rpc.discover` lists the methods.",
        ),
        "rpc.unreachable": _entry(
            "No node responds at the given addresses.",
            "Check the addresses, and that the node runs; `ports.json` in its data folder has its ports.",
        ),
        "rpc.unsupported_media": _entry(
            "The request's content type is not application/json, or its body is compressed.",
            "Send `Content-Type: application/json` and no `Content-Encoding`.",
        ),
        "rpc.websocket_needed": _entry(
            "The method streams events and requires a WebSocket.",
            "Open `ws://NODE/rpc` and call the method there.",
        ),
        "portal.missing": _entry(
            "The node does not serve the portal. It was installed without the portal, or its version is too "
            "old.",
            "In a checkout, `scripts/portal` builds it. Elsewhere install Consilium without CONSILIUM_PORTAL=0, and "
            "restart the node.",
        ),
        "portal.other_page": _entry(
            "The file does not match this version's portal page. It is from another version, or was "
            "modified.",
            "Do not open it. Save the page again with `consilium portal --save FILE`.",
        ),
    },
    "Remote members": {
        "remote.disagreement": _entry(
            "The validators that a remote member asks gave different answers, or too few of them answered.",
            "Retry. If the error stays, tell the validators' operators, and add a third validator to `listeners`.",
        ),
        "remote.unsupported": _entry(
            "This needs a copy of the ledger, and the member is remote.",
            "Ask a member that runs a node. A remote member handles claims, and cannot read or write charts.",
        ),
    },
    "Transactions": {
        "codec.malformed": _entry(
            "The bytes are not a value of the expected type.",
            "Encode the value with the codec that the documentation names, and send it again.",
        ),
        "codec.newer_version": _entry(
            "A newer version of the program wrote this data in a format that this version cannot read. "
            "There is no sign of damage.",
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
            "The operation triggered a bug in the contract. It failed identically on every node and changed "
            "nothing.",
            "Report the operation to the author of the application, or of Consilium.",
        ),
        "contract.founding_only": _entry(
            "The operation is only valid in the genesis document, or is not valid there.",
            "In a running network, use a vote to admit institutions and change settings. Institutions enrol "
            "all other identities.",
        ),
        "mempool.author_full": _entry(
            "Too many uncommitted batches from this node are pending.",
            "No action is needed. The originating node resends them once blocks are committed.",
        ),
        "mempool.full": _entry(
            "The node's mempool has reached its limit of pending transactions.",
            "Resend the transaction after the delay given in the response, or send it to another node.",
        ),
        "quota.member_full": _entry(
            "The institution has used up its daily quota of ledger state.",
            "Wait, because the quota refills evenly over the day, or ask the members to vote for a larger "
            "quota.",
        ),
        "quota.patient_full": _entry(
            "The patient has used up their thirty-day quota of ledger state.",
            "Wait, because the quota refills evenly over thirty days. Operations that revoke rights are "
            "never subject to the quota.",
        ),
        "transaction.bad_signature": _entry(
            "The signature does not match the transaction and its key.",
            "Sign the transaction with the private key that matches its public key.",
        ),
        "transaction.duplicate": _entry(
            "A transaction with this id is already known.",
            "Nothing is lost. Request the receipt for this id.",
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
            "The block that included the transaction reached its weight limit before executing it.",
            "No action is needed. The node that accepted it puts it into a later block. Request its "
            "receipt, or submit it again.",
        ),
        "transaction.too_far_ahead": _entry(
            "`valid_until` is further ahead of block time than VALIDITY_MAX_MS.",
            "Sign it again with an earlier `valid_until`, and check this computer's clock.",
        ),
        "transaction.too_heavy": _entry(
            "The operations exceed TRANSACTION_WEIGHT_MAX, because of their size or the state that they "
            "touch.",
            "Put fewer operations into the transaction, or make each operation smaller.",
        ),
        "transaction.unknown": _entry(
            "No transaction with this id is in the chain.",
            "Check the id. If it was submitted just now, wait for it.",
        ),
        "transaction.unknown_operation": _entry(
            "No contract of this network knows the operation.",
            "Check the operation's name. `consilium governance rules` shows the active contract versions; "
            "the version that has the operation may need to be activated first.",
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
            "The batch exceeds BATCH_WEIGHT_MAX. Executing it could prevent every node from voting.",
            "Report the author's node id to its institution: an honest node does not create such a batch.",
        ),
        "block.malformed": _entry(
            "The block's parts do not match its header.",
            "Ask another node for the block, and report the one that served this.",
        ),
        "certificate.invalid": _entry(
            "The commit certificate does not contain exactly a quorum of valid commit signatures for the "
            "block.",
            "Ask another node, and report the one that served this.",
        ),
        "chain.before_snapshot": _entry(
            "This node joined from a state snapshot. It has headers for earlier blocks, but not their "
            "transactions. It lacks their events until it has fetched them from the validators.",
            "Wait until `sync.events_base_height` in `consilium node status` is 0, or ask a node that has followed "
            "the chain from genesis. An observer without a wallet fetches events only with `[sync] fetch_events`.",
        ),
        "chain.contradicted": _entry(
            "The node halted because its execution result differs from the one that the validators "
            "certified. Usually it runs different contract versions; otherwise its store is damaged.",
            "Compare versions: on another validator, `consilium node status` shows under `peers` which "
            "programs are not `same`. Install the version that they run, run `consilium node resync DIR`, "
            "and start the node. The diverged chain is set aside and downloaded again; envelopes and key "
            "shares are kept. If it happens again with the same version, report it with the message above.",
        ),
        "chain.forked": _entry(
            "The node stopped, because its validators have also certified a different chain. The changes "
            "on one of the two chains will be lost.",
            "Agree with the other operators on which chain continues. If it is theirs, run `consilium network "
            "lost-changes DIR` and `consilium node resync DIR`. If it is yours, run `consilium node resync DIR "
            '--keep-chain`. The runbook has the steps under "Two chains".',
        ),
        "chain.rival": _entry(
            "The node knows of a second chain, but has no proof that it must stop. It still accepts writes, "
            "which will be lost if the operators choose the other chain.",
            'Agree with the other operators on which chain continues, and follow "Two chains" in the runbook.',
        ),
        "chain.few_archives": _entry(
            "Fewer than two nodes keep all blocks. If the last copy is lost, no auditor can replay the chain, and no "
            "node can make a receipt for an old transaction.",
            "Agree on two members that set `[storage] keep_blocks = 0`. A node that has already pruned fetches the "
            'old blocks with `[sync] mode = "blocks"` and `consilium node resync DIR --even-if-sound`.',
        ),
        "chain.height_pruned": _entry(
            "This node has pruned the data for this height. It keeps state and proofs for PROOF_HEIGHTS "
            "heights, and batches and receipts for `[storage] keep_blocks` blocks if that is set.",
            "Request a later height, or use a node that keeps more (`keep_blocks = 0` keeps everything). "
            "Receipts that were already issued remain valid and can still be extended.",
        ),
        "chain.unknown_height": _entry(
            "The height is above this node's tip.",
            "Wait for it, or ask a node that is further ahead.",
        ),
        "evidence.invalid": _entry(
            "The evidence does not hold two different contents, signed by one validator for the same kind of vote, "
            "height and view of this chain.",
            "No action is needed, because invalid evidence is ignored. Its sender is faulty or malicious.",
        ),
        "receipt.bad_data": _entry(
            "The data is wrong: the receipt's statement does not match its header, or the file is damaged.",
            "Ask any node for the receipt again, and do not rely on this file.",
        ),
        "receipt.bad_header": _entry(
            "The header is wrong: it is not in a history that the policy's witnesses have cosigned.",
            "Do not rely on this receipt. If the receipt is newer than the checkpoint, run `consilium receipt "
            "extend --witnessed` again. If the witnesses have another header at this height, report a forgery.",
        ),
        "receipt.bad_path": _entry(
            "The path is wrong: the Merkle path does not lead from the header to the checkpoint.",
            "Get a new path with `consilium receipt extend --witnessed`. The receipt itself may be valid.",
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
            "Retry in a moment.",
        ),
        "receipt.too_many_changes": _entry(
            "The receipt would have to carry more changes of the validator set than SET_CHANGES_MAX.",
            "Choose a later header that the verifier trusts, and ask for a receipt that starts from it.",
        ),
        "receipt.untrusted": _entry(
            "The receipt starts from a trusted header that you did not specify, or starts from genesis "
            "without passing through the header that you specified. A signed entry cannot be verified with a "
            "trusted header at all.",
            "If an independent source confirms the receipt's starting header, pass its hash to "
            "`--trusted-header`. Do not trust the header only because the message names it. Otherwise, "
            "request a receipt that starts from a header that you trust. Verify a signed entry with the genesis "
            "file alone.",
        ),
        "receipt.wrong_chain": _entry(
            "The receipt belongs to another network than the genesis file.",
            "Verify it with the genesis file of the network that issued it.",
        ),
        "receipt.wrong_version": _entry(
            "This program does not know the receipt's format version.",
            "Verify it with a newer version of this program.",
        ),
        "snapshot.events_unconfirmed": _entry(
            "This node lacks the events before its snapshot, and too few validators have reported the same ones. "
            "It needs f + 1 of them, which is two in a network of four.",
            "Start the other validators, and upgrade those that run 0.5.0 or an earlier release. The node keeps "
            "trying. If two validators disagree, a third decides.",
        ),
        "snapshot.invalid": _entry(
            "A snapshot chunk does not match the hash in the certified header. An honest node does not send "
            "this.",
            "No action is needed. The node drops the chunk, penalises the sender and tries another peer. If "
            "the log names the same peer repeatedly, report it to its institution.",
        ),
        "snapshot.unknown": _entry(
            "The node does not have this snapshot. Snapshots are kept for a limited time.",
            "No action is needed. A synchronising node tries other peers, then switches to a newer snapshot "
            "automatically and reuses the data that the two share.",
        ),
        "snapshot.untrusted": _entry(
            "The peers' chain does not contain the header in `[sync] trusted_header`. Either the header is "
            "newer than their snapshot, or they are on another chain.",
            "Compare the hash with what other institutions see at that height. If it is correct and newer "
            "than the snapshot, wait for the node to retry. If it differs, stop: the keys of a quorum of an "
            "earlier validator set may have been stolen.",
        ),
        "snapshot.wrong_chain": _entry(
            "The snapshot belongs to another genesis.",
            "Compare the genesis files: a peer of this network does not send this.",
        ),
        "snapshot.wrong_version": _entry(
            "This program does not know the snapshot's version.",
            "Update the older of the two nodes. The node does not penalise the peer, and tries another.",
        ),
    },
    "Witnesses": {
        "witness.ahead": _entry(
            "A witness has cosigned a longer history than this node's checkpoint.",
            "Let the node catch up. If the network lost blocks in a recovery, configure a new `witnesses.origin`.",
        ),
        "witness.bad_policy": _entry(
            "The witness policy is not a valid C2SP policy, or lacks a line that this use requires.",
            "Correct the line that the message names.",
        ),
        "witness.bad_signature": _entry(
            "A signature that the policy requires is missing from the checkpoint, or is invalid.",
            "Check the keys in the policy, and fetch the checkpoint again.",
        ),
        "witness.bad_timestamp": _entry(
            "An RFC 3161 timestamp is invalid, covers other data, or comes from an authority that is not trusted.",
            "Check that the CA file contains the root certificate of the time-stamp authority.",
        ),
        "witness.inconsistent": _entry(
            "Two checkpoints contradict each other, so they describe different histories.",
            "Keep both checkpoints as evidence. Unless a recovery lost blocks, treat the log's key as stolen.",
        ),
        "witness.malformed": _entry(
            "A checkpoint, a proof, or the response of a witness or time-stamp authority has an invalid format.",
            "Fetch the file again. If a node reports this, check the configured address.",
        ),
        "witness.not_published": _entry(
            "The node has published no checkpoint that covers this block.",
            "Wait for the next checkpoint, or ask a node that has witnesses.",
        ),
        "witness.overdue": _entry(
            "The node's last attempt to have a checkpoint cosigned or timestamped failed.",
            "Correct the cause that the message names. The node keeps running, and retries at the next interval.",
        ),
        "witness.oversized": _entry(
            "The response of a witness or time-stamp authority exceeds the size limit.",
            "Check the configured address, and tell the service's operator.",
        ),
        "witness.rejected": _entry(
            "A witness or time-stamp authority answered with an HTTP error or a redirect.",
            "After status 403 or 404, send the output of `consilium witnesses key` to the witness's operator. "
            "Otherwise, check the configured address.",
        ),
        "witness.stale": _entry(
            "The time in a new cosignature or timestamp is far from this machine's time.",
            "Check this machine's clock, and tell the service's operator if the clock is correct.",
        ),
        "witness.timeout": _entry(
            "A witness or time-stamp authority did not finish its response in time.",
            "No action is needed if this is rare. Otherwise, raise `witnesses.timeout_ms` or use another service.",
        ),
        "witness.unreachable": _entry(
            "The node could not connect to a witness or time-stamp authority.",
            "Check the configured address and the firewall.",
        ),
    },
    "Recovery from a lost quorum": {
        "recovery.corrupt": _entry(
            "The file in which the node keeps its recovery certificates is damaged, or has a newer format.",
            "Move the file and the folder `promise` out of the data folder, and run `consilium node "
            "resync DIR`. Peers send the certificates again.",
        ),
        "recovery.diverged": _entry(
            "The other members recovered the network without this node, from a block below its last one. "
            "Its later blocks are no longer part of the chain.",
            "Run `consilium network lost-changes DIR`, and send the list to the other operators. Then run "
            "`consilium node resync DIR`, and start the node.",
        ),
        "recovery.incomplete": _entry(
            "A recovery starts from the highest block that any member holds, but some nodes are not connected "
            "or have blocks that this node lacks.",
            "Start or upgrade those nodes, and run the command again. If one cannot return, add `--without NAME`; "
            "blocks that only it holds are then lost.",
        ),
        "recovery.needed": _entry(
            "Too few validators can vote, because some have lost their vote logs or have approved a recovery.",
            "Restore and start every node. Then run `consilium network recover DIR` at each institution.",
        ),
        "recovery.not_needed": _entry(
            "No lost vote log prevents the chain from continuing.",
            "Run `consilium doctor DIR`. If validators are only offline, start them.",
        ),
        "recovery.refused": _entry(
            "The node did not carry out the recovery request, for the reason in the message.",
            "Check `consilium node status DIR`, and run the command again on a running validator.",
        ),
        "recovery.unconfirmed": _entry(
            "The network was recovered, and blocks with revocations or erasures may have been lost. Custodians "
            "release nothing until a quorum of institutions, including their own, has confirmed.",
            "Enter the revocations and erasures of the period in the message again. Then run `consilium network "
            "recover DIR --confirm` at each institution.",
        ),
    },
    "A node's disk": {
        "backup.busy": _entry(
            "Another backup, verification or deletion is running for this node.",
            "Wait until it has finished, and retry.",
        ),
        "backup.damaged": _entry(
            "The backup was changed after it was written: its digest or its signature does not match.",
            "Use another copy or an older backup. `consilium backup restore --skip-damaged` restores the intact parts.",
        ),
        "backup.foreign": _entry(
            "The backup target belongs to another institution's database.",
            "Give each institution a folder or bucket prefix of its own.",
        ),
        "backup.keys_lost": _entry(
            "The key store lacks patients' keys that were backed up and never erased. The target's copy was kept.",
            "Restore the database with `consilium backup restore --only database`, or set up a new backup target.",
        ),
        "backup.malformed": _entry(
            "The file is not a backup, is truncated, has trailing data, or has rows out of order.",
            "Check that it is the file you mean, and copy it again whole. Nothing was written.",
        ),
        "backup.missing": _entry(
            "The backup target lacks the backup, or an object that the backup needs.",
            "Check the target and the backup's number. `consilium backup restore --skip-damaged` restores the "
            "intact parts.",
        ),
        "backup.not_configured": _entry(
            "No backup target has been set up for this node.",
            "Run `consilium backup init`. If other tools back up the node, set `backup.external` to end the warning.",
        ),
        "backup.not_empty": _entry(
            "The database to restore into already has tables.",
            "Name an empty database with --database, or move a damaged one away. If the institution's database is "
            "intact, keep it with --keep-database.",
        ),
        "backup.not_shipped": _entry(
            "The change is in effect, but it has not reached the backup target, so a restore would undo it.",
            "Start the node, and make the backup target reachable. Then check that `consilium backup status` shows no "
            "waiting changes. If you must restore before that, use --stale-journal.",
        ),
        "backup.overdue": _entry(
            "Backups are configured, but the newest is over 26 hours old or lacks the current keys, or none from the "
            "last 8 days has been verified.",
            "Run `consilium backup create DIR --verify`, and check the timer or CronJob that takes the nightly backup.",
        ),
        "backup.unreachable": _entry(
            "The backup target cannot be read or written, or it is not the one that was set up.",
            "Mount its disk, and check its free space, its permissions and the settings in [backup].",
        ),
        "backup.wrong_key": _entry(
            "The file is not a key, or the key does not belong to this backup target.",
            "Use the recovery key that `consilium backup init` created for this target.",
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
            "The backup belongs to a node with a different key. Its envelopes and key shares belong to that "
            "node's institution.",
            "Restore it in the folder that has that node's key. A new node joins the network and synchronises.",
        ),
        "promise.corrupt": _entry(
            "A record in this validator's vote log is damaged, so its earlier votes are unknown. (A "
            "truncated last record is normal after a crash, because that vote was never sent.)",
            "Keep a copy of the file, check the disk, and run `consilium node resync DIR`. It sets aside "
            "the vote log, and the chain if that is damaged too, and the node abstains until voting is "
            "safe. Never let the node vote with the damaged file.",
        ),
        "promise.missing": _entry(
            "The validator has a chain store but no vote log. Usually a disk is not mounted.",
            "Mount the disk for the folder in the message, and start the node again. Run `consilium node "
            "resync DIR` only if the file is permanently lost. It keeps the chain if it is intact, and the "
            "node abstains until voting is safe.",
        ),
        "promise.oversized": _entry(
            "A vote or proposal is longer than VOTES_BYTES_MAX or PROPOSAL_BYTES_MAX allow.",
            "Report this as a bug: everything within the network's limits should fit.",
        ),
        "promise.wrong_key": _entry(
            "The vote log belongs to a different validator key. Either `node.key` or the data folder comes "
            "from another node.",
            "Restore this node's original `node.key`, or correct `[node] data_dir`, and start again. "
            "Nothing is damaged, so leave the folder as it is.",
        ),
        "store.corrupt": _entry(
            "A checksum of the store does not match, or one of its files is missing or truncated. The "
            "message names the folder.",
            "Stop the node and check the disk. If the message names the chain, run `consilium node resync DIR` and "
            "start the node, which fetches the chain from its peers. If it names the shares or the vault, replace only "
            'that store, as "Damaged store" in docs/guides/operators/runbook.md describes. Keep the rest of the '
            "data folder: it holds "
            "records and keys that no backup has. "
            "Never run a repair tool on a store: it may lose blocks in silence, and a validator on top of it may "
            "contradict itself.",
        ),
        "store.exists": _entry(
            "Cannot create a store in a non-empty folder, because that could destroy an existing store.",
            "Choose an empty folder, or start the node on the store that is there.",
        ),
        "store.full": _entry(
            "The disk is full, or the user's quota, the disk's inodes or the file size limit (`ulimit -f`) "
            "is exhausted. The stored data is intact.",
            "Free some space or raise the limit; `df -h` and `df -i` on the folder in the message show what "
            "is exhausted. Then restart the node or rerun the command. The node resumes where it stopped, "
            "and no stored data is lost.",
        ),
        "store.io_error": _entry(
            "The system could not read from or write to the disk. The disk, its cable or its network "
            "connection is failing. The stored data may be intact.",
            "Check the system log (`dmesg`), repair the disk or connection, and start the node again; it "
            "resumes where it stopped. If you replace the disk, move the stopped node's whole data folder "
            "to the new one. Run `consilium node restore DIR FILE` only if that folder cannot be read, "
            "because newer records may be lost.",
        ),
        "store.locked": _entry(
            "Another process has the store open, usually the node itself.",
            "Find the process with `consilium node status` or the system's tools, and stop it. The lock is "
            "released when the process exits; never delete the file `LOCK`.",
        ),
        "store.missing": _entry(
            "The configured folder contains no store. Usually its disk is not mounted, or the path is "
            "mistyped. Starting a node never creates a store, because a validator must not lose its votes "
            "by accident.",
            "Mount the disk, or correct `[node] data_dir`, and start the node again. If the disk is "
            "permanently lost, `consilium node restore DIR FILE` restores its data from a backup; "
            "`consilium node join --help` says what to do if there is none. If only one store is missing, "
            'keep the others and follow "Damaged store" in docs/guides/operators/runbook.md.',
        ),
        "store.newer_format": _entry(
            "The store was written by a newer program.",
            "Install the version that wrote it, or a later one. The only way to downgrade is to restore a "
            "backup from before the update.",
        ),
        "store.no_memory": _entry(
            "The node ran out of memory or memory mappings while reading its store. The data is intact.",
            "Give the machine or container more memory, or raise `vm.max_map_count`, and start the node "
            "again. It resumes where it stopped.",
        ),
        "store.no_rights": _entry(
            "The program's user does not have permission to read or write the node's data. The data is "
            "intact.",
            "Run the program as the owner of the data, or change the owner of the node's folder (`chown -R "
            "USER DIR`), and start again. The node resumes where it stopped. A command that was run as root "
            "may have left files owned by root.",
        ),
        "store.older_format": _entry(
            "The store was written by an older program, or its migration was interrupted.",
            "Stop the node and run `consilium node migrate DIR`. It rewrites the chain, vault and shares in "
            "place, and resumes an interrupted migration. If it reports no migration path from that format, "
            "start the version that wrote the store; nothing is lost.",
        ),
        "store.read_only": _entry(
            "The disk with the node's data is read-only. It was mounted that way, or the system remounted "
            "it after an error. The data is intact.",
            "Check the system log (`dmesg`) for disk errors and fix them. Then remount the disk for writing "
            "(`mount -o remount,rw`) and start the node again. It resumes where it stopped.",
        ),
        "store.sound": _entry(
            "The chain store is intact, so a resync would fix nothing and would weaken the network while "
            "this node catches up.",
            "Start the node, and fix any error that it reports. `consilium node resync DIR --even-if-sound` "
            "forces a resync; never do that on more than one node at a time.",
        ),
        "store.too_many_files": _entry(
            "The process or the system has reached its limit of open files. The data is intact.",
            "Raise the limit (`ulimit -n`, `LimitNOFILE=` in a systemd unit, `--ulimit nofile=` for a "
            "container) to 4096 or more, and start the node again. It resumes where it stopped.",
        ),
        "store.wrong_chain": _entry(
            "The node's data and its genesis file belong to different networks. Either `genesis.json` was "
            "replaced or edited, or the configuration points to another node's folder. The data is intact.",
            "Restore the network's `genesis.json` from a backup or another institution, or correct `[node] "
            "data_dir`, and start again. `consilium network show FILE` shows the chain id of a genesis file.",
        ),
        "vault.behind": _entry(
            "The node has not caught up with the chain, so it cannot tell whether this record was erased.",
            "Wait until it reaches a quorum of the other validators and has caught up, then retry.",
        ),
        "vault.repairing": _entry(
            "The node lacks one of its institution's records, which it may still get from another node.",
            "Wait for the repair, which `consilium node wait-repaired` shows. It needs the record's custodians.",
        ),
        "vault.damaged": _entry(
            "The envelope does not match its digest. It was corrupted in transit or on this disk.",
            "If it was in transit, send it again. If it was stored here, check the disk. A running node "
            "automatically fetches an intact copy from other custodians, and `consilium node check DIR` "
            "verifies the envelopes of a stopped node. If no other custodian has it, restore it from a "
            "backup or ask its author to upload it again.",
        ),
        "vault.deleted": _entry(
            "This envelope was erased. Its tombstone blocks copies from backups, peers and returning "
            "custodians.",
            "Erasure is final. Also erase the source of this copy.",
        ),
        "vault.exposed": _entry(
            "Some stored data is protected only by elliptic curves, which a future quantum computer could break.",
            "Fix any error that the message names, and the node continues to encrypt. Delete a bucket's noncurrent "
            "versions with a lifecycle rule.",
        ),
        "vault.wrong_wallet": _entry(
            "The vault or the key shares are encrypted under a key that this node's wallet does not have.",
            "Put the institution's newest wallet in place. If it is lost, rename `data/vault` and `data/shares`, and "
            "restore them from a backup, or run `consilium node resync` so that other custodians refill them.",
        ),
        "vault.no_client": _entry(
            "`[s3]` names a bucket, and the client for object stores, an optional extra, is not installed.",
            "Run `pip install '.[s3]'` in a clone, or leave `[s3] bucket` empty to keep envelopes on the node's disk.",
        ),
        "vault.no_room": _entry(
            "The vault's disk has too little free space for the envelope.",
            "Free some space, or move the vault to an object store (`[s3]`), and send the file again.",
        ),
        "vault.oversized": _entry(
            "The envelope exceeds the limit for one message (ENVELOPE_BYTES_MAX) or the overall limit "
            "(STREAM_BYTES_MAX).",
            "Stream it as a file with `consilium records read`, `consilium records send`, or `files` in the "
            "SDK. Split files that are larger than FILE_BYTES_MAX (60 GiB).",
        ),
        "vault.unavailable": _entry(
            "This node's envelope storage is unavailable. The object store is unreachable, rejects the "
            "credentials or returned an error, or the disk that holds `data/vault` is full or failing. "
            "Consensus continues; only requests that need an envelope are affected.",
            "Check `[s3]` (endpoint, bucket, credentials) and the health of the store, then retry. If the "
            "message names a disk, free space on it or repair it, and start the node again.",
        ),
        "vault.unknown": _entry(
            "The record is missing: its custodian holds no envelope under this digest.",
            "Ask another custodian. If none has the record, its author must send it again. The author's operator "
            "lists such records with `consilium backup missing`.",
        ),
    },
    "Institutions and validators": {
        "documents.bad_size": _entry(
            "The file is empty, or exceeds the size limit for published documents.",
            "Publish a smaller file, for example a PDF with smaller images, or split it into several "
            "documents.",
        ),
        "documents.kept": _entry(
            "The document cannot be withdrawn, because an application permanently depends on it.",
            "Publish a corrected version that explains the error.",
        ),
        "documents.not_adopted": _entry(
            "The network's institutions have adopted no document under this name.",
            "Check `consilium documents adopted`. A quorum of institutions must support the same document.",
        ),
        "documents.not_newer": _entry(
            "The institution has published this version under the name already, or a later one.",
            "Publish it with a higher version. `consilium documents list` shows the newest.",
        ),
        "documents.other_bytes": _entry(
            "The content does not match the document's digest, or is incomplete.",
            "Publish the file again. If you were fetching it, ask another node.",
        ),
        "documents.published_already": _entry(
            "This document has already been published or withdrawn, so you cannot publish it again.",
            "Publish the changed document as a new version.",
        ),
        "documents.too_many": _entry(
            "An institution has reached its limit of published or supported documents, or the network has "
            "reached its limit of publishers.",
            "The message names the limit. Withdraw documents that are no longer needed.",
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
            "No action is needed. Use `--add-validator` to make its node a validator, or `--change-roles` "
            "to change its roles.",
        ),
        "governance.already_validator": _entry(
            "The key is or was the key of a validator or candidate.",
            "Propose another key. `consilium chain validators` lists the current validators.",
        ),
        "governance.bad_key": _entry(
            "The key is not a valid Ed25519 public key.",
            "Make a new node key with `consilium node init`, and propose that one.",
        ),
        "governance.bad_signature": _entry(
            "The signature of a candidate, or of a key that replaces another, does not verify.",
            "Let the node sign. A candidate signs once it has caught up, and `consilium node new-key` signs "
            "with both keys.",
        ),
        "governance.changing": _entry(
            "Another validator set change is in progress, or a validator's key was replaced recently.",
            "Retry in a minute, or in ten minutes if the last replaced key was yours. Keys are replaced one "
            "at a time.",
        ),
        "governance.evidence_expired": _entry(
            "The evidence refers to a height that is too old or not yet reached.",
            "No action is needed. Evidence is accepted only for a limited number of heights.",
        ),
        "governance.evidence_known": _entry(
            "The fault is already recorded on the chain, or the validator has reached the limit of recorded "
            "faults.",
            "Nothing to do. The institutions can vote to remove the validator.",
        ),
        "governance.full": _entry(
            "The network has reached its limit of validators and candidates.",
            "Remove one, or wait until a candidate joins or lapses.",
        ),
        "governance.key_at_fault": _entry(
            "Evidence on the chain shows that this key signed conflicting votes.",
            "Give the validator a new key, and propose that one.",
        ),
        "keys.needs_upgrade": _entry(
            "The network's current protocol version does not support this replacement of keys.",
            "Upgrade the protocol first: `consilium governance switch shared --from 7d`.",
        ),
        "keys.no_online_key": _entry(
            "The institution's wallet on this machine has no valid online key for this action.",
            "See `consilium keys online list`. Then request a key, or sign with the wallet that holds one.",
        ),
        "keys.not_authorised": _entry(
            "No current vote lets this institution renew the keys that the named institution held.",
            "Run `consilium keys renew-patients`, which proposes the vote, and ask the members to approve it.",
        ),
        "keys.not_exposed": _entry(
            "The institution never held this compartment's whole secret, or the epoch began after the vote.",
            "The compartment needs no new epoch. Only the patient or a representative can start one.",
        ),
        "operators.approval_needed": _entry(
            "The institution requires two operators to approve its votes and key changes.",
            "Two operators approve the request in the console, or with `consilium operators approve`. If a "
            "command was replacing keys, then run it again.",
        ),
        "operators.bad_list": _entry(
            "A list of operators must have at least two different keys, or none.",
            "Name each operator once.",
        ),
        "operators.bad_statement": _entry(
            "The operator's statement is invalid, has expired or was already used.",
            "Sign the request again. Submit each statement before you sign the next.",
        ),
        "operators.key_in_use": _entry(
            "The ledger already knows this key, so a server may hold it.",
            "Create a new wallet with `consilium keys create`, and do not enrol it.",
        ),
        "operators.not_an_operator": _entry(
            "This key is not one of the institution's operators.",
            "Use the wallet whose key `consilium operators list` shows.",
        ),
        "operators.not_declared": _entry(
            "The institution has declared no operators.",
            "Name them with `consilium operators declare`.",
        ),
        "operators.not_needed": _entry(
            "Operators approve only votes and key changes.",
            "Submit the operation directly.",
        ),
        "operators.too_many": _entry(
            "The operator has approved too many requests that are still open.",
            "Let a second operator approve some of them, or decline some.",
        ),
        "operators.unknown_request": _entry(
            "The institution has no open request with this id.",
            "`consilium operators list` shows the open requests.",
        ),
        "operators.vote_needed": _entry(
            "An institution with an offline key gets its first operators by a vote of the members.",
            "Run `consilium operators propose`.",
        ),
        "keys.not_new": _entry(
            "The identity has used this encryption key before.",
            "Generate new keys with `consilium keys replace`.",
        ),
        "keys.not_replaced": _entry(
            "The institution has not replaced its own keys, so a thief could read the new ones.",
            "Run `consilium keys replace` first.",
        ),
        "keys.unfinished": _entry(
            "Some patients or staff do not have their new keys yet, or some custodians lack their new key shares.",
            "Fix the causes that the message lists, and run the command again. It resumes where it stopped.",
        ),
        "keys.bad_handover": _entry(
            "The handover file is damaged or incomplete, or it is for another institution or network.",
            "Ask the departing institution to run `consilium keys hand-over` again.",
        ),
        "governance.keys_stay": _entry(
            "The network's current protocol version does not support replacing a validator's key.",
            "Upgrade the protocol first: `consilium governance switch shared --from 7d`.",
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
            "The key is not a validator candidate of the sender's institution, or its candidacy has expired.",
            "Propose adding this key as a validator, and wait for the institutions to approve it.",
        ),
        "governance.not_proposer": _entry(
            "Another institution made the proposal.",
            "Only the proposer can withdraw it. To oppose it, run `consilium governance vote PROPOSAL "
            "--reject`.",
        ),
        "governance.not_recent": _entry(
            "The block that the candidate signed is too old, or not decided yet.",
            "Let the candidate catch up and sign a recent block.",
        ),
        "governance.not_validator": _entry(
            "The key does not belong to a validator.",
            "Compare it with the validators that `consilium chain validators --long` lists.",
        ),
        "governance.other_block": _entry(
            "The candidate signed a block that is not of this chain.",
            "Start the candidate with this network's genesis file, and let it catch up.",
        ),
        "governance.outdated": _entry(
            "The proposal replaces all settings or all quotas, and some have changed since it was made. "
            "Accepting it would revert those changes.",
            "Propose the change again. `consilium governance propose` starts from the current values.",
        ),
        "governance.proposal_closed": _entry(
            "The proposal was accepted, rejected or withdrawn, or has lapsed.",
            "Propose it again if it is still wanted.",
        ),
        "governance.proposal_taken": _entry(
            "A proposal with this id already exists.",
            "Generate a new random id.",
        ),
        "governance.proposal_unknown": _entry(
            "No proposal has this id.",
            "Compare the id with the one in the proposal's event.",
        ),
        "governance.returned_already": _entry(
            "The validator has already announced its return recently.",
            "No action is needed. It resumes voting automatically after a few heights.",
        ),
        "governance.too_many_proposals": _entry(
            "The institution has reached its limit of open proposals.",
            "Withdraw one with `consilium governance withdraw`, or wait until one is decided or lapses.",
        ),
        "governance.would_lock": _entry(
            "Institutions that are not suspended would no longer control a quorum of validators, so no "
            "proposal could pass.",
            "Reinstate an institution, or add a validator of another one first.",
        ),
        "rules.approved_already": _entry(
            "This institution has already approved activating this version.",
            "Wait for the other institutions. `consilium governance rules` shows which have not approved.",
        ),
        "rules.bad_time": _entry(
            "The activation time has passed, or is more than a year ahead.",
            "Choose a time that leaves every institution days to upgrade.",
        ),
        "rules.equipped_already": _entry(
            "This validator has already reported that it supports the version.",
            "Nothing to do.",
        ),
        "rules.in_force_already": _entry(
            "The network already runs this version.",
            "No action is needed. If `consilium governance rules` shows that the version is scheduled to "
            "end, propose it for a later time.",
        ),
        "rules.missing": _entry(
            "The network runs a contract version that this program does not support.",
            "Install the version of Consilium that the other nodes run, and start the node again. Its data "
            "is intact.",
        ),
        "rules.no_way_back": _entry(
            "These contracts cannot be deactivated, because the network needs them for any further upgrade.",
            "Deactivate only the application that you do not want.",
        ),
        "rules.not_proposed": _entry(
            "This version has not been proposed, or its activation time has passed.",
            "Propose it with `consilium governance switch`.",
        ),
        "rules.other_settings": _entry(
            "The vote would restore settings that the network has changed since the proposal.",
            "Reject it, and propose it again.",
        ),
        "rules.other_time": _entry(
            "This version is already proposed with a different activation time.",
            "Approve it for the time in the message. The proposer can change the time until another "
            "institution approves.",
        ),
        "rules.too_many": _entry(
            "The network or this institution has reached its limit of pending version activations.",
            "Wait until one is activated, expires, or is approved by another institution.",
        ),
        "settings.already_founded": _entry(
            "The genesis document states the network's settings twice.",
            "Keep one `settings.found` operation in the genesis document.",
        ),
        "settings.bad_policy": _entry(
            "The network's policy lists a purpose that always requires consent.",
            "Take research and marketing, and whatever contains them, out of `policy_purposes`.",
        ),
    },
    "Identities, keys and credentials": {
        "attestation.bad_signature": _entry(
            "The co-signature is not valid for this operation and sender.",
            "Have the other person sign again, over exactly the body that is submitted.",
        ),
        "attestation.missing": _entry(
            "The operation requires a co-signature, but has none.",
            "Ask a witness, a second person or another institution to sign: docs/reference/contracts.md says who "
            "may for each "
            "operation.",
        ),
        "attestation.not_independent": _entry(
            "The co-signer is already involved in the operation, or is not eligible to co-sign.",
            "Ask a person from another institution to co-sign. For break-glass access, ask another "
            "practitioner.",
        ),
        "attestation.wrong_draft": _entry(
            "The file is not a draft operation awaiting a co-signature, or it belongs to another sender or "
            "network.",
            "Use the file as the command wrote it, with the sender's own wallet.",
        ),
        "carried.bad_signature": _entry(
            "The relayed operation is not signed with its state object's key for this operation and network.",
            "Ask the key's holder to sign again, over exactly the body that is submitted.",
        ),
        "carried.other_carrier": _entry(
            "The relayed operation names a different member as its relayer.",
            "Let that member submit it, or ask the signer to name you as the relayer.",
        ),
        "carried.over": _entry(
            "The relayed operation has expired.",
            "Have it signed again with a later expiry time.",
        ),
        "carried.used_already": _entry(
            "The relayed operation is single-use and has already been submitted.",
            "Check the result of the first submission. Repeating the operation requires a new signature.",
        ),
        "carried.wrong_file": _entry(
            "The file does not contain a signed relayed operation of the expected type.",
            "Export or scan it again, and submit it for the operation that it was signed for.",
        ),
        "credential.bad_holder": _entry(
            "The credential's holder key is not a long-term key of its subject, or did not sign the request.",
            "Ask the subject to sign with their personal key, and specify that key.",
        ),
        "credential.bad_subject": _entry(
            "Credentials are issued to institutions and practitioners only.",
            "Check the subject's id.",
        ),
        "credential.expired": _entry(
            "The credential has expired, or its requested expiry time is in the past.",
            "Ask its issuer for a new credential that expires in the future.",
        ),
        "credential.id_taken": _entry(
            "A credential with this id already exists.",
            "Generate a new random id.",
        ),
        "credential.lapsed": _entry(
            "Your licence has been revoked or has expired, so you cannot read patients' records.",
            "Ask an issuer for a new licence, which it creates with `consilium credentials issue`.",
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
            "Sign with the personal key that the licence names. A session key is not accepted, because the "
            "employer issues it. If the gateway enrolled you, ask the operator for a personal key "
            "(`consilium gateway staff wallet`), and then ask an issuer for a licence that names it.",
        ),
        "credential.not_the_issuer": _entry(
            "Only the issuer of a credential can revoke it.",
            "Ask the issuer.",
        ),
        "credential.member_lapsed": _entry(
            "An institution that runs a validator had a licence, and no longer has a valid one. It still votes and "
            "holds records, because only the members can suspend or remove it.",
            "Ask its issuer to run `consilium credentials issue`. Otherwise ask the institution to run `consilium "
            "network leave`, or propose its removal.",
        ),
        "credential.own_employee": _entry(
            "The issuer is the subject's own institution.",
            "Ask another accredited institution. The issuer must be independent of the employer.",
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
            "Use a node of the network whose chain id appears in the identifier.",
        ),
        "identity.bad_point": _entry(
            "The institution's author point (its public encryption value) is not a valid group element.",
            "Use the public point of the institution's wallet.",
        ),
        "identity.bad_proof": _entry(
            "The proof of possession for the new key is not valid.",
            "Sign the digest that the operation asks for with the new key, for this chain and this sponsor. "
            "For `consilium keys enrol`, `--role` must be the role that was signed.",
        ),
        "identity.bad_roles": _entry(
            "The roles are not in alphabetical order, or a role is listed twice.",
            "List each role once, in alphabetical order.",
        ),
        "identity.key_not_authorised": _entry(
            "The key is not authorised to sign for the sender: it is unknown, revoked, or belongs to "
            "another identity.",
            "Sign with a current key of the sender, or register the key first.",
        ),
        "identity.key_expired": _entry(
            "The institution's online key has expired.",
            "Add a new online key with the offline key. Any member can send that statement.",
        ),
        "identity.wrong_key_use": _entry(
            "The institution's online key is not allowed to sign this kind of operation.",
            "Sign with an online key that has the required use, or add one with the offline key.",
        ),
        "governance.own_restoration": _entry(
            "An institution with operators cannot cast the deciding vote on the restoration of its own keys.",
            "Ask another member to vote last, or propose the restoration again and vote before the others.",
        ),
        "identity.offline_key_needed": _entry(
            "The institution has an offline key, and only that key can change its keys.",
            "Sign a statement with the offline key. If that key is lost, ask the members to replace it by vote.",
        ),
        "offline_key.bad_change": _entry(
            "The statement asks for an invalid change of keys.",
            "Correct what the message names, and sign the statement again.",
        ),
        "offline_key.bad_signature": _entry(
            "The statement is not signed by the institution's current offline key for this network.",
            "Sign the statement with the registered offline key.",
        ),
        "offline_key.not_registered": _entry(
            "The institution has no offline key.",
            "Register an offline key first.",
        ),
        "offline_key.wrong_sequence": _entry(
            "The statement has already been applied, or it does not have the next number.",
            "Check the institution's current keys. If the change is missing, sign a new statement.",
        ),
        "identity.key_taken": _entry(
            "The key is or was the key of an identity.",
            "Generate a new key. A key belongs permanently to one identity.",
        ),
        "identity.last_key": _entry(
            "An identity's only key cannot be revoked, because the identity could never sign again.",
            "Add another key first, then revoke this one.",
        ),
        "identity.not_an_institution": _entry(
            "The operation requires an institution, but the identity is not one.",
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
            "The identity is not an institution, or does not have the required role.",
            "Use an institution that the network gave the role.",
        ),
        "identity.session_key": _entry(
            "A session key or guest key cannot change keys, represent a patient or delegate consent.",
            "Sign with one of the identity's own keys.",
        ),
        "identity.session_over": _entry(
            "The key's session has ended, or the patient's share link has ended.",
            "Log in at the institution again, or ask the patient for a new link.",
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
            "The identity has reached its key limit.",
            "Revoke one that is no longer used.",
        ),
        "identity.unknown": _entry(
            "No such identity is registered on this network.",
            "Check the id, or have the identity enrolled first.",
        ),
        "session.bad_period": _entry(
            "The session's end time is in the past or more than twelve hours ahead.",
            "Choose an end within twelve hours.",
        ),
        "session.too_many": _entry(
            "The practitioner has reached the limit of concurrent sessions.",
            "End one of the sessions.",
        ),
        "session.unknown": _entry(
            "The key does not belong to an active session of this practitioner.",
            "No action is needed, because the session has already ended.",
        ),
        "staff.bad_answer": _entry(
            "The staff directory response is not signed by the institution.",
            "Tell the institution that another party is responding in its name. Until this is fixed, staff "
            "are shown by id.",
        ),
        "staff.bad_question": _entry(
            "The staff lookup is not signed by the requester, or the requester's clock differs from the "
            "node's by more than five minutes.",
            "Sign with the requester's wallet, and check both clocks.",
        ),
        "staff.none": _entry(
            "The node has no institution wallet, so it has no staff directory.",
            "Ask the node of the institution that employs the staff member.",
        ),
    },
    "Wallets and encryption": {
        "sealing.bad_partial": _entry(
            "Some custodians returned invalid partial decryptions, and too few valid ones remain.",
            "Try more custodians, and report those that the message names. Their own responses prove the "
            "fault.",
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
            "The recipient's X25519 key is invalid: key agreement with it yields no shared secret.",
            "Ask the recipient for their encryption key again.",
        ),
        "sealing.bad_share": _entry(
            "The key share does not match the compartment's public commitments for this custodian.",
            "Ask the compartment's creator to resend the share. Until then, this custodian cannot help to "
            "decrypt it.",
        ),
        "sealing.bad_signature": _entry(
            "The author's signature is not valid for this header and context.",
            "Fetch the envelope from another custodian. If it is the same there, report the record's author.",
        ),
        "sealing.damaged": _entry(
            "The envelope is truncated or was modified, or the key belongs to another envelope.",
            "Fetch the envelope from another custodian, and check that it is the one that the chain anchors.",
        ),
        "sealing.hybrid_required": _entry(
            "The node refuses calls without post-quantum encryption (`require_hybrid_calls` in `[node]`).",
            "Upgrade the calling program and the other institution's node to version 0.5.0 or newer.",
        ),
        "sealing.hybrid_unavailable": _entry(
            "No node with post-quantum encryption has the private data, but an older node may have it.",
            "Repeat the request with an X25519 key, or wait until the other nodes have been upgraded.",
        ),
        "sealing.too_few_partials": _entry(
            "Too few custodians have responded to decrypt the record.",
            "Wait for further custodians, or ask those that have not answered.",
        ),
        "sealing.too_large": _entry(
            "The payload or envelope is larger than its limit.",
            "Encrypt it as a stream, or split the document.",
        ),
        "sealing.wrong_anchor": _entry(
            "The envelope is not the one that the chain anchors for this record.",
            "Fetch the envelope from another custodian, and report the sender of this one.",
        ),
        "sealing.wrong_compartment": _entry(
            "The key or share belongs to another compartment, epoch or network than the record.",
            "Look up the record's compartment and epoch on the chain, and use their key.",
        ),
        "sealing.wrong_key": _entry(
            "The data was encrypted for a different key, or was damaged in transit.",
            "Use the wallet whose encryption key the sender was given, or ask for it again.",
        ),
        "sealing.wrong_request": _entry(
            "The custodian's answer belongs to another request.",
            "Ask again with the id of the request that was decided.",
        ),
        "sealing.wrong_version": _entry(
            "This program does not know the format's version.",
            "Use the same program version that encrypted the data.",
        ),
        "wallet.bad_words": _entry(
            "The recovery words are not 24 words of the BIP-39 list, or their checksum does not match.",
            "Compare each word with your paper copy. One wrong word or two swapped words cause this error.",
        ),
        "wallet.changed": _entry(
            "Another command changed the same part of the wallet file concurrently.",
            "Run the command again. It reloads the file.",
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
            "The wallet has reached its limit of compartment secrets.",
            "Hand secrets over to custodians and remove them, or use a second wallet.",
        ),
        "wallet.missing": _entry(
            "The wallet's file cannot be read.",
            "Check the path, and that this user may read the file.",
        ),
        "wallet.command_failed": _entry(
            "The program that [custodian] passphrase_command names did not print the wallet's passphrase.",
            "Run the program as the node's user in the node's folder, and fix the error that it reports.",
        ),
        "wallet.no_token": _entry(
            "The key that protects the institution's wallet could not be used in its PKCS#11 token.",
            "Check the `pkcs11_` settings in [custodian], the PIN, and that the token is connected. Then restart "
            "the process.",
        ),
        "wallet.pin_refused": _entry(
            "The PKCS#11 token refused its PIN. Consilium does not try again, because the token would lock itself.",
            "Correct the PIN, delete the file `pin-refused` in the node's or gateway's folder, and start the "
            "process again.",
        ),
        "wallet.not_taken": _entry(
            "The node still signs with its institution's old key, although the wallet file has a new one.",
            "See `failing` in `consilium node status` for the reason. Fix it and run the command again; it "
            "resumes where it stopped.",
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
            "The passphrase is too short, too long or too common.",
            "Use at least eight characters; a sentence of several words is best.",
        ),
        "wallet.wrong_passphrase": _entry(
            "The passphrase does not open this wallet.",
            "Enter the passphrase again. The wallet cannot be opened without it.",
        ),
        "wallet.wrong_version": _entry(
            "The wallet was written by a newer program.",
            "Update this program, then open the wallet again.",
        ),
    },
    "Importing and recording": {
        "links.bad_document": _entry(
            "The account link document is damaged, or one of its signatures is not valid.",
            "Get the file again from the previous signer, or create a new link.",
        ),
        "links.blocked": _entry(
            "The patient has blocked this reader in a linked account.",
            "Ask the patient to withdraw the block. In an emergency, use emergency access.",
        ),
        "links.incomplete": _entry(
            "The account link is missing a required signature.",
            "Give the file to the party that the message names, to sign with `consilium patients "
            "link-accept`.",
        ),
        "links.linked_already": _entry(
            "The two accounts are already linked through a third account.",
            "No action is needed. A reader of one account also finds the others.",
        ),
        "links.not_managed": _entry(
            "An institution can sign only for accounts that it manages.",
            "Ask the patient to sign with the account's wallet, or the institution that manages the account.",
        ),
        "links.one_account": _entry(
            "An account cannot be linked with itself.",
            "Give the wallet or id of the person's other account.",
        ),
        "links.other_account": _entry(
            "The link does not involve this account.",
            "Give the wallet of one of the two accounts that the link names.",
        ),
        "links.too_many": _entry(
            "The account has reached its link limit.",
            "Open a new account for the patient, and link that.",
        ),
        "links.unanswered": _entry(
            "Records were created while the accounts were linked, and have not been assigned to either "
            "account.",
            "Specify for each record whether it stays or moves to the other account. `consilium patients "
            "unlink` lists them.",
        ),
        "links.unknown": _entry(
            "The two accounts are not linked.",
            "`consilium patients links` lists the links of an account.",
        ),
        "receiving.full": _entry(
            "The ingestion queue has reached its size limit.",
            "The sender should retry later. Free disk space, or raise `[intake] waiting_bytes`. `consilium "
            "doctor` shows whether the network is committing blocks.",
        ),
        "receiving.unusable": _entry(
            "The ingestion queue has lost a batch, or the queue of an earlier release cannot be decrypted.",
            "Send the batch again. If `receiving.sqlite` is named, check that it belongs to this institution.",
        ),
        "records.already_open": _entry(
            "The patient already has compartments.",
            "Use the compartments that the ledger has for this patient.",
        ),
        "records.bad_classes": _entry(
            "The record's additional compartments must be other compartments of the same patient, in "
            "ascending order.",
            "List the compartment of each additional sensitivity category once, sorted by id.",
        ),
        "records.bad_sharing": _entry(
            "The key sharing threshold exceeds the number of custodians, or a custodian is listed twice.",
            "Give at least one commitment and no more than there are custodians, and list each custodian "
            "once.",
        ),
        "records.bundle_mismatch": _entry(
            "The bundle was started for a different patient, or with a different record count.",
            "Anchor the rest of a bundle with the same patient and count, or generate a new bundle id.",
        ),
        "readings.bad_log": _entry(
            "The node's log of local reads is damaged or was modified. The message names the first invalid "
            "entry. Local reads are disabled.",
            "If the message says that a newer program wrote the entry, install that version; nothing is "
            "damaged. Otherwise keep a copy of the node's folder for investigation, then restore the node "
            "from a backup.",
        ),
        "readings.bad_signature": _entry(
            "The request to read records or view the read log is not signed with one of the requester's "
            "keys.",
            "Sign with the wallet of the person who reads.",
        ),
        "readings.bad_times": _entry(
            "The reader's computer and the node disagree about the time by more than five minutes.",
            "Correct the clocks of both computers.",
        ),
        "readings.denied": _entry(
            "The patient has denied you access to these records, also inside the institution that wrote them.",
            "Ask a colleague to take over. If life is at risk, declare an emergency and read with the purpose BTG.",
        ),
        "readings.not_employed": _entry(
            "Only the institution and its own practitioners can use local reads.",
            "Sign as a practitioner whom the institution enrolled. Other readers request access through the "
            "ledger with `consilium records read`.",
        ),
        "readings.not_recorded_here": _entry(
            "A record is another institution's, another patient's, or unknown.",
            "Use `consilium records read` for records that other institutions created.",
        ),
        "readings.not_yours": _entry(
            "The node has no institution wallet, so it has no records of its own.",
            "Ask the node of the institution that created the records.",
        ),
        "readings.out_of_order": _entry(
            "The access log entries do not continue from the last commitment on the ledger.",
            "No action is needed. The node resumes from the ledger's position.",
        ),
        "records.bundle_too_large": _entry(
            "The import has no records, or more than one bundle may have.",
            "Split the bundle; the message names the limit.",
        ),
        "records.class_map_missing": _entry(
            "A record is in a sensitive category, and the patient's class map (which maps categories to "
            "compartments) is not available.",
            "Ask the patient for the class map: only the patient's wallet can make it.",
        ),
        "records.class_map_wrong": _entry(
            "The class map does not match the on-chain commitments for the patient's compartments.",
            "Ask the patient for the map again, and do not encrypt anything with this one.",
        ),
        "records.classes_incomplete": _entry(
            "There must be one compartment for each sensitivity category, and exactly one must be the "
            "general compartment.",
            "Create one compartment for every category in the same operation. docs/reference/contracts.md "
            "lists the categories.",
        ),
        "records.epoch_ended": _entry(
            "The record is encrypted for an epoch that is not the compartment's current one.",
            "Encrypt the record with the current epoch's key, and anchor it again.",
        ),
        "records.held": _entry(
            "The record is under a legal hold, so moving it would leave two copies.",
            "`consilium erasure list` shows who placed the hold. Move the record after the hold ends.",
        ),
        "records.id_taken": _entry(
            "A record or compartment with this id already exists.",
            "Generate a new random id, and sign again.",
        ),
        "records.key_erased": _entry(
            "The patient erased this category, and only the patient can create its next key. The record waits.",
            "Ask the patient to confirm the new key in the portal, or to run `consilium keys renew`. The record is "
            "then retried automatically.",
        ),
        "records.key_unchanged": _entry(
            "The new epoch has the public key of the epoch that it ends.",
            "Make a new compartment key for the new epoch.",
        ),
        "records.last_epoch": _entry(
            "The compartment has reached the maximum epoch number.",
            "Report this as a bug. No compartment should reach this limit.",
        ),
        "records.moved_already": _entry(
            "The record has already been moved to a different destination.",
            "Move the record that replaced it, which the message names.",
        ),
        "records.names_wrong_patient": _entry(
            "The record's text names the patient from whose chart it would be moved.",
            "Correct the text first, or withdraw the record and enter it again for the right patient.",
        ),
        "records.not_a_patient": _entry(
            "The identity is not a patient.",
            "Name the patient's identity.",
        ),
        "records.not_durable": _entry(
            "Too few custodians confirm that they hold the record and their key share. "
            "The record stays anchored on the ledger.",
            "Keep your copy, and ask again later. `consilium node status` shows under `replication` whether the "
            "network replicates records, and whether a custodian is unreachable.",
        ),
        "records.not_yours": _entry(
            "Only the patient, a guardian or the managing organisation may do this. Only the patient can "
            "claim the account.",
            "Sign as one of them.",
        ),
        "records.order_says_something": _entry(
            "The compartments are not in the order of their ids, or an id comes twice.",
            "Sort the compartments by id. Any other order could reveal their sensitivity categories.",
        ),
        "records.patients_own_key": _entry(
            "The patient generated this compartment's key. Another party may not replace it, because a "
            "key's creator can read everything encrypted with it.",
            "Ask the patient to begin the epoch.",
        ),
        "records.position_taken": _entry(
            "The bundle already has a record at this position, or has no such position.",
            "Give each record of a bundle its own position, below the count.",
        ),
        "records.same_place": _entry(
            "The record is already in the requested account and categories.",
            "No action is needed. `--to` sets the new categories, and `--account` sets the destination "
            "account.",
        ),
        "records.too_few_custodians": _entry(
            "The custodian threshold for a sensitive category is below the network's minimum.",
            "Share the compartment among more custodians, with at least the threshold that the network demands.",
        ),
        "records.too_many_epochs": _entry(
            "Parties other than the patient have reached the 30-day limit of new epochs for this "
            "compartment.",
            "Wait, or ask the patient to begin the epoch.",
        ),
        "records.too_many_keepers": _entry(
            "This epoch has reached the limit of replica holders that an erasure can list.",
            "Begin a new epoch of the compartment, then record again.",
        ),
        "records.unknown_class": _entry(
            "The patient's class map has no compartment for this sensitivity category.",
            "Use one of the network's categories. docs/reference/contracts.md lists them.",
        ),
        "records.unknown_compartment": _entry(
            "No compartment has this id, or the patient has none yet.",
            "`consilium keys show --json` lists the compartments in a patient's wallet. The access log "
            "lists those that were requested.",
        ),
    },
    "Patient discovery": {
        "patients.bad_card": _entry(
            "The scanned or typed value is not a patient card or one-time key, or the card cannot be "
            "accepted this way.",
            "Scan or type it again. A one-time key has twelve letters and digits. `consilium patients card` "
            "creates a new card.",
        ),
        "patients.bad_deal": _entry(
            "A share of the tag key (used to match national identifiers) is invalid or inconsistent with "
            "the others.",
            "Ask the institution that the message names to resend its deal file, and give every member the same files.",
        ),
        "patients.bad_part": _entry(
            "An institution returned an invalid partial result for the patient lookup tag.",
            "The lookup succeeds if enough other institutions respond. Tell the institution that its node "
            "is faulty or compromised.",
        ),
        "patients.bad_plan": _entry(
            "A tag key cannot have these members and this threshold.",
            "Name 1 to 16 different institutions, and a threshold that they can reach.",
        ),
        "patients.bad_signature": _entry(
            "The lookup request's signature is not valid for its key and this institution.",
            "Retry with the requester's wallet, at the node of the intended institution.",
        ),
        "patients.directory_unusable": _entry(
            "The node's patient index cannot be read or written.",
            "The node's operator runs `consilium doctor`, which names the fault of the institution's database. "
            "Until it is repaired, the node attests no erasures.",
        ),
        "patients.disabled": _entry(
            "The node has no institution wallet, so patient discovery is disabled.",
            "Ask the node of an institution, or give this one its wallet in `[custodian]`.",
        ),
        "patients.no_key": _entry(
            "The node has no tag key, which it needs to compare national identifiers.",
            "If the members have chosen a default for sharing, a provider's gateway sets up the key once the other "
            "providers' nodes run. Otherwise, generate it with the members, as "
            "`consilium patients deal --help` explains.",
        ),
        "patients.no_share": _entry(
            "The institution has no share of the tag key.",
            "Ask institutions that the key names as its members; `consilium patients install` shows them.",
        ),
        "patients.not_a_dealer": _entry(
            "The institution is not allowed to contribute shares to this tag key.",
            "Only members of the key can generate it or reshare it.",
        ),
        "patients.no_tag_store": _entry(
            "No validator can store the link from the national identifier to the enrolment tag.",
            "The enrolling institution, the trial's ethics committee or sponsor, or the programme's owner must "
            "run a validator.",
        ),
        "patients.not_a_member": _entry(
            "Patients cannot look up national identifiers.",
            "Send the request as a member institution or one of its staff.",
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
            "Nodes have different tag keys, or the change would replace the key that a node's patient index "
            "depends on.",
            "Give every member the same deal files. `consilium patients install --replace` installs a key "
            "with a different secret, after which all patients must be registered again.",
        ),
        "patients.stale_question": _entry(
            "The lookup request has expired according to the node's clock.",
            "Retry. If that fails, compare the clocks of both computers.",
        ),
        "patients.still_enrolled": _entry(
            "The link to your national identifier prevents a second enrolment, and you are still enrolled.",
            "Leave the trial first, or wait until the trial or programme has ended.",
        ),
        "patients.tag_not_needed": _entry(
            "The institution does not enrol people in this trial or programme, so it cannot look them up.",
            "Ask as an open site of the trial or of an approved trial that excludes it, or as an admitting "
            "institution of a running programme.",
        ),
        "patients.too_few_deals": _entry(
            "The tag key cannot be assembled, because some members' deal files are missing.",
            "A new key needs a deal file from every member. Resharing a key needs files from a threshold of "
            "its members.",
        ),
        "patients.too_few_parts": _entry(
            "Too few institutions responded to compute the lookup tag for the identifier.",
            "Ask more members of the tag key, or wait until their nodes run again. The message says who failed.",
        ),
        "patients.too_many_cards": _entry(
            "The node has reached its limit of stored patient cards.",
            "Show the card itself, or ask for a one-time key in a few minutes.",
        ),
        "patients.too_many_numbers": _entry(
            "The patient has reached the limit of registered identifiers.",
            "Remove the patient's identifiers, and register only those in use.",
        ),
        "patients.too_often": _entry(
            "The institution has reached its daily limit of lookups at this node.",
            "Wait, or ask the other institution to raise `questions_per_day` in its configuration.",
        ),
        "patients.unknown_card": _entry(
            "None of the queried institutions has a card for this one-time key, or the key was already used.",
            "Query the node where the patient created the key, or ask the patient for a new one. A key is "
            "single-use and expires within minutes.",
        ),
    },
    "Deaths and executors": {
        "death.already_attested": _entry(
            "This institution has already attested the death, or two others have.",
            "No further attestation is needed from you. `consilium death show` lists the attestations.",
        ),
        "death.already_disputed": _entry(
            "This institution has already asked to reverse the death.",
            "Ask an institution that attested it, or any other institution, to reverse it too.",
        ),
        "death.bad_executor": _entry(
            "The executor is not another person with a patient account on this network.",
            "Ask the executor to join the network, and use the id of their own account.",
        ),
        "death.in_effect": _entry(
            "The patient is recorded as deceased, so their permissions and keys cannot change. From "
            "protocol version 7, their key can only read and veto.",
            "If the patient is alive, they can veto the death, or an institution that attested it can reverse it.",
        ),
        "death.no_executor": _entry(
            "The patient has no executor.",
            "Check the patient's id. `consilium death show` names the executor.",
        ),
        "death.not_attested": _entry(
            "No institution has recorded this patient's death, so you cannot cancel it.",
            "Check the patient's id. Someone may already have vetoed or reversed the death.",
        ),
        "death.not_yours": _entry(
            "The sender may not veto this death or remove this executor.",
            "Sign as the patient. A guardian can veto only once, and only before the death takes effect.",
        ),
        "death.veto_first": _entry(
            "The executor cannot change while an institution's attestation of the patient's death is active.",
            "Veto the attestation first, with `consilium death veto` or in the portal.",
        ),
    },
    "Share links": {
        "guest.bad_link": _entry(
            "This is not a patient's share link, or the link is incomplete.",
            "Copy the whole link, which ends in `#/open/` and 22 characters. Or scan the QR code.",
        ),
        "guest.bad_period": _entry(
            "The share link's end time is in the past or more than 90 days ahead.",
            "Choose an end within 90 days, and make another link then.",
        ),
        "guest.bad_text": _entry(
            "The link's recipient name, sender name or passcode is too long.",
            "Use at most 100 characters.",
        ),
        "guest.door_taken": _entry(
            "This link's key has already been used for an invitation.",
            "Make another link: each has a key of its own.",
        ),
        "guest.over": _entry(
            "The share link has expired, or the patient revoked it.",
            "Ask the patient for another link.",
        ),
        "guest.unknown": _entry(
            "This share link does not exist on this network, or this patient has no such guest.",
            "Check that the node is on the patient's network. Patients find their links with `consilium guest list`.",
        ),
    },
    "Relayed operations": {
        "carrying.not_from_home": _entry(
            "The node does not relay this type of operation. It relays only operations that are intended "
            "for home users.",
            "Ask a network member to submit it with its own wallet.",
        ),
        "carrying.off": _entry(
            "This node does not relay operations for home users. It has no institution wallet, or its "
            "operator disabled relaying (`hands_in` in `[carrying]`).",
            "Use another institution's node. If an operation names this institution as its relayer, its "
            "staff can submit it.",
        ),
        "carrying.too_often": _entry(
            "The per-minute limit on relayed operations was exceeded, for this key or for the whole node.",
            "Wait for `retry_after_ms`, then resend the same operations.",
        ),
    },
    "Signaling channels": {
        "rooms.bad_signature": _entry(
            "The signaling request is not signed by the key that it names, or the message was modified in "
            "transit.",
            "Resend it, signed with the participant's key. If it happens again, stop using this node for "
            "the call.",
        ),
        "rooms.closed": _entry(
            "The signaling channel is not open yet, or has closed.",
            "Check the start and end time of the appointment or other event, and retry within that period.",
        ),
        "rooms.elsewhere": _entry(
            "A node of the institution that the message names hosts this signaling channel.",
            "Encrypt the request for that institution (`institutions.ask`). Any node forwards it.",
        ),
        "rooms.full": _entry(
            "The node has reached its limit of signaling channels (`rooms_max` in `[rooms]`).",
            "Retry in a few minutes. Idle channels are released automatically.",
        ),
        "rooms.no_relay": _entry(
            "TURN servers are configured, but the node cannot read their shared secret.",
            "The node's operator can find the reason with `consilium doctor` and in the node's log.",
        ),
        "rooms.not_yours": _entry(
            "The key does not belong to either participant of this signaling channel.",
            "Use the key that created or booked the appointment or other event. Check whether that key has "
            "since been replaced.",
        ),
        "rooms.too_long": _entry(
            "The signaling message exceeds the size limit, even when compressed (TEXT_BYTES_MAX, 10 KiB).",
            "Split the message, or send it once the peers are directly connected.",
        ),
        "rooms.unknown": _entry(
            "The state object does not exist, or has no signaling channel.",
            "Check the id. A newly created object is available after the next block.",
        ),
        "rooms.wrong_time": _entry(
            "The caller's clock differs from the node's by more than a minute, or the request is old.",
            "Retry with the network's time from `node.status`, or correct the clock.",
        ),
    },
    "Private data": {
        "letters.bad_signature": _entry(
            "The request is not signed by the key that it names, or was modified in transit.",
            "Retry with the requester's wallet, or with the state object's own key.",
        ),
        "letters.bad_size": _entry(
            "The private data is empty, or exceeds the size limit (LETTER_BYTES_MAX, 64 KiB).",
            "Leave out what the reader does not need. Store larger content as a record.",
        ),
        "letters.damaged": _entry(
            "The private data does not match its digest.",
            "Send it again. If you were fetching it, try another node.",
        ),
        "letters.full": _entry(
            "The institution has reached its private data quota at this node (LETTERS_MAX, "
            "LETTERS_BYTES_MAX).",
            "Close state objects that are no longer needed, so that nodes delete their private data, or use "
            "other nodes.",
        ),
        "letters.locked": _entry(
            "The node has permanently locked this private data after too many wrong passcodes (TRIES_MAX).",
            "Ask the sender for a new link. The sender can still read the data and revoke the old link.",
        ),
        "letters.not_a_member": _entry(
            "Only institutions, their staff, and the patients or keys that a state object lists as readers "
            "can store private data.",
            "Sign as a member institution, as the patient concerned, or with the state object's own key.",
        ),
        "letters.not_here": _entry(
            "The node does not have this private data.",
            "Try other nodes, starting with the author's institution. If no node has it, ask the author to "
            "store it again.",
        ),
        "letters.not_named": _entry(
            "No state object refers to this private data. The object is unknown, deleted or closed, or "
            "refers to other data.",
            "Read the state object again, because it may have changed. If it was just created, retry.",
        ),
        "letters.not_yours": _entry(
            "The requester is not listed as a reader of this private data.",
            "Sign as the institution that the state object currently lists, or with the object's own key.",
        ),
        "letters.stale_request": _entry(
            "The requester's clock differs from the node's by more than five minutes.",
            "Correct the clocks, and retry.",
        ),
        "letters.wrong_answer": _entry(
            "The passcode does not belong to this link, or none was given where one is needed.",
            "Ask the sender of the link for the passcode. Nodes lock the link after a few wrong attempts.",
        ),
    },
    "Consents, treatment and representatives": {
        "consent.already_revoked": _entry(
            "The consent has already been revoked.",
            "Nothing to do.",
        ),
        "consent.bad_depths": _entry(
            "The provisions must be one root at depth 0, followed by exceptions of increasing depth.",
            "List the root first, and each exception after the provision that it overrides.",
        ),
        "consent.bad_period": _entry(
            "The consent would end before it begins, or has already ended.",
            "Choose a `not_after` that is later than `not_before` and than block time.",
        ),
        "consent.beyond_bounds": _entry(
            "The consent exceeds what a managing organisation, delegate or guardian may grant alone. "
            "docs/reference/contracts.md lists the limits.",
            "Let the patient sign, or another institution countersign.",
        ),
        "consent.beyond_lease": _entry(
            "The consent would outlast the appointment of the representative who grants it.",
            "End the consent no later than the appointment.",
        ),
        "consent.conditions_incomplete": _entry(
            "A provision has a condition but the consent refers to no encrypted conditions document, or the "
            "reverse.",
            "Encrypt the conditions of all conditional provisions in one document, and give its digest.",
        ),
        "consent.foreign_compartment": _entry(
            "The consent names a compartment that is not the patient's.",
            "Name the patient's own compartments, or none to mean all of them.",
        ),
        "consent.id_taken": _entry(
            "A consent with this id already exists.",
            "Generate a new random id, and sign again.",
        ),
        "consent.not_appointed": _entry(
            "The institution enrolled the patient, but the patient has not appointed it to give consent. "
            "Patients who have their own wallet give consent themselves.",
            "Let the patient sign, or appoint the institution as a delegate: `consilium representation appoint`.",
        ),
        "consent.not_the_patient": _entry(
            "The sender is neither the patient nor authorised to act for the patient. A blocked representative is not.",
            "Sign as the patient concerned.",
        ),
        "consent.purpose_missing": _entry(
            "A consent provision that permits access does not name a purpose of use.",
            "Name at least one purpose: only a denial may apply to all purposes.",
        ),
        "consent.parts_unread": _entry(
            "The record is withheld, but some records could not be read, so parts of it may still be shared.",
            "Run `consilium withholding complete` when the chart opens completely.",
        ),
        "consent.too_many": _entry(
            "The patient has reached the limit of active consents for this grantee.",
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
        "consent.relative_not_allowed": _entry(
            "Only the patient, or a guardian whom the patient has not blocked, can share with a relative or by link. "
            "From protocol version 7, a representative cannot share more in this way than they may read.",
            "Ask the patient to grant the consent.",
        ),
        "consent.unknown_grantee": _entry(
            "The grantee is not an eligible institution, practitioner, team or relative on this network. A "
            "sender can name only guests that they invited. Relatives need protocol version 6.",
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
            "The delegated consent would begin before, or end after, its parent consent.",
            "Keep its period within that of the consent.",
        ),
        "delegation.not_the_grantee": _entry(
            "Only a grantee of the consent can delegate it.",
            "Let the institution or practitioner that the consent names do it.",
        ),
        "delegation.not_transferable": _entry(
            "The consent cannot be delegated: it is not transferable, contains a denial, or has exceptions.",
            "Ask the patient for a consent that is transferable, with one permit.",
        ),
        "delegation.parent_ended": _entry(
            "The parent consent has expired or was revoked.",
            "Ask the patient for a new one.",
        ),
        "delegation.too_deep": _entry(
            "The consent is itself delegated, and cannot be delegated again.",
            "Ask the patient or the original grantee.",
        ),
        "delegation.wider": _entry(
            "The delegated consent would permit more purposes or compartments than its parent consent.",
            "Use a subset of the parent consent's purposes and compartments.",
        ),
        "managed.approval_needed": _entry(
            "The claim of a protected account that has records needs a second institution's approval of the new key.",
            "Ask another institution to check the patient's identity and run `consilium keys approve-claim`. Then "
            "repeat the claim.",
        ),
        "managed.bad_countersignature": _entry(
            "The institution's countersignature of a managed patient's transaction is not valid.",
            "Send the transaction again from the institution that manages the account.",
        ),
        "managed.claim_needed": _entry(
            "A protected account cannot add or replace its own keys.",
            "Let the patient claim the account, or run `consilium keys renew-patients` as the institution.",
        ),
        "managed.countersignature_needed": _entry(
            "The account is protected, so its wallet does nothing without the key of the institution that manages it.",
            "Open the wallet through that institution's node, for example with `--wallet NODE/patients/ID`.",
        ),
        "managed.frozen": _entry(
            "The account is frozen, because the institution that manages it was removed or suspended.",
            "Ask that institution to hand its wallets over, or ask two other institutions to recover the account.",
        ),
        "managed.has_own_key": _entry(
            "The managed wallet is not the account's only key, so the patient may hold a key of their own.",
            "Let the patient claim the account. If nobody should hold another key, revoke that key first.",
        ),
        "managed.not_opted_in": _entry(
            "The institution has not decided to protect its managed accounts.",
            "Run `consilium keys protect-patients`.",
        ),
        "managed.not_protected": _entry(
            "The account is not protected, so its claim needs no approval on the ledger.",
            "Check the patient's id.",
        ),
        "managed.unfinished": _entry(
            "Some managed accounts could not be protected. The others are.",
            "Remove the cause that the message gives for each account, and repeat `consilium keys protect-patients`.",
        ),
        "mandate.id_taken": _entry(
            "A mandate with this id already exists.",
            "Generate a new random id.",
        ),
        "mandate.not_yours": _entry(
            "Only the issuer of a mandate can withdraw it.",
            "Ask the issuer.",
        ),
        "mandate.too_many": _entry(
            "This reader has reached the limit of mandates for this patient.",
            "Withdraw one that is no longer needed.",
        ),
        "mandate.unknown": _entry(
            "No mandate has this id.",
            "Compare the id with the one in the mandate's event.",
        ),
        "mandate.withdrawn_already": _entry(
            "The mandate has already been withdrawn.",
            "Nothing to do.",
        ),
        "replication.bad_factor": _entry(
            "With two custodians, either one could read alone, or the loss of one would lose the record.",
            "Propose a replication factor of 3 to 16, or 1 to turn replication off.",
        ),
        "representation.bad_period": _entry(
            "The representative's appointment would end in the past, or last too long.",
            "Choose an end between now and five years ahead.",
        ),
        "representation.bad_representative": _entry(
            "The patient, applications and guests cannot be representatives, and the managing organisation "
            "cannot be a guardian.",
            "Appoint another person or institution. The managing organisation can be a delegate from "
            "protocol version 3.",
        ),
        "representation.not_a_quarter_day": _entry(
            "A guardian's appointment must end at midnight (UTC) on 1 January, April, July or October.",
            "Choose the next quarter day, and enforce the exact end off the chain.",
        ),
        "representation.not_appointed": _entry(
            "This representative was never appointed, was dismissed, or is blocked by the patient.",
            "Look at the patient's account: `consilium representation show`.",
        ),
        "representation.not_the_patient": _entry(
            "Only the patient can do this. For a guardian, the managing organisation can also do it with a "
            "countersignature.",
            "Ask the patient.",
        ),
        "representation.out_of_date": _entry(
            "A representative was appointed or dismissed after this operation was signed.",
            "Read the account's change counter again, and sign with the new value.",
        ),
        "representation.too_many": _entry(
            "The patient has reached the limit of representatives.",
            "Dismiss one first.",
        ),
        "takeover.classes_incomplete": _entry(
            "An account claim must give a new category commitment for every compartment, or for none.",
            "Make a commitment for each of the patient's compartments, in the order of their ids, or send none.",
        ),
        "takeover.epochs_incomplete": _entry(
            "An account claim must start a new epoch for every compartment, in order of compartment id.",
            "Make a new key for each of the patient's compartments.",
        ),
        "teams.id_taken": _entry(
            "A team or identity with this id already exists.",
            "Generate a new random id.",
        ),
        "teams.member_already": _entry(
            "The practitioner is already a member of this team.",
            "Nothing to do.",
        ),
        "teams.no_member": _entry(
            "The practitioner is not a member of this team, and has not been invited to it.",
            "Nothing to do.",
        ),
        "teams.not_a_practitioner": _entry(
            "Only practitioners can be members of a team.",
            "Name a practitioner.",
        ),
        "teams.not_employed": _entry(
            "Only the institution's own staff can be given one of its roles.",
            "Form a care team for people of several institutions.",
        ),
        "teams.not_invited": _entry(
            "No institution admitted this practitioner to the team.",
            "Ask the institution that formed the team.",
        ),
        "teams.not_yours": _entry(
            "Only the institution that formed the team can do this.",
            "Ask that institution.",
        ),
        "teams.too_many": _entry(
            "The practitioner has reached the limit of team memberships.",
            "Leave one first.",
        ),
        "teams.unknown": _entry(
            "No team has this id.",
            "Ask the institution that formed the team for its id.",
        ),
        "treatment.bad_period": _entry(
            "The treatment relationship would end in the past, or last longer than thirty days.",
            "Choose an end within thirty days, and attest it again if treatment goes on.",
        ),
        "treatment.ended_already": _entry(
            "The treatment relationship has already ended.",
            "Nothing to do.",
        ),
        "treatment.id_taken": _entry(
            "A treatment relationship with this id already exists.",
            "Generate a new random id.",
        ),
        "treatment.not_employed": _entry(
            "One of the listed practitioners does not work for the institution.",
            "List only the institution's own staff, or leave the list empty to include all staff.",
        ),
        "treatment.bad_witness": _entry(
            "Only the patient, the institution that holds her account or a custodian can witness a treatment.",
            "Ask one of them, or one of their staff.",
        ),
        "treatment.not_yours": _entry(
            "Only the institution and the patient can end a treatment relationship. From protocol version 10, the "
            "institution that holds her account can too.",
            "Ask one of them.",
        ),
        "treatment.too_many": _entry(
            "The institution has reached the limit of treatment relationships with this patient.",
            "End a relationship that is no longer needed.",
        ),
        "consent.reader_needed": _entry(
            "An institution cannot permit everybody with a wallet that it manages for a patient.",
            "Name each reader, or record her agreement with `consilium sharing agree`.",
        ),
        "treatment.unknown": _entry(
            "No treatment relationship has this id.",
            "Compare the id with the one in the relationship's event.",
        ),
    },
    "Sharing between providers": {
        "sharing.bad_providers": _entry(
            "The list of providers is invalid.",
            "Name each member that treats patients once.",
        ),
        "sharing.not_a_provider": _entry(
            "This member is not a provider, so it cannot attest a treatment or take part in sharing.",
            "If it treats patients, the members can vote to give it the roles `author` and `manager`, and to list it "
            "with `consilium governance sharing`. That proposal must name every provider.",
        ),
        "sharing.not_allowed": _entry(
            "The sender cannot record this choice about sharing.",
            "Ask the patient, her guardian, or the provider that registered the account. A provider that treats her "
            "can record a refusal.",
        ),
        "sharing.not_chosen": _entry(
            "The members have not chosen a default for sharing, so nobody searches for patients.",
            "Activate protocol version 10, and vote with `consilium governance sharing`.",
        ),
        "sharing.outdated": _entry(
            "The patient has made a newer choice about sharing.",
            "If she has changed her mind since, record that with today's date.",
        ),
        "sharing.refusal_stands": _entry(
            "The patient has refused to share, and this sender cannot lift her refusal.",
            "She can lift it with her own key, or at the provider that recorded it. Otherwise a second provider "
            "must countersign.",
        ),
        "discovery.bad_request": _entry(
            "A member's request about a patient is invalid, or concerns no link with this provider.",
            "Check that both members run the same release, and that the link has not been undone.",
        ),
        "discovery.not_witnessed": _entry(
            "The account's holder and its custodians do not witness this treatment yet.",
            "Wait until the link is recorded in both accounts. The patient may have refused or blocked you.",
        ),
        "discovery.unknown_match": _entry(
            "This patient has no such link or possible match.",
            "Reload the list, because a colleague may have decided it.",
        ),
    },
    "Writing": {
        "records.cannot_contribute": _entry(
            "Only the patient, a guardian or a delegate can add a patient-supplied record.",
            "Sign as one of them. Institutions use `consilium records import`.",
        ),
        "uploads.too_much": _entry(
            "The sender has reached the daily limit for uploads at this node.",
            "Try again later.",
        ),
        "uploads.unavailable": _entry(
            "This node accepts no uploads, because it is not an institution's validator.",
            "Use the portal of a member institution.",
        ),
        "writing.bad_period": _entry(
            "The order would end in the past, last longer than a year, or outlast its parent order.",
            "Choose an earlier end, or ask a treating institution to place the order.",
        ),
        "writing.decided_already": _entry(
            "This chart entry has already been confirmed or hidden as you requested.",
            "Nothing to do.",
        ),
        "writing.has_reason": _entry(
            "The author had a valid basis for this entry. Only entries recorded without a basis can be "
            "confirmed or hidden.",
            "Talk to the author. To decide who reads it, change your consents.",
        ),
        "writing.id_taken": _entry(
            "An order with this id already exists.",
            "Generate a new random id.",
        ),
        "writing.no_reason": _entry(
            "Only the patient, or an institution that itself has a basis to write to the chart, can place "
            "an order.",
            "Attest the treatment first, or ask the patient.",
        ),
        "writing.not_yours": _entry(
            "Only the patient or the patient's representative can confirm or hide an entry.",
            "Ask one of them.",
        ),
        "writing.patient_decided": _entry(
            "The patient confirmed or hid this chart entry, so a representative cannot change that decision.",
            "Ask the patient to change it.",
        ),
        "writing.stopped": _entry(
            "The network blocked this institution from recording without a basis, because it did so too "
            "often.",
            "Ask a treating institution or the patient to place an order. Entries that have a basis are "
            "still accepted. So are corrections that name their record, as with `records send --corrects`.",
        ),
        "writing.unknown": _entry(
            "This author has no complete bundle with this id, or the bundle predates the tracking of write "
            "bases.",
            "Compare author and bundle with `consilium records list`.",
        ),
    },
    "Corrections": {
        "corrections.another_patient": _entry(
            "The two records belong to different patients, so one cannot replace the other.",
            "Check their patients with `consilium records list`. Use `consilium records move` for a record "
            "that is in the wrong chart.",
        ),
        "corrections.has_versions": _entry(
            "The replacement record already corrects another record, or has itself been corrected.",
            "Record the correction as a new record, and name that.",
        ),
        "corrections.not_read": _entry(
            "A listed access decision did not cover the superseded record, so its reader cannot be notified "
            "of the correction.",
            "List only access decisions that allowed reading this record. `consilium records correct` finds "
            "them.",
        ),
        "corrections.not_yours": _entry(
            "Only the institution that created a record can correct it.",
            "Ask the record's author, or add the correct information as your own entry.",
        ),
        "corrections.outdated": _entry(
            "The record has already been superseded by a correction.",
            "Correct the newest version, which the message names.",
        ),
        "corrections.cannot_request": _entry(
            "This correction cannot be requested.",
            "Ask the record's author, as the patient or as a guardian who can read the record.",
        ),
        "corrections.too_many_requests": _entry(
            "Too many correction requests are waiting for this institution's answer.",
            "Wait until it has answered some of them.",
        ),
        "corrections.too_many": _entry(
            "The record has reached its version limit.",
            "Record it as a new entry.",
        ),
        "corrections.unrelated": _entry(
            "A bundle was announced as corrections, but one of its records replaces no earlier record.",
            "Write new records in a bundle of their own, or do not announce the bundle.",
        ),
        "corrections.unknown_record": _entry(
            "No record has this id, or its bundle is not complete.",
            "Compare the id with `consilium records list`.",
        ),
    },
    "Notices and notifications": {
        "notifications.bad_address": _entry(
            "This is not a valid email address.",
            "Enter an address such as name@example.com.",
        ),
        "notices.too_many": _entry(
            "This member has received too many notices from the sender, or has not yet handled them.",
            "Wait, because the sender's gateway tries again. If it persists, ask the member to check its gateway.",
        ),
        "notices.undelivered": _entry(
            "Another member has not accepted a notice for 30 days. The gateway keeps trying.",
            "Tell the member by other means. If it has left the network, run `consilium jobs discard`.",
        ),
        "notices.unhandled": _entry(
            "No job has handled another member's notice for 30 days.",
            "Upgrade the gateway, or install the application that handles this kind of notice. Otherwise ask the "
            "member what it meant.",
        ),
        "notifications.bad_subscription": _entry(
            "The institution cannot use this browser's push subscription.",
            "Use another browser, or ask the operator to add its push service to `push_hosts`.",
        ),
        "notifications.code_expired": _entry(
            "The confirmation code has expired, or too many wrong codes were entered.",
            "Enter the email address again to get a new code.",
        ),
        "notifications.not_allowed": _entry(
            "The node does not accept this request about notifications.",
            "Check who signs it, and the section `[notifications]` of the node's configuration.",
        ),
        "notifications.too_many_codes": _entry(
            "Too many confirmation codes were requested today.",
            "Try again tomorrow.",
        ),
        "notifications.too_many_devices": _entry(
            "Notifications are turned on for too many devices.",
            "Turn them off for all devices, and then on for those that you still use.",
        ),
        "notifications.undelivered": _entry(
            "The push service or the mail server rejected a notification, or did not accept it for two days.",
            "Repair the cause, and run `consilium jobs retry`. If the device no longer works, discard the item.",
        ),
        "notifications.unknown_mailbox": _entry(
            "The mail server rejected a person's address. Their next notification tries that address again.",
            "Discard the item with `consilium jobs discard`. The person can enter a new address in the portal.",
        ),
        "notifications.wrong_code": _entry(
            "The confirmation code is wrong.",
            "Enter the code from the most recent email.",
        ),
    },
    "Reading": {
        "access.bad_application": _entry(
            "The application that the request names is unknown, suspended, or not one of the reader's institution.",
            "Name an application that the reader's institution enrolled, or none.",
        ),
        "access.consent_ended": _entry(
            "The consent behind the access decision has since been revoked or has expired.",
            "Request access again. The new request is evaluated against the current consents.",
        ),
        "access.epoch_ended": _entry(
            "The compartment has begun another epoch since the decision.",
            "Request access again. The new request is evaluated against the current epoch.",
        ),
        "access.not_a_reader": _entry(
            "An application cannot request access on its own behalf.",
            "Send the request as the reader; the request can name the application.",
        ),
        "access.not_allowed": _entry(
            "The committed decision does not allow this, or the ledger would no longer allow it.",
            "Check the reason in the access decision, ask the patient for consent, and request access again.",
        ),
        "access.nothing_named": _entry(
            "The request names neither records nor compartments, or both.",
            "Name either records or compartments.",
        ),
        "access.too_many_compartments": _entry(
            "The requested records span more compartments than one access decision can cover.",
            "Split the request: docs/reference/contracts.md has the limit.",
        ),
        "access.too_many_conditions": _entry(
            "The request depends on more encrypted consent conditions than one verdict can hold.",
            "Request fewer records at a time, or ask the patient to revoke consents. "
            "docs/reference/contracts.md gives the limit.",
        ),
        "access.too_many_consents": _entry(
            "Too many consents could apply to the request. Evaluating them would slow down every node.",
            "Split the request, or the transaction: docs/reference/contracts.md has the limit.",
        ),
        "access.window_closed": _entry(
            "The release window for this access decision has closed.",
            "Request access again, and fetch the records within 15 minutes of the decision.",
        ),
        "custodian.bad_signature": _entry(
            "The release request is not signed by the key that submitted the access request.",
            "Ask with the session that submitted the access request.",
        ),
        "custodian.disabled": _entry(
            "This node has no institution wallet, so it keeps no shares and releases nothing.",
            "Ask the custodian that the compartment names, or give this node its wallet in `[custodian]`.",
        ),
        "custodian.fork": _entry(
            "Nodes proved two different blocks at the same height, so more than a third of the validators "
            "are faulty.",
            "Release nothing. Keep both receipts as evidence, and tell the institutions of the network.",
        ),
        "custodian.incomplete": _entry(
            "The custodians omitted records that the access decision covers.",
            "Ask the other custodians of the patient's compartments as well, and report the one that left them out.",
        ),
        "custodian.no_conditions": _entry(
            "This custodian does not have the consent conditions on which the access decision depends.",
            "Ask another custodian, or tell the patient's institution to deliver the conditions again.",
        ),
        "custodian.no_decision": _entry(
            "There is no certified decision for this transaction and operation.",
            "Submit an access request, and wait until it is certified.",
        ),
        "custodian.no_share": _entry(
            "This custodian has no share for the record's compartment.",
            "Ask another custodian, or wait with `consilium node wait-repaired`. Before protocol version 5, "
            "deposit the share again from the wallet that made the compartment.",
        ),
        "custody.expired": _entry(
            "The re-sharing reached the ledger after its custodians' confirmations had expired.",
            "Nothing to do. The node starts the re-sharing again.",
        ),
        "custody.key_changed": _entry(
            "The new commitments are invalid, or do not begin with the compartment's public key.",
            "Report the sender to the network's operators. An unmodified node never sends this.",
        ),
        "custody.not_due": _entry(
            "The epochs have been erased or re-shared already, or the ledger assigns them to other custodians.",
            "Nothing to do. The node starts the re-sharing again if it is still needed.",
        ),
        "custody.not_removed": _entry(
            "The key is not a removed validator, its institution runs another one, or the removal is already noted.",
            "Nothing to do.",
        ),
        "custody.repair_pending": _entry(
            "The node has not finished its repairs, so another lost disk could make records unreadable.",
            "Start every member's node, and run `consilium node wait-repaired DIR`. After a minute, "
            "`consilium node status DIR` says what a repair is waiting for.",
        ),
        "custody.still_needed": _entry(
            "Records, accepted writes or managed patients still depend on the departing institution.",
            "Keep its node running, do what the message says, and run `consilium network leave` again.",
        ),
        "custody.unconfirmed": _entry(
            "Too few of the new custodians have confirmed that they hold their shares.",
            "Start the custodians' nodes. The section `repair` of `consilium node status` names them.",
        ),
        "custodian.not_ours": _entry(
            "The chain does not name this institution as a custodian of that compartment's epoch.",
            "Deposit the share at the custodian that the chain names.",
        ),
        "custodian.nothing_allowed": _entry(
            "The access decision denies everything that was requested.",
            "Check the reason for each denial, and ask the patient for consent.",
        ),
        "custodian.release_too_large": _entry(
            "The access decision covers more data than a reader can load into memory in one call.",
            "Ask for fewer records at a time, or take what is released page by page.",
        ),
        "custodian.stale": _entry(
            "The custodian's node cannot confirm that it is up to date: too few validators responded, or it "
            "lacks blocks that a quorum has. A missing block could contain a consent revocation.",
            "Wait until the node catches up, and check its peers with `consilium node status`. Other "
            "custodians may respond in the meantime. If the message mentions a clock, correct it.",
        ),
        "custodian.too_few_nodes": _entry(
            "A custodian that runs no node queries several nodes, and fewer than two returned a certified "
            "block.",
            "Check the addresses and the nodes. The custodian releases nothing based on a single node.",
        ),
        "custodian.unlisted": _entry(
            "A custodian that runs no node cannot list the records, or would need too many proofs.",
            "Ask for the records by their ids, fewer at a time, or ask a custodian that runs a node.",
        ),
        "custodian.untold": _entry(
            "The custodian has too many releases that are not yet attested on the ledger, and cannot "
            "release more.",
            "Ask again once the custodian's node reaches the network, or ask another custodian.",
        ),
    },
    "Emergencies": {
        "emergency.bad_period": _entry(
            "The emergency access would end in the past, or last longer than the network allows.",
            "Choose an end within the network's `glass_ms_max`.",
        ),
        "emergency.id_taken": _entry(
            "An emergency with this id already exists.",
            "Generate a new random id.",
        ),
        "emergency.not_a_clinician": _entry(
            "Only a practitioner employed by an institution can use break-glass access.",
            "Sign as the clinician, with that person's own key.",
        ),
        "emergency.not_independent": _entry(
            "The reviewer is not an institution, or employs the clinician or the co-signer.",
            "Let another institution review.",
        ),
        "emergency.not_overdue": _entry(
            "The review is complete, or its deadline has not passed.",
            "Wait until the review is overdue.",
        ),
        "emergency.not_yours": _entry(
            "Only the clinician or the employer can close an emergency.",
            "Ask one of them.",
        ),
        "emergency.over": _entry(
            "The emergency has already ended.",
            "Nothing to do.",
        ),
        "emergency.reported_already": _entry(
            "This review has already been reported as overdue.",
            "No action is needed, because the earlier report was recorded.",
        ),
        "emergency.reviewed_already": _entry(
            "The emergency has already been reviewed.",
            "Read the outcome in the event or in state.",
        ),
        "emergency.too_many": _entry(
            "The clinician has reached the limit of active emergencies for this patient.",
            "Close one, or use an active one.",
        ),
        "emergency.unknown": _entry(
            "No emergency has this id.",
            "Compare the id with the one in the emergency's event.",
        ),
        "summary.bad_entry": _entry(
            "An entry in the offline emergency access log is not signed by the institution that it names.",
            "Report the entries as the institution's node wrote them.",
        ),
        "summary.bad_key": _entry(
            "An emergency key requires at least two distinct holders and valid group elements.",
            "Make it for two or more practitioners whom the institution employs.",
        ),
        "summary.bad_log": _entry(
            "The offline emergency access log is damaged: an entry is truncated or does not follow from the "
            "previous one.",
            "If the message says that a newer program wrote the entry, install that one: nothing is wrong. Otherwise "
            "keep the file for the review, restore it from a copy, and find out who changed it.",
        ),
        "summary.bad_times": _entry(
            "The report's times are out of order. The order must be: summary opened, quorum restored, "
            "access reported.",
            "Check the clock of the node that wrote the entry.",
        ),
        "summary.id_taken": _entry(
            "An emergency key with this id already exists.",
            "Generate a new random id.",
        ),
        "summary.not_a_holder": _entry(
            "Opening an emergency summary requires two different holders of the emergency key, each signing "
            "with the key of a valid licence.",
            "Ask two of the holders listed in the institution's emergency key.",
        ),
        "summary.not_employed": _entry(
            "Only practitioners whom the institution employs can hold its emergency key.",
            "Name the institution's own staff.",
        ),
        "summary.not_yours": _entry(
            "This node or sender is not a party to the emergency summary or its access.",
            "Ask the institution that the summary is encrypted for.",
        ),
        "summary.opted_out": _entry(
            "The patient has opted out of emergency summaries.",
            "No action is needed, because this is the patient's choice.",
        ),
        "summary.out_of_order": _entry(
            "This entry is not the next one in the offline emergency access log.",
            "Report the entries in order, and skip those that were already reported.",
        ),
        "summary.quorum_present": _entry(
            "The network is committing blocks. Emergency summaries can be opened only while no quorum is "
            "reachable.",
            "Declare an emergency (break-glass access). The ledger decides immediately.",
        ),
        "summary.switched_off": _entry(
            "The network does not use emergency summaries.",
            "The institutions can switch them on by vote.",
        ),
        "summary.too_many": _entry(
            "The local log has reached its limit of unreported offline accesses.",
            "Reconnect the node to the quorum. It then reports them automatically.",
        ),
        "summary.unknown": _entry(
            "There is no emergency summary of this patient at this institution.",
            "Compare the ids. The patient may have withdrawn it.",
        ),
        "summary.unknown_key": _entry(
            "No institution uses this emergency key now.",
            "Encrypt the summary with the institution's current emergency key.",
        ),
    },
    "Access log and erasure": {
        "accounting.bad_signature": _entry(
            "The request for the accounting of disclosures is not signed by the key that submitted the "
            "consultation.",
            "Sign with the key that signed `disclosure.consult`.",
        ),
        "accounting.broken": _entry(
            "Entries in the accounting of disclosures are missing, modified or out of order. They do not "
            "match the hash on the chain.",
            "Do not rely on it. Ask another node, and report the one that served this.",
        ),
        "accounting.denied": _entry(
            "Only the patient, the patient's representatives and credentialed auditors can view the "
            "accounting of disclosures.",
            "Request it in one of those roles. This attempt is recorded in the accounting.",
        ),
        "accounting.unknown": _entry(
            "This node has no certified consultation for this transaction and operation.",
            "Submit `disclosure.consult`, wait until the next block, and ask with its transaction's id.",
        ),
        "disclosure.no_decision": _entry(
            "The attested release does not match any access decision or verdict.",
            "Attest only what was released on a committed decision.",
        ),
        "disclosure.not_allowed": _entry(
            "The verdict is a denial, so no records can have been released under it.",
            "Attest only releases under a verdict that allows access.",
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
            "More records were released than the access decision allows.",
            "Report this to the operator of the custodian's node, because its count is wrong.",
        ),
        "erasure.attested_already": _entry(
            "The institution has already attested to this erasure.",
            "No action is needed, because one attestation is enough.",
        ),
        "erasure.bad_certificate": _entry(
            "The file is not an erasure certificate, was damaged, or its receipts do not belong together.",
            "Generate the certificate again from any node with `consilium erasure certificate`.",
        ),
        "erasure.bad_receipt": _entry(
            "The receipt does not prove that this network's validators carried out the erasure.",
            "Request the erasure again with `consilium erasure request`.",
        ),
        "erasure.bad_scope": _entry(
            "The erasure request names both records and a compartment, contains a duplicate, or names an "
            "epoch that has not begun.",
            "Name records, or a compartment through one of its epochs, or nothing for the whole patient.",
        ),
        "erasure.contestable": _entry(
            "The patient may still contest this erasure, or it would destroy a newer record or a file that another "
            "record needs.",
            "Execute the erasure after the contest period in its verdict has ended. If records were added after the "
            "request, or protocol version 10 started after it, request the erasure again. Only the patient can erase a "
            "file that another record needs.",
        ),
        "erasure.erased": _entry(
            "The data was erased. It cannot be read, added to or erased again.",
            "Erasure cannot be undone. If a compartment was erased, begin a new epoch to record again.",
        ),
        "erasure.id_taken": _entry(
            "An erasure with this id already exists.",
            "Generate a new random id.",
        ),
        "erasure.mapping_needed": _entry(
            "The institution still needs the mapping from the pseudonym to the patient, because the "
            "patient's data is not fully erased or is under a hold.",
            "Have the whole patient erased, or wait until the hold ends and ask again; then destroy the mapping.",
        ),
        "erasure.not_a_holder": _entry(
            "The sender is not among the holders that the erasure names, or the erasure was not carried out.",
            "Only the listed holders can attest. See `consilium erasure status`.",
        ),
        "erasure.not_pending": _entry(
            "The erasure is no longer pending: it was carried out, refused or contested.",
            "See `consilium erasure status`. If it was refused and the reason has ended, ask again.",
        ),
        "erasure.not_restored": _entry(
            "A quorum recovery has lost an erasure. Nodes with its receipt enforce it, but the ledger lacks it.",
            "Vote for protocol version 7 or later with `consilium governance switch shared`, after which nodes restore "
            "it. If the ledger refuses the receipt, request the erasure again.",
        ),
        "erasure.not_yours": _entry(
            "The sender may not order, contest or carry out this erasure.",
            "Ask the patient to order the erasure. A guardian can order it for the general category, "
            "and an author for its own records.",
        ),
        "erasure.still_a_member": _entry(
            "The institution still runs a validator, so only its node may attest an erasure.",
            "Start the node, which attests once it has deleted the data. `consilium node status` shows what delays it.",
        ),
        "erasure.too_large": _entry(
            "The patient's compartments have more epochs than one erasure or one transaction can process.",
            "Erase the compartments one by one, each in a transaction of its own.",
        ),
        "erasure.too_many": _entry(
            "The compartment or patient has reached the limit of distinct tombstones.",
            "Wait until the holds of the exempted authors end, then erase everything in one request.",
        ),
        "erasure.too_many_holders": _entry(
            "The erasure would need attestations from more institutions than it can list.",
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
            "A hold must end in the future, and at most 30 years ahead.",
            "Choose an end within that time.",
        ),
        "retention.id_taken": _entry(
            "A retention hold with this id already exists.",
            "Generate a new random id.",
        ),
        "retention.lifted_already": _entry(
            "The retention hold has already been lifted.",
            "Nothing to do.",
        ),
        "retention.not_yours": _entry(
            "Only the party that placed a hold can lift it.",
            "Ask the party that placed the hold to lift it.",
        ),
        "retention.too_many_holds": _entry(
            "The patient's records have reached the limit of holds, in total or for this sender.",
            "Lift one, or wait until one ends.",
        ),
        "retention.too_many_rules": _entry(
            "The network or this institution has reached the limit of retention rules.",
            "Withdraw a rule, or place holds on single patients.",
        ),
        "retention.unknown_hold": _entry(
            "No retention hold has this id.",
            "Check the id.",
        ),
        "export.not_imported": _entry(
            "An import takes only the current FHIR records of a patient's export.",
            "Keep the export. Ask the patient to set their consents, denials, preferences and representatives again.",
        ),
        "export.incomplete": _entry(
            "The patient's export lacks something that was withheld or that a member did not send.",
            "Read the omissions in `data/export.json`, and export again once their causes are resolved.",
        ),
        "export.invalid": _entry(
            "The patient's export does not match its manifests, the ledger's receipts or the patient's signature.",
            "Do not rely on it. Check that the genesis file is the exporting network's, and ask for another copy.",
        ),
    },
}
"""The core error codes, grouped by their subject in `docs/reference/errors.md`."""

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
        raise ValueError(f"{code} is already declared with a different meaning")


def declare_areas(areas: Mapping[str, Mapping[str, CatalogueEntry]]) -> None:
    """Declare a package's codes, which are grouped by subject like `AREAS`."""
    for area in areas.values():
        for code, entry in area.items():
            declare(code, *entry)
