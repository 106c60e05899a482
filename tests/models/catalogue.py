"""The bounds within which the models hold, and the changes that must make them fail.

The models also copy the following rules from the code, but do not check them, because no assertion depends on them.

- Only the primary proposes, and some claim must name a proposal's certificate. Agreement holds for any proposer, and
  for any certificate that is at least as high as the claims.
- A replica joins f + 1 requests for a view, and a view's timer waits for a quorum. Both rules bring replicas into one
  view, but `healing.pml` does that anyway, because it always lets the earliest view expire first.
- A restart needs a quorum of the current set, and its floor exceeds the reported votes and a stale log. The quorum of
  the next set already bounds every vote.
- A restart ignores a tip that an unknown set has signed. Nobody forges a certificate in the models.
- A validator with an intact log resumes above the reported tips, and at that log's height or later. The models never
  restore a chain that is older than its log.
- After a recovery, a validator votes only on top of the base, and only an approver starts an empty log. The model moves
  a validator to the base when it adopts a generation, and loses no log afterwards.
- A log that began in a recovery which reported a loss makes no witness. The model accepts that earlier report.
"""

from typing import NamedTuple

BYZANTINE, LOST_LOGS = "BYZANTINE_COUNT=1", "LOST_LOGS=1 OLDER_COPY"
TWO_VIEWS = "views", f"{BYZANTINE} FAULTY_VIEWS=2"
THREE_VIEWS = "views", f"{BYZANTINE} FAULTY_VIEWS=3"
FOUR_VIEWS = "views", f"{BYZANTINE} FAULTY_VIEWS=4 ALTERNATING_BLOCKS"
HEALING = "views", f"{BYZANTINE} FAULTY_VIEWS=2 PROGRESS"
TWO_LOSSES = "restart", f"{LOST_LOGS} HEIGHTS=4"
SET_CHANGE = "validators", f"{BYZANTINE} HEIGHTS=4"
SET_CHANGE_WITH_LOSSES = "validators", "LOST_LOGS=1 HEIGHTS=4"
SHORT_SET_CHANGE_WITH_LOSSES = "validators", "LOST_LOGS=1 HEIGHTS=3"
SOLE_FOUNDER = "growth", "FOUNDERS=1"
THREE_FOUNDERS = "growth", "FOUNDERS=7 LOSSES=1"
GROWTH_TO_FOUR = "growth", "FOUNDERS=7 N=4 HEIGHTS=3 LOSSES=1"
ONE_RECOVERY = "generations", f"{BYZANTINE} HEIGHTS=1"

SMALL_BOUNDS = [
    TWO_VIEWS,
    THREE_VIEWS,
    FOUR_VIEWS,
    HEALING,
    ("views", f"{LOST_LOGS} FAULTY_VIEWS=2"),
    TWO_LOSSES,
    SET_CHANGE,
    SHORT_SET_CHANGE_WITH_LOSSES,
    SOLE_FOUNDER,
    THREE_FOUNDERS,
    GROWTH_TO_FOUR,
    ONE_RECOVERY,
]
LARGER_BOUNDS = [
    ("views", f"{BYZANTINE} FAULTY_VIEWS=3 PROGRESS"),
    SET_CHANGE_WITH_LOSSES,
    ("restart", f"{LOST_LOGS} HEIGHTS=5"),
    ("validators", f"{BYZANTINE} HEIGHTS=5 ADMISSION"),
    ("validators", f"{LOST_LOGS} HEIGHTS=3"),
    ("validators", f"{LOST_LOGS} HEIGHTS=3 ADMISSION"),
    ("generations", f"{BYZANTINE} HEIGHTS=2"),
    ("generations", f"{BYZANTINE} HEIGHTS=1 RECOVERIES=2"),
]

# Each of these texts identifies one assertion in Spin's report.
TWO_DECISIONS = "decided==certified_block"
FORK = "is_forked"
LOW_FLOOR = ">open_height"
REPEATED_VOTE = "voters["
DEADLOCK = "next_timer<"
TOO_MANY_VIEWS = "<last_view"
REJECTED_PROPOSAL = "is_justified"
TWO_BASES = "==255"
UNREPORTED_LOSS = "is_reported"


class Mutant(NamedTuple):
    """A change to a model. `edit` is a text and its replacement, and `settings` are further macros."""

    name: str
    bounds: tuple[str, str]
    violation: str
    edit: tuple[str, str] | None = None
    settings: str = ""


