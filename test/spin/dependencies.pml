/*
 * Models dependency resolution at READ COMMITTED. A few transactions run their pre-commit phase,
 * with one step per database operation.
 *
 *	- Jobs D1 and D2 finish. W waits for D1, waits for both, or is a batch. V waits for D1 or W.
 *	  JOBS_OF defines which jobs share a stripe.
 *	- A row records that one job waits for another. "there" means it is committed. rdel is the
 *	  open transaction that deleted it, and rins the open transaction that inserted it or its
 *	  replacement. "marked" means the dependency did not complete and is still being waited for.
 *	- The ticket of W or V is the job's committed state, wst. tdel records who has locked the
 *	  ticket, tnew is its next state, and ver distinguishes two tickets for the same job.
 *	- A stripe represents a job lock (job_locks.pml). Its holders are in "checking" and,
 *	  depending on lock mode, also in "shared" (finishing the job) or "naming" (adding a
 *	  dependent). An exclusive holder is in all three.
 *	- A snapshot is a copy of the rows (sr), the tickets and their versions (st), and the jobs
 *	  (live and dead).
 *	- A commit makes the whole transaction visible in one step. In separate, later steps, the
 *	  transaction stops being counted and requests a sweep, and its stripes are released.
 *
 * These options select the participants:
 *	- FIN: T1 and T2.
 *	- ADD: T1, while W and V start waiting for D1.
 *	- BATCH: W is a batch containing D1. Another member may be added.
 *	- POLICY: W and V are cancelled once all their dependencies have finished, unless all of
 *	  them completed.
 *	- DEAD: W starts waiting for a dead D1, which is redriven and completes.
 *	- LOCKED: a transaction has locked W's ticket.
 *	- SWEEP: the scheduler sweeps on request. Without this option, no sweeps run.
 *
 * Each variant in variants.txt disables one rule. README.md maps the steps to functions.
 */
#ifndef AB		/* maximum number of rollbacks */
#define AB 1
#endif

/* jobs */
#define D1 0
#define D2 1
#define W 2
#define V 3

/* dependency rows */
#define W_D1 0
#define W_D2 1
#define W_OPEN 2
#define V_D1 3
#define V_W 4
#define NR 5
#define WAITER(r) ((r) < V_D1 -> W : V)
#define ON(r) ((r) == W_D1 || (r) == V_D1 -> D1 : ((r) == W_D2 -> D2 : W))
#define OF(w) ((w) == W -> 7 : 24)
/* The dependency rows that wait for any of the given jobs to finish */
#define ABOUT(jobs) (((jobs) & BIT(D1) -> 9 : 0) | ((jobs) & BIT(D2) -> 2 : 0) | ((jobs) & BIT(W) -> 16 : 0))

/* processes */
#define T1 1		/* finishes D1 */
#define T2 2		/* finishes D2 */
#define A1 3		/* makes W depend on D1; with BATCH, adds D2 to the batch */
#define A2 4		/* makes V depend on D1 */
#define RE 5		/* locks W's ticket */
#define CL 6		/* closes the batch */
#define SW 7		/* the scheduler's sweep */

/* Values of jst, the committed state of D1 and D2 */
#define NOT_YET 0
#define LIVE 1
#define DONE 2
#define DIED 3

/* Values of wst, the committed state of W and V (which can also be NOT_YET) */
#define PENDING 1
#define GONE 2		/* resolved */
#define CANCELLED 3

/* Values of "watched" */
#define UNKNOWN 0
#define NOT 1
#define COMING 2	/* a transaction is starting to watch the queue */
#define YES 3

#define BIT(x) (1 << (x))
#define HAS(set, x) ((set) & BIT(x))
#ifdef BACKWARDS
#define JOBS_OF(s) BIT(3 - (s))
#define STRIPE(j) (3 - (j))
#elif defined(COLLIDE)
#define JOBS_OF(s) ((s) < 2 -> 5 << (s) : 0)
#define STRIPE(j) ((j) & 1)
#else
#define JOBS_OF(s) BIT(s)
#define STRIPE(j) (j)
#endif

