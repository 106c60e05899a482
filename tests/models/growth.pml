/* A network grows from its FOUNDERS, while validators lose disks, restore old backups or images, and restart any number of times.

   The model checks that no validator votes at a height at which it has voted before, which rules out a fork. All N
   validators vote from height 3. Each height is reduced to one round of votes, as in `restart.pml`. */

#ifndef N
#define N 3
#endif
#include "common.pml"

#ifndef HEIGHTS
#define HEIGHTS 4
#endif
#ifndef LOSSES
#define LOSSES 2
#endif
#define EVERYONE (BIT(N) - 1)
#define set_at(height) ((height) < 3 -> FOUNDERS : EVERYONE)
#define SILENT 255

/* The vote log allows votes from the height `log`. A node that has just joined has 1, like `promise.NEW_LOG`. */
#define NO_LOG 0
byte log[N] = 1;
byte tip[N];
/* The result of the restart check, which a restart forgets. It is 0 if the log alone decides. A restart with an intact
   log could only raise it, so the model omits such restarts. */
byte floor[N];
byte doubters; /* The running validators that know that their logs are stale. */
byte voters[HEIGHTS + 2];
byte certified, losses;

#define remembers(peer) (log[peer] != NO_LOG && tip[peer] + 2 > log[peer] - HAS(voters[tip[peer] + 1], peer) \
  && !HAS(doubters, peer))
#define can_verify_tip(me, peer) (tip[peer] == 0 || set_at(tip[peer]) == set_at(tip[me]) \
  || set_at(tip[peer]) == set_at(tip[me] + 2))

hidden byte peer, height, holders, reached_peers, top, reported, shown, counted, is_intact;

/* `Restart._handle_status`. A peer's certificates show the requester's votes. `shown` has what the peers sent, and
   `reported` what the requester used. */
inline collect(me, peers) {
  holders = BIT(me); reached_peers = BIT(me); top = tip[me]; reported = 0; shown = 0;
  for (peer : 0 .. N - 1) {
    if
    :: HAS(peers, peer) && peer != me ->
      for (height : 1 .. tip[peer]) {
        shown = (HAS(voters[height], me) -> MAX(shown, height) : shown);
        reported = (HAS(voters[height], me) /* whichever set signed the tip */ -> MAX(reported, height) : reported)
      }
      if
      :: can_verify_tip(me, peer) ->
        holders = holders | (remembers(peer) -> BIT(peer) : 0);
        reached_peers = reached_peers | (tip[peer] <= tip[me] -> BIT(peer) : 0);
        top = MAX(top, tip[peer])
      :: else
      fi
    :: else
    fi
  }
  is_intact = reported < log[me] && !HAS(doubters, me)
}

inline check(me) {
  counted = COUNTED(is_intact, true, holders, reached_peers);
  if
  :: !is_intact -> doubters = doubters | BIT(me); log[me] = NO_LOG /* `Restart._store_loss` */
  :: else
  fi;
  if
  :: HAS_ANSWERED(me, is_intact, counted, set_at(tip[me] + 1)) && HAS_ANSWERED(me, is_intact, counted, set_at(tip[me] + 2)) ->
    floor[me] = (is_intact -> 0 : FLOOR(false, log[me], false, top, reported));
    floor[me] = (floor[me] > HEIGHTS -> HEIGHTS + 2 : floor[me]); /* All floors beyond the bounds are alike. */
    log[me] = (is_intact -> log[me] : floor[me]); /* `Restart._store_floor` */
    doubters = doubters & ~BIT(me)
  :: else
  fi
}

inline restart(me) {
  floor[me] = SILENT;
  doubters = doubters & ~BIT(me)
}

inline choose(number, maximum) {
  do
  :: number < maximum -> number++
  :: break
  od;
  skip /* Spin does not let a loop jump into a d_step. */
}

active [N] proctype Validator() {
  byte peers, backup, current_tip, current_log;
  end: do
  :: d_step {
      tip[_pid] < HEIGHTS && HAS(set_at(tip[_pid] + 1), _pid) && tip[_pid] + 1 >= MAX(floor[_pid], log[_pid]) ->
      height = tip[_pid] + 1;
      assert(!HAS(voters[height], _pid));
      voters[height] = voters[height] | BIT(_pid);
      log[_pid] = height + 1;
      floor[_pid] = 0;
      certified = (IS_QUORUM(voters[height], set_at(height)) -> MAX(certified, height) : certified)
    }
  :: d_step { tip[_pid] < certified -> tip[_pid]++ }
  :: d_step { floor[_pid] != 0 -> restart(_pid) }
  :: atomic {
      floor[_pid] == SILENT ->
      choose(peers, EVERYONE);
      d_step { collect(_pid, peers); check(_pid); peers = 0 }
    }
  /* A lost disk or a backup, neither of which has a vote log. */
  :: atomic {
      losses < LOSSES ->
      choose(backup, tip[_pid]);
      d_step { restart(_pid); losses++; tip[_pid] = backup; log[_pid] = NO_LOG; backup = 0 }
    }
  /* A disk image. The protocol covers it only if a peer shows a forgotten vote at the first start. */
  :: atomic {
      losses < LOSSES && floor[_pid] == 0 ->
      choose(backup, tip[_pid]);
      choose(peers, EVERYONE);
      d_step {
        current_tip = tip[_pid]; current_log = log[_pid];
        tip[_pid] = backup; log[_pid] = backup + 1;
        collect(_pid, peers);
        if
        :: shown > backup -> losses++; floor[_pid] = SILENT; check(_pid)
        :: else -> tip[_pid] = current_tip; log[_pid] = current_log
        fi;
        peers = 0; backup = 0; current_tip = 0; current_log = 0
      }
    }
  od
}
