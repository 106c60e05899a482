"""What each series of `/metrics` says, in the words of the scrape and of docs/reference/metrics.md.

Labels stand in backquotes. A text says what is unusual where a number alone would not.
"""

from __future__ import annotations

from typing import Final

SERIES: Final[dict[str, str]] = {
    "consilium_height": "Height of the newest committed block. If it stands still for longer than a heartbeat, there "
    "is no quorum, or this node is behind.",
    "consilium_blocks": "Blocks committed.",
    "consilium_block_transactions": "Transactions in a block.",
    "consilium_transactions": "Transactions in blocks, by `outcome`: `executed`, or `skipped` without a receipt.",
    "consilium_block_execute_seconds": "Time to execute a block.",
    "consilium_fsync_seconds": "Time of a synced write, by `store` (`chain`, `promise`). If it rises, the disk is "
    "slow.",
    "consilium_commit_seconds": "From the admission of a transaction at this node to its commit; of a large block, a "
    "sample.",
    "consilium_disk_free_bytes": "Room on the disk below the node's data that has the least.",
    "consilium_disk_warning": "1 while such a disk is nearly full, can only be read or cannot be looked at: "
    "`consilium node status` says which. Make room before the node ends with `store.full`.",
    "consilium_ending_soon": "Certificates, credentials, votes and the like that end within 30 days, or within the "
    "last quarter of their life: `ending` in `consilium node status` names them.",
    "consilium_ends_in_seconds": "How long the first has yet of what ends by itself, by `what`: `certificate`, "
    "`credential` of the institution or its staff, `candidate`, `proposal`, `vote`.",
    "consilium_view": "View of the height that is being agreed on. Above 0, a primary did not deliver.",
    "consilium_view_changes": "Times that this node demanded another view.",
    "consilium_peers_connected": "Peers whose two lanes are open.",
    "consilium_peer_links": "Connections made, of one lane each.",
    "consilium_peer_links_lost": "Connections ended, of one lane each.",
    "consilium_peer_dials_failed": "Attempts to reach a peer that failed.",
    "consilium_peer_handshakes_failed": "Callers that were turned away, or gave up.",
    "consilium_peer_handshakes_displaced": "Callers of unknown key whose places newcomers were given. If it rises, "
    "strangers hold the places: see docs/internals/network.md.",
    "consilium_peer_bytes": "Bytes of frames, by `lane` (`votes`, `bulk`) and `direction` (`in`, `out`), without "
    "WebSocket and TLS.",
    "consilium_peer_messages_dropped": "Messages that an outbox had no room for, by `lane`.",
    "consilium_peer_faults": "What peers sent that no honest peer sends. The log names the peer.",
    "consilium_peer_bans": "Peers that were banned for a time.",
    "consilium_base_height": "Height of the snapshot that the chain began with; 0 is genesis.",
    "consilium_snapshots": "Snapshots held for other nodes. If a node that should have some has none, blocks stand "
    "still, or it began a moment ago.",
    "consilium_sync_keys": "Keys of a snapshot that is being fetched; 0 while none is.",
    "consilium_sync_blocks": "Blocks below that snapshot that are already here.",
    "consilium_rules_missing": "Accepted rules, in force or to come, that this program lacks. Upgrade it in time.",
    "consilium_clock_ahead_seconds": "How far this host's clock is ahead of most validators' (behind: negative); 0 "
    "where they agree within two seconds. Otherwise set the clock.",
    "consilium_confirmed_age_seconds": "How long ago a quorum last confirmed that this node has every block. Normal "
    "for seconds. After a minute, this node is cut off or behind, and releases nothing.",
    "consilium_sync_refused": "Pieces of that snapshot that were refused. The log names the peers that sent them.",
    "consilium_checking_processes": "Processes that check signatures now. If there are fewer than `[node] "
    "checking_processes` for longer than a few seconds, they end or cannot start: see `checking.process_lost` and "
    "`checking.not_started` in the log. With none of them, threads check.",
    "consilium_mempool_transactions": "Transactions that wait for a block.",
    "consilium_mempool_bytes": "Bytes of the transactions that wait.",
    "consilium_refused": "Transactions refused at admission, by `code` (docs/reference/errors.md).",
    "consilium_releases": "Requests to this custodian, by `outcome`: `ok`, or the code of the refusal.",
    "consilium_release_attestations": "Verdicts whose releases the ledger was told of, by `outcome`: `ok`, or the code "
    "of the refusal.",
    "consilium_releases_untold": "Verdicts on which this custodian has released and that it must still attest. Normal "
    "for seconds.",
    "consilium_releases_untold_age_seconds": "How long ago the oldest of these releases left; 0 if there is none. "
    "After minutes, the ledger hears nothing from here: see `releases.not_told` in the log.",
    "consilium_erasures_unattested": "Erasures that this institution has applied and must still attest. Normal for "
    "seconds. After minutes, either bytes do not leave the disk (a backup reads, a bucket is locked) or the ledger "
    "hears nothing: see `vault.unavailable` and `erasure.not_attested` in the log.",
    "consilium_letters": "Sealed letters that this node keeps for applications.",
    "consilium_letter_bytes": "Bytes of these letters, which are in the vault.",
    "consilium_emergency_events": "What blocks told of emergencies, by `kind`: `declared`, `reviewed`, "
    "`review_overdue`, `rate_alarm`, `summary_opened`.",
    "consilium_emergency_reviews_open": "Emergencies of the network that wait for a review.",
    "consilium_emergency_reviews_overdue": "Emergencies whose review is overdue. Above 0, somebody must look: "
    "`consilium emergency alarms`.",
    "consilium_summary_openings_unreported": "Openings of summaries in this node's log that the chain does not know.",
    "consilium_own_readings_uncommitted": "Readings of the institution's own records that the chain does not know.",
    "consilium_own_readings_alarm": "1 if one of them waits for more than an hour, or the log is damaged.",
    "consilium_summary_log_alarm": "1 if openings should have been reported by now, or the log is damaged.",
    "consilium_event_loop_lag_seconds": "How late the event loop is. Beyond a few milliseconds, one core has too much "
    "to do.",
    "consilium_parts_failing": "Parts beside agreement that do not work now. Above 0, somebody must look: `failing` in "
    "`consilium node status` names them, with the reason.",
    "consilium_log_lines_dropped": "Lines of the log that nobody took, or that found the disk full.",
    "consilium_rpc_seconds": "Time to answer a call, by `method` and `outcome`.",
    "consilium_rpc_connections": "RPC connections open now.",
    "consilium_rpc_subscriptions": "Event subscriptions open now.",
    "consilium_rpc_slow_subscribers": "Subscribers that were dropped for being too slow.",
}
"""In the order of the page."""


def named(series: str) -> tuple[str, str]:
    """Its name and its text, as collectors take them."""
    return series, SERIES[series]