#ifdef LOCKED
#define NLOCKER 1
#else
#define NLOCKER 0
#endif
#ifdef NAMES_W
#define NTX 3
#elif defined(FIN) || defined(ENDER_ADDS)
#define NTX (2 + NLOCKER)
#elif defined(TWO_ADD)
#define NTX 4
#elif defined(STAYS)
#define NTX (2 + NLOCKER)
#elif defined(ADD) || defined(CLOSED)
#define NTX (3 + NLOCKER)
#else
#define NTX (4 + NLOCKER)
#endif

byte jst[2], wst[2], tdel[2], tnew[2];
bit ver[2];
byte there, marked, imarked, rdel[NR], rins[NR];
byte checking[4], shared[4], naming[4];
byte watched = YES, ending;
bit blocks;			/* is the dependency table nonempty? */
bit closed, no_member, sweep, swept;
#ifdef MEMBER_CLOSES
bit closes;
#endif
/*
 * The true dependencies of W and V, regardless of which rows exist. Bit W means that the batch must
 * be closed, and bit V that the job must never be resolved in this scenario.
 */
byte need[2];
byte nfin, ab = AB;
/* Always 0. These label the assertions in the checker's output; see README.md for their meaning. */
hidden byte EARLY, TWICE, LOST, JOINED, ORPHAN;

hidden byte gi, gk;	/* scratch variables, valid only within one step */

#define ME(p) BIT((p) - 1)
#define IN(p, j, holders) (holders[STRIPE(j)] & ME(p))
#ifdef LOOK_NO_STRIPE
#define HOLDS(p, j, ex) (!(ex) || (IN(p, j, shared) && IN(p, j, naming)))
#else
#define HOLDS(p, j, ex) (IN(p, j, checking) && (!(ex) || (IN(p, j, shared) && IN(p, j, naming))))
#endif
#define OTHERS(p, holders) ((holders) & (255 - ME(p)))
#define SEES_ROW(p, r) ((HAS(there, r) && rdel[r] != p) || rins[r] == p)
#ifdef POLICY	/* marked rows don't keep a job pending */
#define FAILED(p, r) (rins[r] == p -> HAS(imarked, r) : HAS(marked, r))
#else
#define FAILED(p, r) 0
#endif
#define HELD_BY(p, r) (((HAS(there, r) && rdel[r] == 0) || rins[r] == p) && !FAILED(p, r))
#define SEES_TICKET(p, x) ((wst[x] == PENDING && tdel[x] != p) || (tdel[x] == p && tnew[x] == PENDING))

/*
 * The sets of jobs to lock in each mode. We don't need the finishing mode for a job that another
 * transaction has already finished and committed.
 */
#define WANTED_EXCLUSIVE ((wa & ex) | (p == SW -> un : 0))
#if defined(ADDER_SHARES)
#define ENDS (en | un)
#define NAMES 0
#elif defined(ADDER_ONLY_CHECKS)
#define ENDS (en & (255 - known))
#define NAMES 0
#elif defined(BOTH_ONLY_NAMES)
#define ENDS (en & (255 - un))
#define NAMES un
#else
#define ENDS (en & (255 - known))
#define NAMES un
#endif
#define TO_END(s) (JOBS_OF(s) & WANTED & (ENDS | WANTED_EXCLUSIVE))
#define TO_NAME(s) (JOBS_OF(s) & WANTED & (NAMES | WANTED_EXCLUSIVE))
#define CONFLICTS(p, s) (OTHERS(p, checking[s]) & (TO_END(s) -> 255 : shared[s]) & (TO_NAME(s) -> 255 : naming[s]))
/* The set of jobs whose stripes we need */
#if defined(FINISHER_NO_STRIPE)
#define WANTED (un | wa)
#elif defined(LOOK_NO_STRIPE)
#define WANTED (en | un | (wa & ex))
#elif defined(ADDER_NO_LOOK)
#define WANTED (en | wa)
#else
#define WANTED (en | un | wa)
#endif

#if defined(POLICY) && !defined(NAMES_W)
#define KEPT && 0		/* without a history, a missing job is assumed to have completed */
#else
#define KEPT
#endif

/* Set gk to the blocking rows that nobody is deleting, as p sees them with a dirty snapshot. */
inline look(p)
{
	gk = 0; gi = 0;
	do
	:: gi < NR -> if :: HELD_BY(p, gi) -> gk = gk | BIT(gi) :: else fi; gi++
	:: else -> break
	od;
	gi = 0
}

