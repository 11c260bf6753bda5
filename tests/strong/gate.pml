/* A model of the gate's protocol (pynori/strong/DESIGN.md) for the Spin model checker. test_model.py runs it.
 *
 * The database is one counter, so commit n must have the value n. Raft is taken as given: it applies each proposal at
 * most once and at any later time, and its reads are linearizable. Each BUG_ macro removes one rule.
 */
#define MEMBERS 2
#define COMMITS_MAX 3
#define PROPOSALS_MAX 3

mtype = { FREE, SENT, ACCEPTED, REJECTED };

typedef Commit { byte value; byte author; byte etag }
typedef Proposal { mtype stage = FREE; byte position; Commit commit }
typedef Files { byte position; byte value; byte etag }

Commit sequence[COMMITS_MAX + 1];
byte last_number;
Proposal proposals[PROPOSALS_MAX];
byte proposal_count;
Files files[MEMBERS];
byte agreed_etag[MEMBERS];  /* the highest etag of each author that the sequence has */
byte highest_reported;      /* the highest value that any client has been told */

inline report(result, reported_before) {
    assert(result >= reported_before);  /* No result is stale. */
    assert(result <= last_number);      /* No result shows a write that may be undone. */
    highest_reported = (result > highest_reported -> result : highest_reported)
}

/* The writer gets agreed commits in any order, and any number of times. */
inline write_agreed(me, number) {
    if
#if defined(BUG_NO_GAP_CHECK)
    :: number > files[me].position ->
#elif defined(BUG_WRITTEN_TWICE)
    :: number <= files[me].position + 1 ->
#else
    :: number == files[me].position + 1 ->
#endif
        assert(files[me].value + 1 == sequence[number].value);  /* The files hold a prefix. */
        files[me].position = number;
        files[me].value = sequence[number].value;
#ifndef BUG_NO_ETAG_FLOOR
        if
        :: sequence[number].author == me && sequence[number].etag > files[me].etag ->
            files[me].etag = sequence[number].etag
        :: else
        fi;
#endif
        files[me].etag++
    :: else
    fi
}

active [MEMBERS] proctype Writer() {
    byte me = _pid;
    byte number, slot, reported_before, confirmed;
end:
    do
    :: atomic { last_number > 0 -> select(number: 1 .. last_number); write_agreed(me, number); number = 0 }
    :: atomic {  /* An increment. It takes two etags, and its frame has only the second row. */
            proposal_count < PROPOSALS_MAX && last_number < COMMITS_MAX ->
            slot = proposal_count;
            proposal_count++;
            reported_before = highest_reported;
            proposals[slot].position = files[me].position;
            proposals[slot].commit.value = files[me].value + 1;
            proposals[slot].commit.author = me;
            proposals[slot].commit.etag = files[me].etag + 2;
            proposals[slot].stage = SENT
        }
        atomic {
            if
#ifdef BUG_COMMIT_BEFORE_VERDICT
            :: proposals[slot].stage != REJECTED ->
#else
            :: proposals[slot].stage == ACCEPTED ->
#endif
                files[me].position++;
                files[me].value = proposals[slot].commit.value;
                files[me].etag = proposals[slot].commit.etag;
                report(files[me].value, reported_before + 1)
            :: skip  /* A rejection, a timeout or a crash rolls the transaction back. */
            fi;
            slot = 0;
            reported_before = 0
        }
    :: reported_before = highest_reported;  /* A refusal, which tells the value that it has found. */
#if defined(BUG_CONFIRMATION_OF_AN_EARLIER_OFFER)
        confirmed = (confirmed > 0 -> confirmed : last_number);
#elif !defined(BUG_REFUSAL_WITHOUT_VERDICT)
        confirmed = last_number;
#endif
        atomic {  /* It is executed again until it has that number, whatever has been agreed since. */
            do
            :: files[me].position < confirmed -> number = files[me].position + 1; write_agreed(me, number)
            :: else -> break
            od;
            report(files[me].value, reported_before);
#ifndef BUG_CONFIRMATION_OF_AN_EARLIER_OFFER
            confirmed = 0;
#endif
            number = 0;
            reported_before = 0
        }
    od
}

active proctype Reader() {
    byte member, barrier, reported_before;
    atomic { select(member: 0 .. MEMBERS - 1); reported_before = highest_reported }
#ifndef BUG_NO_READ_BARRIER
    barrier = last_number;
#endif
    atomic { files[member].position >= barrier -> report(files[member].value, reported_before) }
}

active [PROPOSALS_MAX] proctype Raft() {
    byte slot = _pid - MEMBERS - 1;
end:
    atomic {
        proposals[slot].stage == SENT && last_number < COMMITS_MAX;
        if
#ifdef BUG_NO_POSITION_CHECK
        :: true ->
#else
        :: proposals[slot].position == last_number ->
#endif
            last_number++;
            sequence[last_number].value = proposals[slot].commit.value;
            sequence[last_number].author = proposals[slot].commit.author;
            sequence[last_number].etag = proposals[slot].commit.etag;
            assert(sequence[last_number].value == last_number);  /* No update is lost. */
            /* No change vector names two versions. */
            assert(sequence[last_number].etag - 1 > agreed_etag[sequence[last_number].author]);
            agreed_etag[sequence[last_number].author] = sequence[last_number].etag;
            proposals[slot].stage = ACCEPTED
        :: else -> proposals[slot].stage = REJECTED
        fi
    }
}