FORGET_PREPARED = "promise[me].prepared_view = 0; promise[me].prepared_block = NONE;"
VOTING_MUTANTS = [
    Mutant("the quorum is one too small", TWO_VIEWS, TWO_DECISIONS, settings="QUORUM_SHORTFALL=1"),
    Mutant("a vote is sent before it is durable", TWO_VIEWS, TWO_DECISIONS, settings="SEND_BEFORE_SYNC"),
    Mutant("a new view ignores a prepared block", TWO_VIEWS, TWO_DECISIONS, settings="IGNORE_PREPARED"),
    Mutant(
        "a prepare forgets the prepared block",
        THREE_VIEWS,
        TWO_DECISIONS,
        ("promise[me].prepare = block;", f"promise[me].prepare = block; {FORGET_PREPARED}"),
    ),
    Mutant(
        "a view change forgets the prepared block",
        TWO_VIEWS,
        TWO_DECISIONS,
        ("promise[me].changed = true;", f"promise[me].changed = true; {FORGET_PREPARED}"),
    ),
    Mutant(
        "a commit does not record its block",
        TWO_VIEWS,
        TWO_DECISIONS,
        ("promise[me].prepared_block = promise[me].prepare;", ""),
    ),
    Mutant(
        "a validator prepares twice in a view",
        TWO_VIEWS,
        TWO_DECISIONS,
        ("promise[me].view && promise[me].prepare == NONE", "promise[me].view"),
    ),
    Mutant(
        "a validator votes in a view that it has left",
        TWO_VIEWS,
        TWO_DECISIONS,
        ("|| (new_view == promise[me].view && ", "|| ("),
    ),
    Mutant(
        "a commit needs no quorum of prepares",
        HEALING,
        REJECTED_PROPOSAL,
        (" && is_prepared(promise[me].view, promise[me].prepare)", ""),
    ),
    Mutant(
        "a new block needs no quorum of claims",
        TWO_VIEWS,
        TWO_DECISIONS,
        ("new_view == 0 || IS_QUORUM(claimants, validators)", "new_view == 0 || claimants != 0"),
    ),
    Mutant(
        "a repeated block needs no quorum of claims",
        THREE_VIEWS,
        TWO_DECISIONS,
        ("IS_QUORUM(claimants | claim_senders, validators)", "true"),
    ),
    Mutant(
        "any claim's certificate will do, not the highest's",
        THREE_VIEWS,
        TWO_DECISIONS,
        (
            "claimants | claim_senders",
            "claimants | claim_senders | view_changes(new_view, CLAIM(new_view - 1, 3 - proposal))",
        ),
    ),
    Mutant(
        "the highest claim needs no certificate",
        THREE_VIEWS,
        TWO_DECISIONS,
        ("is_prepared(claimed_view, proposal) && ", ""),
    ),
    Mutant(
        "a validator returns to an earlier view",
        TWO_VIEWS,
        TWO_DECISIONS,
        ("new_view) (new_view > promise", "new_view) (new_view != promise"),
    ),
    Mutant(
        "commits of different views add up",
        FOUR_VIEWS,
        TWO_DECISIONS,
        (
            "IS_QUORUM(commits(view, block),",
            "IS_QUORUM(commits(0, block) | commits(1, block) | commits(2, block) | commits(3, block),",
        ),
    ),
]
PROGRESS_MUTANTS = [
    Mutant("a request does not count for lower views", HEALING, DEADLOCK, settings="EXACT_REQUESTS"),
    Mutant(
        "view changes are not resent", HEALING, DEADLOCK, ("resends_view_change(other)", "other == replica")
    ),
    Mutant("the primary never changes", HEALING, TOO_MANY_VIEWS, ("((view) % N)", "0")),
    Mutant(
        "the primary proposes before a quorum has requested its view",
        HEALING,
        REJECTED_PROPOSAL,
        ("exact_requests >= QUORUM(validators)", "true"),
    ),
    Mutant(
        "the primary ignores the highest claim",
        HEALING,
        REJECTED_PROPOSAL,
        ("(highest_claim - 1) % BLOCKS + 1", "1"),
    ),
]
RESTART_MUTANTS = [
    Mutant(
        "restarts from chains that lack a change of validators",
        SET_CHANGE_WITH_LOSSES,
        FORK,
        ("(holders) & (reached)", "(holders)"),
        "FORKS_ONLY",
    ),
    Mutant(
        "one silent height instead of two",
        TWO_LOSSES,
        FORK,
        ("define SILENT_HEIGHTS 2", "define SILENT_HEIGHTS 1"),
        "FORKS_ONLY",
    ),
    Mutant(
        "no restart rule",
        TWO_LOSSES,
        FORK,
        ("floor[FORGETFUL] = FLOOR(has_log, log_height, is_covered, top, reported)", "floor[FORGETFUL] = 0"),
        "FORKS_ONLY",
    ),
    Mutant(
        "a stale log passes as intact",
        TWO_LOSSES,
        FORK,
        ("(has_log) && (is_covered) -> MAX", "(has_log) -> MAX"),
        "FORKS_ONLY",
    ),
    Mutant(
        "a validator votes before a quorum has answered",
        TWO_LOSSES,
        FORK,
        ("floor[FORGETFUL] = NEVER;", "floor[FORGETFUL] = 0;"),
        "FORKS_ONLY",
    ),
    Mutant(
        "the answer of a validator that still abstains counts",
        TWO_LOSSES,
        LOW_FLOOR,
        ("has_reached_floor(peer)", "true"),
    ),
    Mutant(
        "a restart counts tips that the validator lacks",
        SHORT_SET_CHANGE_WITH_LOSSES,
        LOW_FLOOR,
        ("(holders) & (reached)", "(holders)"),
    ),
    Mutant(
        "the next set of validators need not answer a restart",
        SET_CHANGE_WITH_LOSSES,
        FORK,
        (" && IS_QUORUM(answers, validators_at(tip[FORGETFUL] + 2))", ""),
        "FORKS_ONLY",
    ),
    Mutant(
        "a block is certified by the set that it introduces",
        SET_CHANGE,
        FORK,
        (">= CHANGE_HEIGHT + 2", ">= CHANGE_HEIGHT"),
    ),
    Mutant("the quorum of a changing set is one too small", SET_CHANGE, FORK, settings="QUORUM_SHORTFALL=1"),
    Mutant(
        "the old set can still certify a rival",
        SET_CHANGE,
        FORK,
        ("((height) == CHANGE_HEIGHT -> set_chosen_by(block) : decided_set))", "set_chosen_by(block))"),
    ),
    Mutant("a validator votes twice at a height", SET_CHANGE, FORK, (" && !HAS(voted, me)", "")),
]
NEW_LOG_AFTER_LOSS = "log[_pid] = NO_LOG;", "log[_pid] = (backup == 0 -> 1 : NO_LOG);"
NO_WITNESS = "&& ((is_intact) ||", "&& (true ||"
GROWTH_MUTANTS = [
    Mutant("a sole founder founds again on an empty disk", SOLE_FOUNDER, REPEATED_VOTE, NEW_LOG_AFTER_LOSS),
    Mutant("an empty disk and a late founder found again", THREE_FOUNDERS, REPEATED_VOTE, NEW_LOG_AFTER_LOSS),
    Mutant("a restored sole founder is its own quorum", SOLE_FOUNDER, REPEATED_VOTE, NO_WITNESS),
    Mutant("one of three validators trusts a lagging peer", THREE_FOUNDERS, REPEATED_VOTE, NO_WITNESS),
    Mutant(
        "votes beside a tip of an unknown set are dropped",
        GROWTH_TO_FOUR,
        REPEATED_VOTE,
        ("/* whichever set signed the tip */", "&& can_verify_tip(me, peer)"),
    ),
    Mutant("a noticed loss is not stored", THREE_FOUNDERS, REPEATED_VOTE, ("; log[me] = NO_LOG", "")),
    Mutant(
        "the floor is not stored", THREE_FOUNDERS, REPEATED_VOTE, ("log[me] : floor[me]);", "log[me] : 1);")
    ),
]
RECOVERY_MUTANTS = [
    Mutant(
        "a validator approves two plans of a generation",
        ONE_RECOVERY,
        TWO_BASES,
        ("MAX(approved[me], generation[me])", "generation[me]"),
    ),
    Mutant(
        "a plan needs no quorum",
        ONE_RECOVERY,
        TWO_BASES,
        ("IS_QUORUM(approvals(new_generation, tip[me]), ALL)", "true"),
    ),
    Mutant(
        "an approval does not suspend voting",
        ONE_RECOVERY,
        UNREPORTED_LOSS,
        (" && approved[me] <= generation[me]", ""),
    ),
    Mutant(
        "a validator without a log votes before a recovery",
        ONE_RECOVERY,
        FORK,
        ("!HAS(forgetful, me) && approved[me]", "approved[me]"),
    ),
    Mutant(
        "a validator votes twice at a height of a generation",
        ONE_RECOVERY,
        FORK,
        ("HEIGHTS && voted_height[me] <= height_of(tip[me])", "HEIGHTS"),
    ),
    Mutant(
        "a generation is adopted twice",
        ONE_RECOVERY,
        FORK,
        ("new_generation > generation[me] &&", "new_generation >= generation[me] &&"),
    ),
    Mutant(
        "a validator without a log is a witness",
        ONE_RECOVERY,
        UNREPORTED_LOSS,
        (":: !HAS(forgetful, me) && ", ":: "),
    ),
    Mutant(
        "a validator that voted above the base is a witness",
        ONE_RECOVERY,
        UNREPORTED_LOSS,
        ("voted_height[me] <= height_of(tip[me]) && ", ""),
    ),
    Mutant(
        "one witness too few rules out a loss",
        ONE_RECOVERY,
        UNREPORTED_LOSS,
        ("~(witnesses)) >= QUORUM", "~(witnesses)) > QUORUM"),
    ),
]
MUTANTS = VOTING_MUTANTS + PROGRESS_MUTANTS + RESTART_MUTANTS + GROWTH_MUTANTS + RECOVERY_MUTANTS

# These keep the protocol's rules, and each lifts a condition that consensus/README.md states.
LIMITS = [
    Mutant(
        "a Byzantine validator and a lost log", TWO_LOSSES, FORK, settings=f"{BYZANTINE} LOSSES=1 FORKS_ONLY"
    ),
    Mutant("a loss after an unnoticed loss", TWO_LOSSES, FORK, settings="LOSS_AFTER_UNNOTICED FORKS_ONLY"),
    Mutant("a Byzantine witness", ONE_RECOVERY, UNREPORTED_LOSS, settings="BYZANTINE_WITNESS"),
]