/* Models store_get_snapshot(). */
inline snap(p)
{
	sr = 0; gi = 0;
	do
	:: gi < NR -> if :: SEES_ROW(p, gi) -> sr = sr | BIT(gi) :: else fi; gi++
	:: else -> break
	od;
	gi = 0;
	st = SEES_TICKET(p, 0) | (SEES_TICKET(p, 1) << 1) | (ver[0] << 2) | (ver[1] << 3);
	live = (jst[0] == LIVE) | ((jst[1] == LIVE) << 1) | ((wst[0] == PENDING || wst[0] == GONE) << 2) | 8;
	dead = (jst[0] == DIED) | ((jst[1] == DIED) << 1) | ((wst[0] == CANCELLED) << 2) | ((wst[1] == CANCELLED) << 3)
}

/* Delete a row without waiting. If that fails, request a sweep. */
inline delete_row(p, r)
{
	if
	:: rins[r] == p -> rins[r] = 0; imarked = imarked & (255 - BIT(r))
	:: rins[r] != p && HAS(there, r) && rdel[r] == 0 -> rdel[r] = p
	:: else -> asks = 1
	fi
}

/* Like delete_row(), but for all of the given rows that are visible in the snapshot. */
inline delete_rows(p, rows)
{
	gi = 0;
	do
	:: gi < NR -> if :: HAS(sr & (rows), gi) -> delete_row(p, gi) :: else fi; gi++
	:: else -> break
	od;
	gi = 0
}

/*
 * Replace a row with a marked copy, to record that the dependency did not complete. The dependent
 * keeps waiting for it or, with POLICY, will be canceled.
 */
inline mark_row(p, r)
{
	if
	:: rins[r] == p -> imarked = imarked | BIT(r)
	:: rins[r] != p && HAS(marked, r)
	:: rins[r] != p && HAS(there, r) && !HAS(marked, r) && rdel[r] == 0 -> rdel[r] = p; rins[r] = p; imarked = imarked | BIT(r)
	:: else -> asks = 1
	fi
}

/* Delete a ticket that is visible in the snapshot, without waiting. */
inline take_ticket(p, x, what)
{
	if
	:: !HAS(st, x)
	:: HAS(st, x) && tdel[x] == p -> tnew[x] = what
	:: HAS(st, x) && tdel[x] == 0 && wst[x] == PENDING && ver[x] == (HAS(st, (x) + 2) -> 1 : 0) -> tdel[x] = p; tnew[x] = what
	:: else ->
#ifndef NEVER_ASKS
		asks = 1
#endif
	fi
}

/* Start watching the queue, and wait for in-progress commits that saw it as unwatched. */
inline watch()
{
#if defined(FIRST_WAITS)
	d_step { sees = watched != YES; watched = YES };
	if
	:: sees -> ending == 0
	:: else
	fi;
	sees = 0
#elif defined(ADDER_DOES_NOT_WAIT)
	watched = YES
#else
	d_step { if :: watched != YES -> watched = COMING :: else fi };
	if
	:: watched == YES
	:: atomic { ending == 0 -> watched = YES }
	fi
#endif
}

inline reset()
{
	en = 0; bad = 0; un = 0; known = 0; wa = 0; ex = 0; left = 0; cl = 0; jo = 0; done = 0;
	sr = 0; st = 0; live = 0; dead = 0; r = 0; w = 0; stable = 0; asks = 0; sees = 0; counted = 0
}

inline release_stripes(p)
{
	gi = 0;
	do
	:: gi < 4 -> checking[gi] = OTHERS(p, checking[gi]); shared[gi] = OTHERS(p, shared[gi]); naming[gi] = OTHERS(p, naming[gi]); gi++
	:: else -> break
	od;
	gi = 0
}

inline next_stripe()
{
	do
	:: r < 4 && !(JOBS_OF(r) & WANTED) -> r++
	:: else -> break
	od;
	gi = 0
}

