/* A model of pending commits, whose condition the cluster decides, for Spin. test_model.py runs it.
 *
 * A condition that holds has an effect in the cluster's state, as a compare-exchange operation has. That effect and the
 * commit must be seen together. gate.pml has the files of the members. Each BUG_ macro removes one rule.
 */
#define AUTHORS 3

/* The sequence. */
byte last_number;
byte conditional_count;  /* of its commits */
byte raft_index;
byte pending_id;         /* 0: no commit is pending */
byte pending_position;

/* The cluster, which remembers only its last decision. */
byte decided_id;
bool decided_holds;
byte effect_count;

inline append(executed_on) {
    assert(executed_on == last_number);  /* No update is lost. */
    last_number++
}

/* Any member may ask for a decision and pass it on, however late. */
inline resolve(id) {
    atomic {
        if
#if defined(BUG_DECIDED_TWICE)
        :: id >= decided_id ->
#elif defined(BUG_OLD_COMMIT_DECIDED_AGAIN)
        :: id != decided_id ->
#else
        :: id > decided_id ->
#endif
            decided_id = id;
            if
            :: decided_holds = true; effect_count++
            :: decided_holds = false
            fi
        :: else
        fi;
        has_decision = id == decided_id;
        holds = decided_holds
    }
    atomic {
        if
#ifdef BUG_DECISION_FOR_ANOTHER_COMMIT
        :: has_decision && pending_id != 0 ->
#else
        :: has_decision && pending_id == id ->
#endif
            pending_id = 0;
            if
            :: holds -> append(pending_position); conditional_count++
            :: else
            fi
        :: else
        fi;
        assert(pending_id != 0 || conditional_count == effect_count)  /* Both halves exist, or neither. */
    }
}

active [AUTHORS] proctype Author() {
    byte position, own_id;
    bool has_decision, holds;
    position = last_number;
    atomic {
        if
#ifdef BUG_COMMIT_BESIDE_A_PENDING_ONE
        :: position == last_number ->
#else
        :: position == last_number && pending_id == 0 ->
#endif
            if
            :: append(position)
            :: raft_index++; own_id = raft_index; pending_id = own_id; pending_position = position
            fi
        :: else
        fi;
        position = 0
    }
    if
    :: own_id != 0 -> resolve(own_id)
    :: skip  /* It may crash. */
    fi
}

/* It reads the cluster's state, and then the documents after a barrier. */
active proctype Reader() {
    byte seen_effect_count, seen_id;
    bool has_decision, holds;
    seen_effect_count = effect_count;
#ifndef BUG_BARRIER_IGNORES_PENDING
    seen_id = pending_id;
#endif
    if
    :: seen_id != 0 -> resolve(seen_id)
    :: else
    fi;
    assert(seen_effect_count <= conditional_count && conditional_count <= effect_count)
}