inline commit(p)
{
	if :: p <= T2 -> jst[p - 1] = (HAS(bad, p - 1) -> DIED : DONE) :: else fi;
	if :: HAS(cl, W) -> closed = 1 :: else fi;
	if
	:: HAS(jo, W) ->
		jst[D2] = LIVE; need[0] = need[0] | BIT(D2);
		assert(JOINED || !(wst[0] == GONE))
	:: else
	fi;
	gi = 0;
	do
	:: gi < NR ->
		if
		:: rins[gi] == p ->
			there = there | BIT(gi); rins[gi] = 0;
			if :: HAS(imarked, gi) -> marked = marked | BIT(gi) :: else -> marked = marked & (255 - BIT(gi)) fi;
			imarked = imarked & (255 - BIT(gi))
		:: else ->
			if :: rdel[gi] == p -> there = there & (255 - BIT(gi)); marked = marked & (255 - BIT(gi)) :: else fi
		fi;
		if :: rdel[gi] == p -> rdel[gi] = 0 :: else fi;
		gi++
	:: else -> break
	od;
	gi = 0;
	do
	:: gi < 2 ->
		if
		:: tdel[gi] == p ->
			assert(TWICE || !(wst[gi] == GONE || wst[gi] == CANCELLED));
			if
			:: tnew[gi] == GONE ->
				assert(EARLY || !(HAS(need[gi], D1) && jst[D1] != DONE));
				assert(EARLY || !(HAS(need[gi], D2) && jst[D2] != DONE));
				assert(EARLY || !(HAS(need[gi], W) && !closed));
				assert(EARLY || !(HAS(need[gi], V)))
			:: tnew[gi] == CANCELLED && gi == 0 && p != RE -> assert(EARLY || (jst[D1] != LIVE && jst[D2] != LIVE))
			:: tnew[gi] == PENDING && wst[gi] == PENDING -> ver[gi] = 1 - ver[gi]
			:: else
			fi;
			wst[gi] = tnew[gi]; tdel[gi] = 0; tnew[gi] = 0
		:: else
		fi;
		gi++
	:: else -> break
	od;
	gi = 0
}

inline rollback(p)
{
	gi = 0;
	do
	:: gi < NR ->
		if :: rins[gi] == p -> rins[gi] = 0; imarked = imarked & (255 - BIT(gi)) :: else fi;
		if :: rdel[gi] == p -> rdel[gi] = 0 :: else fi;
		gi++
	:: else -> break
	od;
	gi = 0;
	do
	:: gi < 2 -> if :: tdel[gi] == p -> tdel[gi] = 0; tnew[gi] = 0 :: else fi; gi++
	:: else -> break
	od;
	gi = 0
}

/* Collect the sweep's work: pending jobs that are unblocked or whose dependency is gone. */
inline note_lost()
{
	gk = 0; gi = 0;
	do
	:: gi < NR ->
		if
		:: HAS(sr, gi) && HAS(st, WAITER(gi) - W) ->
			if :: !FAILED(SW, gi) -> gk = gk | BIT(WAITER(gi)) :: else fi;
			if
			:: gi != W_OPEN && !HAS(marked, gi) && !HAS(live, ON(gi)) -> un = un | BIT(ON(gi)); wa = wa | BIT(WAITER(gi))
			:: else
			fi
		:: else
		fi;
		gi++
	:: else -> break
	od;
	gi = 0;
	do
	:: gi < 2 -> if :: HAS(st, gi) && !HAS(gk, W + gi) -> wa = wa | BIT(W + gi) :: else fi; gi++
	:: else -> break
	od;
	gi = 0; gk = 0
}

/* Verify dependencies that may have finished before their dependency rows became visible. */
inline check_unsure(p)
{
	gi = 0;
	do
	:: gi < 3 ->
		if
		:: !HAS(un, gi) || p == T1	/* T1 is finishing the job itself. */
#ifdef KNOWN_FOR_EVER
		:: HAS(known, gi)
#endif
		:: else ->
			if
			:: HAS(live, gi) -> en = en & (255 - BIT(gi)); known = known & (255 - BIT(gi))
			:: else ->
				if :: HAS(dead, gi) KEPT -> bad = bad | BIT(gi) :: else -> bad = bad & (255 - BIT(gi)) fi;
				if :: !HAS(known, gi) -> stable = 0 :: else fi;
				en = en | BIT(gi); known = known | BIT(gi)
			fi
		fi;
		gi++
	:: else -> break
	od;
	gi = 0
}

/* Delete or mark a dependency row, according to the finished job's outcome. */
inline process_row(p, r)
{
	gk = WAITER(r);
	if
	:: !HAS(bad, ON(r)) -> delete_row(p, r)
#ifndef KEEPS_ROW_OF_NOBODY
	:: HAS(bad, ON(r)) && !HAS(st, gk - W) -> delete_row(p, r)
#endif
	:: else ->
#ifdef NOT_MARKED
		delete_row(p, r)
#else
		mark_row(p, r)
#endif
	fi;
	gk = 0
}

/*
 * Cancel w if it has rows and all of them are marked. In gk, 1 is the flag for a marked row and 2
 * for an unmarked row.
 */
inline cancel_by_policy(p)
{
	do
	:: gi < NR -> if :: HAS(OF(w), gi) && SEES_ROW(p, gi) -> gk = gk | (FAILED(p, gi) -> 1 : 2) :: else fi; gi++
	:: else -> break
	od;
	if
	:: gk == 1 && HAS(ex, w) && HOLDS(p, w, 1) ->
		take_ticket(p, w - W, CANCELLED);
		if
		:: tdel[w - W] == p && tnew[w - W] == CANCELLED ->
#ifndef NO_CASCADE
			en = en | BIT(w); bad = bad | BIT(w);
#endif
			left = left | BIT(w); stable = 0
		:: else
		fi
	:: else
	fi;
	gi = 0; gk = 0
}

inline next_waiter()
{
	w = (w == W && HAS(wa, V) -> V : V + 1)
}

inline next_to_go()
{
	if :: w == W && !HAS(wa & ex & (255 - left), W) -> w++ :: else fi;
	if :: w == V && !HAS(wa & ex & (255 - left), V) -> w++ :: else fi
}

#ifdef SWEEPS_ONCE
#define SWEEPS_AGAIN && p != SW
#else
#define SWEEPS_AGAIN
#endif
#ifdef LOOKS_NOT_REPEATED
#define LOOKS_AGAIN && !HAS(done, w)
#else
#define LOOKS_AGAIN
#endif
#define THEIRS(r) (HAS(sr, r) && (r) != W_OPEN && HAS(en, ON(r)))

proctype Tx(byte p)
{
	/* The transaction's deferred actions, as sets of jobs */
	byte en, bad;		/* finished; finished without completing */
	byte un, known;		/* unverified dependencies; those found to have finished */
	byte wa, ex;		/* dependents; those whose stripe we need exclusively */
	byte left, cl, jo;	/* no longer waiting; batch to close; batch with a new member */
	byte done;			/* found to be blocked (LOOK_FIRST and LOOKS_NOT_REPEATED only) */
	byte sr, st, live, dead;
	byte r, w;
	bit stable, asks, sees, counted;

again:
	if
	/* ---------------- calls ---------------- */
	:: p == T1 || p == T2 ->
		if
		:: atomic { jst[p - 1] == LIVE -> en = BIT(p - 1);
#ifdef POLICY
				if :: bad = en :: skip fi
#endif
#ifdef ENDER_ADDS
				rins[V_D1] = p; tdel[1] = p; tnew[1] = PENDING; un = en
#endif
#ifdef MEMBER_CLOSES
				; if :: p == T1 && !closes -> closes = 1; cl = BIT(W); wa = cl; ex = cl :: else fi
#endif
			}
#ifdef DROP_AT_CALL
			; d_step { if :: !(there & ABOUT(en)) -> en = 0 :: else fi }
#endif
#ifdef BATCH
		:: atomic { p == T2 && jst[D2] == NOT_YET && no_member -> goto over }
#endif
		fi
#ifdef ADD
	:: p == A1 || p == A2 ->
		if
		:: atomic { jst[D1] == DONE -> goto over }	/* nothing to wait for */
		:: jst[D1] != DONE
		fi;
		watch();
		d_step {
			w = (p == A1 -> W : V);
			rins[(p == A1 -> W_D1 : V_D1)] = p; blocks = 1;
			tdel[w - W] = p; tnew[w - W] = PENDING;
			un = BIT(D1); wa = BIT(w); w = 0
		}
#endif
#ifdef NAMES_W
	:: d_step { p == A2 -> rins[V_W] = p; tdel[1] = p; tnew[1] = PENDING; un = BIT(W) }
#endif
#ifdef BATCH
	:: p == A1 ->
		if
		:: atomic { !SEES_TICKET(p, 0) -> goto over }
		:: d_step { SEES_TICKET(p, 0) -> rins[W_D2] = p; wa = BIT(W); jo = wa }
		fi
	:: p == CL ->
		if
		:: atomic { !HAS(there, W_OPEN) -> goto over }
		:: d_step { HAS(there, W_OPEN) -> wa = BIT(W); cl = wa;
#ifndef CLOSER_SHARES
				ex = wa
#endif
			}
		fi
#endif
#ifdef LOCKED
	:: p == RE ->
		if
		:: atomic { wst[0] == GONE || wst[0] == CANCELLED -> goto over }
		:: atomic { wst[0] == PENDING && tdel[0] == 0 -> tdel[0] = p;
				if
				:: tnew[0] = PENDING;
#ifndef NO_CHECK
					wa = BIT(W)
#endif
				:: tnew[0] = CANCELLED; en = BIT(W); bad = en; wa = en; left = en;
#ifndef LEAVER_SHARES
					ex = en
#endif
				fi
			}
		fi
#endif
#ifdef SWEEP
	:: p == SW ->
		if
		:: atomic { nfin == NTX && !sweep -> swept = 1; goto quit }
		:: atomic { sweep -> sweep = 0 }
		fi;
		d_step { snap(p); note_lost() };
		if
		:: atomic { wa == 0 -> reset(); goto again }
		:: else
		fi
#endif
	fi;

	/* ---------------- pre-commit ---------------- */
#ifdef FLAG
	if
	:: en != 0 && wa == 0 && un == 0 ->
#ifdef FLAG_FIRST
		d_step { w = watched };
		d_step { ending++; counted = 1 };
#else
		d_step { ending++; counted = 1 };
		d_step { w = watched };
#endif
		if
		:: w == UNKNOWN ->
			d_step { sees = blocks };
#ifdef NO_CAS
			d_step { watched = (sees -> YES : NOT) }
#else
			d_step { if :: watched == UNKNOWN -> watched = (sees -> YES : NOT) :: else -> sees = watched != NOT fi }
#endif
		:: else -> sees = w != NOT
		fi;
		d_step { w = 0;
#ifdef NOT_COUNTED
			ending--; counted = 0
#else
			if :: sees -> ending--; counted = 0 :: else fi
#endif
		};
		if
		:: sees -> sees = 0
		:: else -> goto finish
		fi
	:: else
	fi;
#endif

	/* ---------------- stripes ---------------- */
more:
	if
	:: d_step {
#ifndef KEEPS_STRIPES
		release_stripes(p);
#endif
		sr = 0; st = 0; live = 0; dead = 0; stable = 0; r = 0; next_stripe()
	}
	fi;
	do
	:: atomic { r == 4 -> r = 0; break }
	:: d_step { r < 4 && !CONFLICTS(p, r) ->
			checking[r] = checking[r] | ME(p);
			shared[r] = shared[r] | (TO_END(r) -> ME(p) : 0);
			naming[r] = naming[r] | (TO_NAME(r) -> ME(p) : 0);
			r++; next_stripe() }
	:: atomic { r < 4 && ab > 0 -> ab--; goto undo }	/* lock timeout */
	od;

	/* ---------------- resolution round ---------------- */
	if
	:: d_step {
		stable = 1;
		snap(p);
#ifdef LOOK_FIRST
		look(p); w = gk & (255 - ABOUT(en)); gk = 0;
		done = (w & 7 -> BIT(W) : 0) | (w & 24 -> BIT(V) : 0); w = 0;
#endif
#ifndef ADDER_NO_LOOK
		check_unsure(p);
#endif
#ifndef FINISHER_NO_STRIPE
		gi = 0;
		do
		:: gi < 3 -> if :: HAS(ENDS, gi) && !IN(p, gi, shared) -> stable = 0 :: else fi; gi++
		:: else -> break
		od;
		gi = 0;
#endif
		r = 0
	}
	fi;
	/* process_finished_job() */
	do
	:: atomic {
			d_step {
				do
				:: r < NR && !THEIRS(r) -> r++
				:: else -> break
				od;
				if
				:: r == NR
				:: else ->
					wa = wa | BIT(WAITER(r));
					if
					:: HAS(left, WAITER(r))
#ifdef DELETES_AT_ONCE
					:: !HAS(left, WAITER(r)) ->
						if :: !HOLDS(p, WAITER(r), 0) -> stable = 0 :: else fi;
						process_row(p, r)
#else
					:: !HAS(left, WAITER(r)) && !HOLDS(p, WAITER(r), 0) -> stable = 0
					:: !HAS(left, WAITER(r)) && HOLDS(p, WAITER(r), 0) -> process_row(p, r)
#endif
					fi;
					r++
				fi
			};
			if :: r == NR -> r = 0; w = (HAS(wa, W) -> W : (HAS(wa, V) -> V : V + 1)); break :: else fi
		}
	od;
	/* check_dependent() */
	do
	:: atomic { w > V -> w = 0; break }
	:: atomic { w <= V && !HOLDS(p, w, HAS(ex, w)) -> stable = 0;
			/* Optionally predict that we'll need the exclusive lock, to save a round. */
			if
			:: skip
			:: !HAS(ex, w) -> d_step { look(p); if :: !(gk & OF(w) & (255 - ABOUT(en))) -> ex = ex | BIT(w) :: else fi; gk = 0 }
			fi;
			next_waiter()
		}
	:: d_step { w <= V && HOLDS(p, w, HAS(ex, w)) && HAS(left, w) ->
#ifdef LEAVES_EARLY
			delete_rows(p, OF(w));
#endif
			next_waiter()
		}
	:: atomic { w <= V && HOLDS(p, w, HAS(ex, w)) && !HAS(left, w) ->
#ifdef CLOSES_EARLY
			if :: HAS(cl, w) -> d_step { delete_rows(p, BIT(W_OPEN)) } :: else fi;
#endif
			skip
#ifndef JOIN_NOT_CHECKED
			; if :: HAS(jo, w) && !HAS(st, w - W) -> goto undo :: else fi
#endif
		};
		d_step {
			if
			:: !HAS(ex, w) LOOKS_AGAIN ->
#ifdef LOOK_FIRST
				gk = (HAS(done, w) -> OF(w) : 0);
#elif defined(LOOK_MVCC)
				gk = 0; gi = 0;
				do
				:: gi < NR -> if :: SEES_ROW(p, gi) -> gk = gk | BIT(gi) :: else fi; gi++
				:: else -> break
				od;
				gi = 0;
#else
				look(p);
#endif
				if
				:: !(gk & OF(w)) -> ex = ex | BIT(w);
#if !defined(NO_SECOND_LOOK) && !defined(SECOND_LOOK_SHARED)
					if :: !HOLDS(p, w, 1) -> stable = 0 :: else fi
#endif
				:: else ->
#ifdef LOOKS_NOT_REPEATED
					done = done | BIT(w)
#endif
				fi;
				gk = 0
			:: else
			fi;
#ifdef POLICY
			cancel_by_policy(p);
#endif
			next_waiter()
		}
	od;
	if
	:: atomic { stable -> stable = 0 }
	:: else -> goto more
	fi;

	/* release_ready_dependents() */
	if
	:: left != 0 || cl != 0 ->
		d_step { snap(p) };
		d_step {
			if :: HAS(cl, W) -> delete_rows(p, BIT(W_OPEN)) :: else fi;
			if :: HAS(left, W) -> delete_rows(p, OF(W)) :: else fi;
			if :: HAS(left, V) -> delete_rows(p, OF(V)) :: else fi
		}
	:: else
	fi;
	if
	:: d_step { snap(p); w = W; next_to_go() }
	fi;
	do
	:: atomic { w > V -> w = 0; goto finish }
	:: w <= V ->
#ifdef TICKET_WAITED_FOR
		if
		:: HAS(wa & ex, w) && !HAS(left, w) && !(sr & OF(w)) && HAS(st, w - W) -> tdel[w - W] == 0 || tdel[w - W] == p
		:: else
		fi;
#endif
		d_step {
#ifdef SECOND_LOOK_DIRTY
			look(p); sr = gk; gk = 0;
#endif
#ifdef NO_SECOND_LOOK
			sr = 0;
#endif
			if
			:: HAS(wa & ex, w) && !HAS(left, w) && !(sr & OF(w)) ->
#ifdef LOOKS_AT_TICKET
				if :: HAS(st, w - W) && tdel[w - W] != p -> wst[w - W] = GONE :: else fi
#else
				take_ticket(p, w - W, GONE)
#endif
			:: else
			fi;
			w++; next_to_go()
		}
	od;

finish:
#ifdef STRIPES_EARLY
	if
	:: d_step { release_stripes(p) }
	fi;
#endif
#ifdef ASKS_EARLY
	if
	:: d_step { if :: asks -> sweep = 1; asks = 0 :: else fi }
	fi;
#endif
	if
	:: d_step { ab > 0 -> ab--; rollback(p) };
		d_step { ending = ending - counted; counted = 0; asks = 0 };
		goto gone
	:: d_step { commit(p) }
	fi;
	d_step { ending = ending - counted; counted = 0; if :: asks SWEEPS_AGAIN -> sweep = 1 :: else fi; asks = 0 };
	d_step { release_stripes(p); reset() };
	if
	:: p == SW -> goto again
	:: else -> goto over
	fi;

undo:
	if
	:: d_step { rollback(p) }
	fi;
gone:
	if
	:: d_step { release_stripes(p); reset(); if :: p == SW -> sweep = 1 :: else fi }
	fi;
	if
	:: p == T1 || p == T2 || p == SW -> goto again	/* retry */
	:: else
	fi;
over:
	if
	:: d_step { nfin++; if :: p == A1 && jst[D2] == NOT_YET -> no_member = 1 :: else fi }
	fi;
quit:
	skip
}

#ifdef DEAD
proctype Redriver()
{
	d_step { jst[D1] = LIVE };
	nfin++
}
#endif

/* Check the final state: no job is stuck pending, and no orphaned dependency rows remain. */
inline check_end()
{
	gi = 0;
	do
	:: gi < 2 ->
#ifdef POLICY
		if
		:: (HAS(need[gi], D1) && jst[D1] == DIED) || (HAS(need[gi], D2) && jst[D2] == DIED) || (gi == 1 && wst[0] == CANCELLED) ->
			assert(LOST || wst[gi] == CANCELLED)
		:: else
		fi;
#endif
		assert(LOST || !(wst[gi] == PENDING && (!HAS(need[gi], D1) || jst[D1] == DONE) && (!HAS(need[gi], D2) || jst[D2] == DONE) &&
			(!HAS(need[gi], W) || closed) && !HAS(need[gi], V)));
		assert(ORPHAN || !(wst[gi] != PENDING && (there & OF(gi + W))));
		gi++
	:: else -> break
	od;
	gi = 0;
	assert(ORPHAN || !(jst[D1] == DONE && (there & 9)));
	assert(ORPHAN || !(jst[D2] == DONE && (there & 2)))
}

init
{
	atomic {
		jst[D1] = LIVE;
#if defined(FLAG_UNKNOWN)
		watched = UNKNOWN;
#elif defined(FLAG)
		watched = NOT;
#endif
#ifdef FIN
		jst[D2] = LIVE;
		there = BIT(W_D1) | BIT(W_D2); need[0] = BIT(D1) | BIT(D2); wst[0] = PENDING;
#ifdef V_WAITS
		there = there | BIT(V_D1); need[1] = BIT(D1); wst[1] = PENDING;
#endif
#ifdef NAMES_W
		need[1] = BIT(V); run Tx(A2);
#elif defined(POLICY)
		there = there | BIT(V_W); need[1] = BIT(V); wst[1] = PENDING;
#endif
		run Tx(T1); run Tx(T2);
#endif
#ifdef ADD
		need[0] = BIT(D1); need[1] = BIT(D1);
#ifdef DEAD
		jst[D1] = DIED; run Redriver();
#endif
#if defined(TWO_ADD) || !(defined(DEAD) || defined(ENDER_ADDS))
		run Tx(A2);
#endif
		run Tx(A1); run Tx(T1);
#endif
#ifdef BATCH
		there = BIT(W_D1); need[0] = BIT(D1); wst[0] = PENDING;
#ifndef CLOSED
		there = there | BIT(W_OPEN); need[0] = need[0] | BIT(W);
		run Tx(CL);
#endif
#ifdef MEMBER_CLOSES
		there = there | BIT(V_D1); need[1] = BIT(D1); wst[1] = PENDING;
#endif
		run Tx(T1); run Tx(A1);
#ifndef STAYS
		run Tx(T2);
#endif
#endif
#ifdef LOCKED
		run Tx(RE);
#endif
#ifdef SWEEP
		run Tx(SW);
#else
		swept = 1;
#endif
	};
	atomic { nfin == NTX && swept -> d_step { check_end() } }
}
