/*
 * Models one group's backlog, ticket and lock at READ COMMITTED.
 *
 * Each step is an atomic database operation, and anything can happen between steps. Inserts are
 * invisible until commit, so rows are written in the commit step. Deletes and locks block other
 * transactions immediately, so each is a separate step, as is every snapshot.
 *
 *	- A ticket is a row in a slot. tk_del is the open transaction that deleted it, tk_ex its
 *	  exclusive lock holder, and tk_ks a bit mask of its key-share lock holders.
 *	- Each backlog row belongs to a job. "live" means the row exists, and ldel is the open
 *	  transaction that deleted it.
 *	- A snapshot is a copy of the visible ticket (cand) and backlog rows (sees). In every copy,
 *	  a removed ticket becomes GONE and a removed row becomes a bit in "gone", because rows are
 *	  deleted by address and that address no longer holds a row.
 *	- A commit makes the whole transaction visible in one step. A later step releases the group
 *	  lock.
 *	- jst is a job's committed state, ord its position, and rank the order of the commits that
 *	  added it to the group.
 *	- A worker acts on its own knowledge. "mine" holds the jobs it will keep running because no
 *	  response has told it otherwise and, as far as it can tell, its lease is still valid.
 *
 * Features: PER_LEASE (jobs per lease), CANCEL, PAUSE, PASS (on_retry), SKIPDEAD (on_dead), LATE
 * (completion after the lease expires) and SUSPEND (every release suspends its job without a
 * timeout; cannot be combined with LATE).
 *
 * Each variant in variants.txt disables one rule. README.md maps the steps to functions.
 */
#ifndef NJ		/* number of jobs */
#define NJ 2
#endif
#ifndef MAXA	/* maximum attempts per job */
#define MAXA 2
#endif
#ifndef PER_LEASE	/* jobs per lease: 1, 2, or 3 for unlimited */
#define PER_LEASE 1
#endif
#ifndef CR		/* maximum number of worker crashes */
#define CR 1
#endif
#ifndef SP		/* maximum number of leases that expire while their worker is alive */
#define SP 1
#endif
#ifndef RL		/* maximum number of releases */
#define RL 0
#endif
#ifndef DR		/* maximum number of leases marked by drain_worker() */
#define DR 0
#endif
#ifndef RB		/* maximum number of worker calls that roll back */
#define RB 1
#endif
#ifndef PR		/* maximum number of enqueues that roll back, before or during pre-commit */
#define PR 1
#endif

#define NT 3
#define NONE 15
#define GONE 14

/* Ticket locations */
#define READY 1
#define DELAYED 2
#define LEASE 3
#define PAUSED 4	/* held because the group is paused */
#define BLOCKED 5	/* held because a dead job is blocking the group */
#define SLEEPS 6	/* delayed indefinitely */

/* processes */
#define P0 1
#define P1 2
#define W0 3
#define W1 4
#define RE 5
#define AD 6
#define CA 7
#define PA 8
#if defined(LATE) || defined(SUSPEND)
#define LA 9
#define NP 10
#else
#define NP 9
#endif

/* Committed job states */
#define NOT_YET 0
#define IN_GROUP 1		/* in the backlog, or in a lease */
#define DONE 2
#define OUT 3			/* dead and skipped, or canceled */
#define DEAD 4			/* dead and blocking the group */
#define ROLLED_BACK 5
#define PASSED 6		/* waiting outside the group, and will rejoin it */

/* Reasons for giving up a lease */
#define COMPLETE 1
#define FAIL 2
#define RELEASE 3
#define DRAINED 4		/* the job completed, and the lease's remaining jobs are released */
#define EXPIRE 5

byte tk_tab[NT], tk_del[NT], tk_ex[NT], tk_jobs[NT], tk_from[NT];
bit tk_orphan[NT];		/* the lease owner has crashed */
#if DR > 0 || defined(LATE)
byte mine[NP];
#define KNOWS(p, jobs) ; mine[p] = jobs
#else
#define KNOWS(p, jobs)
#endif
#if DR > 0
bit tk_drain[NT];		/* drain_worker() has marked the lease */
bit tk_told[NT];		/* extend() has delivered the drain request to the lease owner */
bit out[NP];			/* this worker is drained */
#define NEW_PROCESS(w) ; out[w] = 0
#else
#define NEW_PROCESS(w)
#endif
#ifdef LATE
bit tok[NJ];			/* the expired lease's token can still complete the job */
byte rest[NJ];			/* other unfinished jobs in the expired lease */
#define TOKEN_OVER(j) ; tok[j] = 0; rest[j] = 0
#else
#define TOKEN_OVER(j)
#endif
#ifdef KEY_SHARE
byte tk_ks[NT];
#define SHARED(t) (tk_ks[t])
#else
#define SHARED(t) 0
#endif
byte cand[NP], sees[NP], gone[NP];
byte from[NP];			/* start position for backlog scans, copied from the ticket */
bit live[NJ], turn[NJ];	/* turn: the job is running, so it can be charged an attempt */
byte ldel[NJ], ord[NJ], rank[NJ], att[NJ], jst[NJ];
bit busy;				/* the group's row exists */
byte group_lock, seq, nrank;
byte crash = CR, spur = SP, rel = RL, drn = DR, rbk = RB, prb = PR;
#ifdef PAUSE
bit paused;				/* the group's committed pause setting */
bit late[NP];			/* the group has been paused since before this dequeue began */
#define SETTING paused
#else
#define SETTING 0
#endif
#ifdef PASS
bit own[NJ];			/* the job has its own delayed ticket */
byte odel[NJ];
#endif
#ifdef SUSPEND
bit asleep[NJ];			/* the job's backlog row has not_before set */
#define WK LA
#define REWRITES(p) (p == WK)	/* p replaces the row it deletes, and sees the new row */
#else
#define REWRITES(p) 0
#endif
#ifdef CANCEL
byte crb = 1;			/* number of cancels that may still roll back */
#endif
/* Always 0. These label the assertions in the checker's output; see README.md for their meaning. */
hidden byte S1, S4, S5, S6, S7, S8, S11, S12, S13, S14, S15, L1, FROM, ROW, PLACE, END;

hidden byte gi, gt, gj, gc, gu, gh, gb, grp, gtab, gnew;	/* scratch, valid within one step */

#if defined(LIVE) && !defined(UNFAIR)
/* Grant the lock to waiters in FIFO order. */
chan group_lock_queue = [8] of { byte };
#define TAKE_LOCK(p) group_lock_queue!p; atomic { group_lock == 0 && group_lock_queue?[eval(p)] -> group_lock_queue?eval(p); group_lock = p }
#else
#define TAKE_LOCK(p) atomic { group_lock == 0 -> group_lock = p }
#endif
#define BIT(j) (1 << (j))
#define ENDED(j) (jst[j] == DONE || jst[j] == OUT || jst[j] == ROLLED_BACK)
#if NJ == 2
#define ALL_ENDED (ENDED(0) && ENDED(1))
#elif NJ == 3
#define ALL_ENDED (ENDED(0) && ENDED(1) && ENDED(2))
#else
#define ALL_ENDED (ENDED(0) && ENDED(1) && ENDED(2) && ENDED(3))
#endif
#define HAS(tab) (tk_tab[0] == tab || tk_tab[1] == tab || tk_tab[2] == tab)
#define ANY_TICKET (tk_tab[0] || tk_tab[1] || tk_tab[2])
#define OVER (ALL_ENDED && !ANY_TICKET)
#define FREE(p) (cand[p] < NT && tk_del[cand[p]] == 0 && tk_ex[cand[p]] == 0 && SHARED(cand[p]) == 0)
#define IS_FREE(t, tab) (tk_tab[t] == tab && tk_del[t] == 0 && tk_ex[t] == 0 && SHARED(t) == 0)
#define FREE_IN(tab) (IS_FREE(0, tab) || IS_FREE(1, tab) || IS_FREE(2, tab))
#define ENDS(t) (IS_FREE(t, LEASE) && (tk_orphan[t] || spur > 0))
#define LEASE_ENDS (ENDS(0) || ENDS(1) || ENDS(2))

inline snap_ticket(p, tab)
{
	cand[p] = NONE; gt = 0;
	do
	:: gt < NT -> if :: tk_tab[gt] == tab -> cand[p] = gt :: else fi; gt++
	:: else -> break
	od;
	gt = 0
}

/* Set cand[p] to the group's ticket, looking in every table except the lease table. */
inline snap_waiting_ticket(p)
{
	cand[p] = NONE; gt = 0;
	do
	:: gt < NT -> if :: tk_tab[gt] != 0 && tk_tab[gt] != LEASE -> cand[p] = gt :: else fi; gt++
	:: else -> break
	od;
	gt = 0
}

inline snap_backlog(p)
{
	sees[p] = 0; gone[p] = 0; gj = 0;
	do
	:: gj < NJ -> if :: live[gj] && (ldel[gj] != p || REWRITES(p)) && ord[gj] >= from[p] -> sees[p] = sees[p] | BIT(gj) :: else fi; gj++
	:: else -> break
	od;
	gj = 0
}

/* Set gh to the earliest job in the set, or to NONE if the set is empty. */
inline first_of(set)
{
	gh = NONE; gj = 0;
	do
	:: gj < NJ ->
		if
		:: (set) & BIT(gj) -> if :: gh == NONE -> gh = gj :: else -> if :: ord[gj] < ord[gh] -> gh = gj :: else fi fi
		:: else
		fi;
		gj++
	:: else -> break
	od;
	gj = 0
}

/* Set gh to the lease's running job, and gc to its number of unfinished jobs. */
inline running_of(t)
{
	gb = 0; gc = 0; gi = 0;
	do
	:: gi < NJ -> if :: (tk_jobs[t] & BIT(gi)) && jst[gi] == IN_GROUP -> gb = gb | BIT(gi); gc++ :: else fi; gi++
	:: else -> break
	od;
	first_of(gb);
	gi = 0; gb = 0
}

/* Delete an unlocked ticket, without waiting. The caller must have checked FREE_IN(tab). */
inline take_ticket(p, tab)
{
	gt = 0;
	do
	:: gt < NT -> if :: IS_FREE(gt, tab) -> cand[p] = gt :: else fi; gt++
	:: else -> break
	od;
	gt = 0;
	tk_del[cand[p]] = p; from[p] = tk_from[cand[p]]
}

inline allocate_ord(j)
{
	seq++; ord[j] = seq
}

inline join(j)
{
	live[j] = 1; nrank++; rank[j] = nrank; jst[j] = IN_GROUP; gnew = gnew | BIT(j)
}

inline forget(j, state)
{
	jst[j] = state; ord[j] = 0; rank[j] = 0; att[j] = 0; turn[j] = 0 TOKEN_OVER(j)
}

/* Check the invariants that must hold after every commit. */
inline check()
{
	gc = 0; gb = 0; gh = 0; gu = 0; gt = 0;
	do
	:: gt < NT -> if :: tk_tab[gt] != 0 -> gc++; gh = tk_tab[gt]; gb = tk_jobs[gt]; gu = tk_from[gt] :: else fi; gt++
	:: else -> break
	od;
	gt = 0;
	assert(S1 || gc <= 1);							/* at most one ticket, and hence one lease */
	assert(ROW || busy == gc);						/* the group has a row iff it has a ticket */
	grp = gu;
	gu = 0; gj = 0;
	do
	:: gj < NJ ->
		if
		:: jst[gj] == IN_GROUP ->
			gu = 1;
			if
			:: gh == LEASE && (gb & BIT(gj)) -> assert(PLACE || !live[gj])
			:: else -> assert(PLACE || live[gj])	/* in the backlog unless it is leased */
			fi
		:: else -> assert(PLACE || !live[gj])
		fi;
		if
		:: jst[gj] == DEAD -> gu = 1; assert(S11 || gh == BLOCKED)	/* dead jobs block groups */
		:: else
		fi;
#ifdef PASS
		assert(S11 || own[gj] == (jst[gj] == PASSED));	/* one ticket per delayed job */
#endif
		gi = 0;
		do
		:: gi < NJ ->
			assert(S8 || !(jst[gi] == IN_GROUP && jst[gj] == IN_GROUP && rank[gi] < rank[gj] && ord[gi] > ord[gj]));
			gi++
		:: else -> break
		od;
		gj++
	:: else -> break
	od;
	assert(L1 || !(gu == 1 && gc == 0));			/* no lost wake-up */
#if !defined(CANCEL) && !defined(LATE)
	assert(S11 || !(gu == 0 && gc == 1));			/* no ticket when idle */
#else
	/* An idle group may have a leftover ticket, but a paused ticket would never be cleaned up. */
	assert(S11 || !(gu == 0 && gh == PAUSED));
#endif
#ifdef PAUSE
	/* A ticket still held as paused after the group has resumed would be stranded. */
	assert(L1 || !(gh == PAUSED && !paused));
#endif
#ifdef SUSPEND
	gj = 0; gu = 0;
	do :: gj < NJ -> gu = gu || (live[gj] && asleep[gj]); gj++ :: else -> break od;
	assert(L1 || (gh != SLEEPS || gu));				/* only a suspended job makes the group sleep */
#endif
	gj = 0;
	do
	/* A scan that starts at the ticket's position must not miss any job. */
	:: gj < NJ -> assert(FROM || !(live[gj] && ord[gj] < grp)); gj++
	:: else -> break
	od;
	grp = 0; gi = 0; gj = 0; gc = 0; gu = 0; gh = 0; gb = 0
}

inline drop_ticket(t)
{
	tk_tab[t] = 0; tk_del[t] = 0; tk_ex[t] = 0; tk_jobs[t] = 0; tk_from[t] = 0; tk_orphan[t] = 0;
#if DR > 0
	tk_drain[t] = 0; tk_told[t] = 0;
#endif
#ifdef KEY_SHARE
	tk_ks[t] = 0;
#endif
	gi = 0;
	do
	:: gi < NP -> if :: cand[gi] == t -> cand[gi] = GONE :: else fi; gi++
	:: else -> break
	od;
	gi = 0
}

/* Release p's row locks. Its deletions take effect if made is 1 (commit), but not if 0 (abort). */
inline release_locks(p, made)
{
	gj = 0;
	do
	:: gj < NJ ->
		if
		:: ldel[gj] == p ->
			ldel[gj] = 0;
			if
			:: made ->
				live[gj] = REWRITES(p); gi = 0;
				do
				:: gi < NP -> if :: sees[gi] & BIT(gj) -> gone[gi] = gone[gi] | BIT(gj) :: else fi; gi++
				:: else -> break
				od;
				gi = 0
			:: else
			fi
		:: else
		fi;
#ifdef PASS
		if :: odel[gj] == p -> odel[gj] = 0; if :: made -> own[gj] = 0 :: else fi :: else fi;
#endif
		gj++
	:: else -> break
	od;
	gj = 0; gt = 0;
	do
	:: gt < NT ->
		if :: tk_ex[gt] == p -> tk_ex[gt] = 0 :: else fi;
#ifdef KEY_SHARE
		tk_ks[gt] = tk_ks[gt] & (511 - BIT(p));
#endif
		if
		:: tk_del[gt] == p -> tk_del[gt] = 0; if :: made -> drop_ticket(gt) :: else fi
		:: else
		fi;
		gt++
	:: else -> break
	od;
	gt = 0
}

#ifdef RESUME_ENDS_WAIT
#define READS_WAIT(p) (p != PA)
#else
#define READS_WAIT(p) 1
#endif

/*
 * Commit transaction p. "row" is 1 to create the group's row, 2 to delete it, or 0 to leave it
 * alone. "tab" is the table to insert a new ticket into, or 0 for no new ticket.
 */
inline commit(p, row, tab, jobs)
{
	release_locks(p, 1);
	if :: (row) == 1 -> busy = 1 :: (row) == 2 -> busy = 0 :: else fi;
	if
	:: (tab) != 0 ->
		gt = 0;
		do :: gt < NT && tk_tab[gt] != 0 -> gt++ :: else -> break od;
		assert(gt < NT);
		tk_tab[gt] = tab; tk_jobs[gt] = jobs;
		/*
		 * Set tk_from to a lower bound on the backlog positions that this transaction knows about,
		 * including those of the jobs it added itself (gnew).
		 */
		if
		:: (tab) == LEASE ->
			gj = 0;
			do
			:: gj < NJ -> if :: ((jobs) & BIT(gj)) && ord[gj] >= tk_from[gt] -> tk_from[gt] = ord[gj] + 1 :: else fi; gj++
			:: else -> break
			od;
			gj = 0
		:: else ->
			first_of(sees[p] | gnew);
			if :: gh == NONE -> tk_from[gt] = from[p] :: else -> tk_from[gt] = ord[gh] fi;
#ifdef SUSPEND
			/* The group sleeps if its first job is suspended. */
			if :: (tab) == READY && gh != NONE && READS_WAIT(p) && asleep[gh] -> tk_tab[gt] = SLEEPS :: else fi;
#endif
			gh = 0
		fi;
		gt = 0
	:: else
	fi;
	gnew = 0; sees[p] = 0; gone[p] = 0; from[p] = 0;
	check()
}

inline rollback(p)
{
	release_locks(p, 0);
	sees[p] = 0; gone[p] = 0; from[p] = 0;
	if :: group_lock == p -> group_lock = 0 :: else fi
}

inline release_group_lock(p)
{
	if :: group_lock == p -> group_lock = 0 :: else fi
}

/* Check that a new lease is a prefix of the backlog, and the group is not paused or blocked. */
inline check_take(w, jobs)
{
	gj = 0;
	do
	:: gj < NJ ->
		if
		:: (jobs) & BIT(gj) ->
#ifdef SUSPEND
			assert(S15 || !asleep[gj]);
#endif
			assert(S6 || jst[gj] == IN_GROUP)
			TOKEN_OVER(gj);
			gi = 0;
			do
			:: gi < NJ ->
				assert(S4 || jst[gi] != DEAD);
				assert(S4 || !(jst[gi] == IN_GROUP && !((jobs) & BIT(gi)) && rank[gi] < rank[gj]));
				gi++
			:: else -> break
			od
		:: else
		fi;
		gj++
	:: else -> break
	od;
	gi = 0; gj = 0;
#ifdef PAUSE
	assert(S12 || !late[w]);
#endif
#if DR > 0
	assert(S13 || mine[W0 + W1 - w] == 0);	/* the other worker is done with this group */
	assert(S14 || !out[w]);
#endif
#ifdef LATE
	assert(S13 || mine[LA] == 0);
#endif
}

/* Check that every job ahead of j has finished. */
inline check_first(j)
{
	assert(S6 || jst[j] == IN_GROUP);
	gi = 0;
	do
	:: gi < NJ -> assert(S4 || !((jst[gi] == IN_GROUP || jst[gi] == DEAD) && rank[gi] < rank[j])); gi++
	:: else -> break
	od;
	gi = 0
}

/*
 * When a lease expires, its token can still complete the running job until that job is claimed
 * again. This is only allowed if the lease had no other unfinished jobs, because the old worker
 * would go on to run them.
 */
#ifdef LATE
#define STILL_COMPLETES(p, j, how) still_completes(p, j, how)
inline still_completes(p, j, how)
{
	if
	:: how == EXPIRE ->
		gi = 0; rest[j] = 0;
		do
		:: gi < NJ ->
			if :: (tk_jobs[cand[p]] & BIT(gi)) && jst[gi] == IN_GROUP && gi != j -> rest[j] = rest[j] | BIT(gi) :: else fi;
			gi++
		:: else -> break
		od;
		gi = 0;
#ifdef LATE_OF_MANY
		tok[j] = 1
#else
		tok[j] = rest[j] == 0; rest[j] = 0
#endif
	:: else
	fi
}
#else
#define STILL_COMPLETES(p, j, how) skip
#endif

/*
 * Give up the lease whose running job is j, and commit. What happens to the jobs and the ticket
 * depends on the transaction's backlog snapshot. The caller must hold the group lock.
 */
inline end_turn(p, j, how, pausing)
{
	/*
	 * gb is the set of jobs to requeue, gu is true if there are any, and gc is the ticket's table.
	 */
	gu = 0; gc = 0; gb = 0;
	if
	:: how == COMPLETE || how == DRAINED -> check_first(j); forget(j, DONE)
	:: how == FAIL || how == EXPIRE ->
		assert(S7 || turn[j]);	/* only the running job is charged an attempt */
		att[j]++;
		if
		:: att[j] >= MAXA ->
#ifdef SKIPDEAD
			forget(j, OUT)
#else
			jst[j] = DEAD; gc = BLOCKED;
			STILL_COMPLETES(p, j, how)
#endif
		:: else ->
#ifdef PASS
			if
			:: how == FAIL -> jst[j] = PASSED; own[j] = 1; rank[j] = 0
#ifndef PASS_OLD_ORD
				; ord[j] = 0
#endif
#ifdef LATE_PASSED
				; STILL_COMPLETES(p, j, EXPIRE)	/* a crash that consumes an attempt */
#endif
			/* After any other crash, the job keeps its position. */
			:: else -> gb = BIT(j); STILL_COMPLETES(p, j, how)
			fi
#else
			gb = BIT(j);
			STILL_COMPLETES(p, j, how);
			if :: how == FAIL -> gc = DELAYED :: else fi
#endif
		fi
	:: how == RELEASE -> gb = BIT(j)
#ifdef SUSPEND
		; asleep[j] = 1
#endif
	fi;
	turn[j] = 0;
	gi = 0;
	do
	:: gi < NJ ->
		if
		:: (tk_jobs[cand[p]] & BIT(gi)) && jst[gi] == IN_GROUP && gi != j ->
#ifdef EXPIRE_ALL
			if :: how == EXPIRE -> assert(S7 || turn[gi]); att[gi]++ :: else fi;
#endif
#ifndef PUT_BACK_FIRST
			gb = gb | BIT(gi)
#endif
		:: else
		fi;
		gi++
	:: else -> break
	od;
	gi = 0;
	do
	:: gi < NJ ->
		if
		:: gb & BIT(gi) ->
			gu = 1;
			live[gi] = 1;
#ifndef FROM_FORGETS
			gnew = gnew | BIT(gi);
#endif
#ifdef PUT_BACK_NEW_ORD
			allocate_ord(gi)
#endif
		:: else
		fi;
		gi++
	:: else -> break
	od;
	gi = 0;
	if
	:: gc == BLOCKED
	:: else ->
		if
		:: gu == 0 && sees[p] == 0 -> gc = 0
		:: else -> if :: pausing -> gc = PAUSED :: else -> if :: gc == 0 -> gc = READY :: else fi fi
		fi
	fi;
	/* Pass the arguments in grp and gtab, because commit() clobbers the other scratch variables. */
	grp = (gc == 0 -> 2 : 0); gtab = gc; gu = 0; gc = 0; gb = 0;
	commit(p, grp, gtab, 0);
	grp = 0; gtab = 0
}

/*
 * Move the ticket to reflect a change to the backlog or the pause setting, when this transaction
 * doesn't already hold the ticket. We read the backlog and all ticket tables with one snapshot,
 * then delete the ticket without waiting, so a locked ticket is left alone. "setting" is the new
 * pause setting, and "look" is true if it changed.
 */
inline follow(p, setting, look, move)
{
	d_step {
		snap_waiting_ticket(p);
		if :: cand[p] < NT -> from[p] = tk_from[cand[p]] :: else fi;
		snap_backlog(p)
	};
#ifdef FOLLOW_WAITS
	if
	:: cand[p] == NONE -> skip
	:: cand[p] == GONE -> skip
	:: atomic { FREE(p) -> skip }
	fi;
#endif
	d_step {
		move = 0;
		if
		:: cand[p] >= NT
		:: else ->
			first_of(sees[p]);
			if
			:: tk_tab[cand[p]] == PAUSED ->
#ifndef RESUME_FORGETS
				move = !(gh != NONE && setting)
#endif
			:: tk_tab[cand[p]] == READY -> move = gh == NONE || setting
			:: tk_tab[cand[p]] == DELAYED || tk_tab[cand[p]] == SLEEPS -> move = 1
			:: else ->
#ifdef PAUSE_OVER_BLOCKED
				move = setting
#endif
			fi;
#ifdef CANCEL_ALONE
			if :: !look -> move = 0 :: else fi;
#endif
			gh = 0;
			if :: move && FREE(p) -> tk_del[cand[p]] = p :: else -> move = 0 fi
		fi
	}
}

/* The "tab" and "row" arguments to pass to commit() after follow() */
#define FOLLOWED(p, setting, move) ((!move || sees[p] == 0) -> 0 : (setting -> PAUSED : READY))
#define FOLLOWED_ROW(p, move) (move && sees[p] == 0 -> 2 : 0)

/* ---------------- producers: one transaction for the jobs first .. last ---------------- */
inline produce(p, first, last)
{
	/* The transaction holds no locks yet, so it can stay open indefinitely. */
#ifdef ORD_EARLY
	d_step { k = first; do :: k <= last -> allocate_ord(k); k++ :: else -> break od; k = 0 };
#endif
#ifdef BUSY_EARLY
	d_step { b = busy };
#endif
#ifdef KEY_SHARE
	/* The transaction may also call assert_lease() on the group's lease. */
	if
	:: p == P1 ->
		if
		:: atomic { HAS(LEASE) -> snap_ticket(p, LEASE) };
			if
			:: atomic { cand[p] < NT && tk_del[cand[p]] == 0 && tk_ex[cand[p]] == 0 -> tk_ks[cand[p]] = tk_ks[cand[p]] | BIT(p) }
			:: atomic { cand[p] == GONE -> skip }
			fi;
			d_step { cand[p] = NONE }
		:: skip
		fi
	:: else
	fi;
#endif
	if
	:: d_step { prb > 0 -> prb--; k = first; do :: k <= last -> jst[k] = ROLLED_BACK; ord[k] = 0; k++ :: else -> break od; k = 0; rollback(p) }
	:: TAKE_LOCK(p);
#if defined(BUSY_BY_TABLE)
		b = 0;
		d_step { b = b || HAS(PAUSED) || HAS(BLOCKED) };
		d_step { b = b || HAS(LEASE) };
		d_step { b = b || HAS(DELAYED) };
		d_step { b = b || HAS(READY) };
#elif !defined(BUSY_EARLY)
		d_step { b = busy; z = SETTING };
#endif
#ifdef LOCK_EARLY
		d_step { k = first; do :: k <= last -> allocate_ord(k); k++ :: else -> break od; k = 0; group_lock = 0 };
#endif
		if
		:: d_step { prb > 0 -> prb--; k = first; do :: k <= last -> jst[k] = ROLLED_BACK; ord[k] = 0; k++ :: else -> break od; k = 0; rollback(p) }
		:: d_step {
				k = first;
				do
				:: k <= last ->
#if !defined(ORD_EARLY) && !defined(LOCK_EARLY)
					allocate_ord(k);
#endif
					join(k); k++
				:: else -> break
				od;
				k = 0;
				commit(p, (b -> 0 : 1), (b -> 0 : (z -> PAUSED : READY)), 0)
			};
			d_step { release_group_lock(p) }
		fi
	fi;
	b = 0; z = 0
}

proctype Producer0()
{
	bit b, z;
	byte k;

	produce(P0, 0, 0);
#if NJ >= 3
	produce(P0, 1, 1)
#endif
}

proctype Producer1()
{
	bit b, z;
	byte k;

#if NJ == 2
	produce(P1, 1, 1)
#elif NJ == 3
	produce(P1, 2, 2)
#else
	produce(P1, 2, 3)
#endif
}

/* ---------------- worker ---------------- */
#ifdef PAUSE
#define NOT_LATE(w) ; late[w] = 0
#else
#define NOT_LATE(w)
#endif
#define IDLE(w) cand[w] = NONE; sees[w] = 0; gone[w] = 0; from[w] = 0; taken = 0; j = 0; act = 0; z = 0; more = 0 NOT_LATE(w)
#if PER_LEASE == 1
#define FULL (taken != 0)
#elif PER_LEASE == 2
#define FULL ((taken & (taken - 1)) != 0)
#else
#define FULL 0
#endif

#if DR > 0 && !defined(TAKES_DRAINED)
#define MAY_TAKE(w) !out[w]
#else
#define MAY_TAKE(w) 1
#endif
#ifdef DRAINS_UNTOLD
#define GIVES_UP(t) tk_drain[t]
#else
#define GIVES_UP(t) tk_told[t]
#endif

proctype Worker(byte w)
{
	byte taken, j, act;
	bit z, more, got;

top:
	do
	:: atomic { OVER -> goto fin }
#if defined(BACKLOG_BEFORE_TICKET)
	:: d_step { snap_backlog(w) };
		d_step { snap_ticket(w, READY) };
		if
		:: d_step { FREE(w) -> tk_del[cand[w]] = w; from[w] = tk_from[cand[w]] }
		:: d_step { else -> IDLE(w) };
			goto top
		fi;
#elif defined(BACKLOG_WITH_TICKET)
	:: d_step { HAS(READY) -> snap_backlog(w); snap_ticket(w, READY) };
		if
		:: d_step { FREE(w) -> tk_del[cand[w]] = w; from[w] = tk_from[cand[w]] }
		:: d_step { else -> IDLE(w) };
			goto top
		fi;
#else
#ifdef PAUSE
	:: d_step { HAS(READY) -> late[w] = paused };
		if
		:: d_step { FREE_IN(READY) -> take_ticket(w, READY) }
		:: d_step { else -> IDLE(w) };
			goto top
		fi;
#else
	:: d_step { MAY_TAKE(w) && FREE_IN(READY) -> take_ticket(w, READY) };
#endif
		d_step { snap_backlog(w) };
#endif
#if defined(PAUSE) && !defined(TAKE_PAUSED)
		d_step { z = paused };
		if
		:: z && sees[w] != 0 ->
#ifdef TAKER_HOLDS
			d_step { sees[w] = 0; commit(w, 0, PAUSED, 0); IDLE(w) };
#else
			d_step { sees[w] = 0; commit(w, 0, DELAYED, 0); IDLE(w) };
#endif
			goto top
		:: else
		fi;
#endif
#ifdef TAKER_SETTLES
		if :: d_step { sees[w] == 0 -> commit(w, 2, 0, 0); IDLE(w) }; goto top :: else fi;
#endif
		/* Delete backlog rows in order without waiting, and stop at a locked or deleted row. */
		do
		:: d_step {
				got = 0;
				first_of(sees[w]);
				if
				:: gh == NONE
				:: gh != NONE && !(gone[w] & BIT(gh)) && live[gh] && ldel[gh] == 0 ->
					ldel[gh] = w; taken = taken | BIT(gh); sees[w] = sees[w] & (255 - BIT(gh)); got = !FULL
				:: else ->
#ifdef TAKER_PASSES_OVER
					sees[w] = sees[w] & (255 - BIT(gh)); got = 1
#endif
				fi;
				gh = 0
			};
			if :: !got -> break :: else fi
#if PER_LEASE > 1
		:: taken != 0 -> break			/* the worker asked for fewer jobs */
#endif
		od;
		if
		/* If we got no jobs, delay the ticket briefly. */
		:: d_step { taken == 0 -> sees[w] = 0; commit(w, 0, DELAYED, 0); IDLE(w) }
		:: d_step { taken != 0 && crash > 0 -> crash--; rollback(w); IDLE(w) }
		:: d_step { taken != 0 ->
				check_take(w, taken);
				first_of(taken); turn[gh] = 1; gh = 0
				KNOWS(w, taken);
				commit(w, 0, LEASE, taken);
				IDLE(w);
				snap_ticket(w, LEASE)
			};
			break
		fi
	od;

work:
	if
	:: d_step { crash > 0 -> crash--; if :: cand[w] < NT -> tk_orphan[cand[w]] = 1 :: else fi; IDLE(w) KNOWS(w, 0) NEW_PROCESS(w) };
		goto top
	:: d_step { cand[w] == GONE -> IDLE(w) KNOWS(w, 0) };			/* JQ001 */
		goto top
#if DR > 0
	/* extend() returns "drain", and records in the lease that the worker has been notified. */
	:: d_step { FREE(w) && tk_drain[cand[w]] && !tk_told[cand[w]] -> tk_told[cand[w]] = 1; running_of(cand[w]); mine[w] = BIT(gh); gh = 0; gc = 0 };
		goto work
#endif
	/* Look up the token and lock the lease, waiting if necessary. Then take a new snapshot. */
#if defined(TOKEN_BEFORE_LOCK)
	:: atomic { cand[w] < NT ->
#elif defined(UPGRADE)
	:: atomic { cand[w] < NT && tk_del[cand[w]] == 0 && tk_ex[cand[w]] == 0 -> tk_ks[cand[w]] = tk_ks[cand[w]] | BIT(w);
#else
	:: atomic { FREE(w) -> tk_ex[cand[w]] = w;
#endif
			d_step { running_of(cand[w]); j = gh; more = gc > 1; gh = 0; gc = 0; from[w] = tk_from[cand[w]] };
#ifdef ANY_ORDER
			if
			:: skip
			:: more -> d_step { first_of(tk_jobs[cand[w]] & (255 - BIT(j))); j = gh; gh = 0 }
			fi;
#endif
			if
			:: act = COMPLETE
			:: act = FAIL
			:: rel > 0 -> rel--; act = RELEASE
			fi;
#if DR > 0
			if :: act == COMPLETE && more && GIVES_UP(cand[w]) -> act = DRAINED :: else fi
#endif
		}
	fi;
#ifdef BACKLOG_AT_CALL
	d_step { snap_backlog(w); z = SETTING };
#endif
#ifdef SETTING_AT_CALL
	d_step { z = SETTING };
#endif
	/* The caller's transaction may stay open for a long time. */
	if
	:: d_step { rbk > 0 -> rbk--; rollback(w); act = 0; j = 0; more = 0; z = 0 };
		goto work
	:: d_step { crash > 0 -> crash--; rollback(w); if :: cand[w] < NT -> tk_orphan[cand[w]] = 1 :: else fi; IDLE(w) KNOWS(w, 0) NEW_PROCESS(w) };
		goto top
	/* The lease has more jobs, so we keep it and the group needs no pre-commit work. */
	:: d_step { act == COMPLETE && more ->
			check_first(j); forget(j, DONE);
			running_of(cand[w]); turn[gh] = 1; gh = 0; gc = 0
			KNOWS(w, mine[w] & (255 - BIT(j)));
			commit(w, 0, 0, 0);
			j = 0; act = 0; more = 0
		};
		goto work
#ifdef LEASE_CONTINUES
	:: d_step { act == FAIL && more && att[j] + 1 < MAXA ->
			att[j]++; live[j] = 1; turn[j] = 0; tk_jobs[cand[w]] = tk_jobs[cand[w]] & (255 - BIT(j)); tk_from[cand[w]] = ord[j];
			running_of(cand[w]); turn[gh] = 1; gh = 0; gc = 0;
			commit(w, 0, 0, 0);
			j = 0; act = 0; more = 0
		};
		goto work
#endif
	:: atomic { !(act == COMPLETE && more) -> skip }
	fi;
#ifndef END_NO_LOCK
	TAKE_LOCK(w);
#endif
#ifdef UPGRADE
	atomic { cand[w] < NT && (tk_ks[cand[w]] & (511 - BIT(w))) == 0 && tk_ex[cand[w]] == 0 -> tk_ex[cand[w]] = w };
#endif
#if defined(SETTING_AT_CALL)
	d_step { snap_backlog(w) };
#elif !defined(BACKLOG_AT_CALL)
	d_step { snap_backlog(w); z = SETTING };
#endif
#ifdef LOCK_EARLY
	d_step { group_lock = 0 };
#endif
	d_step {
		/* The lease must not have changed since we checked the token. */
		assert(S5 || (cand[w] < NT && tk_del[cand[w]] == 0));
		tk_del[cand[w]] = w
		KNOWS(w, (act == DRAINED -> mine[w] & (255 - BIT(j)) : 0));
		end_turn(w, j, act, z);
		IDLE(w)
	};
	d_step { release_group_lock(w) };
	goto top;
fin:
	skip
}

/* ---------------- scheduler ---------------- */
proctype Scheduler()
{
	byte j;
	bit b, z;

	do
	:: atomic { OVER -> break }
	/* Promote the group's delayed ticket. */
	:: d_step { FREE_IN(DELAYED) -> take_ticket(RE, DELAYED) };
#ifdef PROMOTE_EARLY
		d_step { snap_backlog(RE); z = SETTING };
#endif
#ifndef PROMOTE_NO_LOCK
		TAKE_LOCK(RE);
#endif
#ifndef PROMOTE_EARLY
		d_step { snap_backlog(RE); z = SETTING };
#endif
		d_step {
			commit(RE, (sees[RE] == 0 -> 2 : 0), (sees[RE] == 0 -> 0 : (z -> PAUSED : READY)), 0);
			cand[RE] = NONE; z = 0
		};
		d_step { release_group_lock(RE) }
#ifdef PASS
	/* A job whose backoff has elapsed rejoins at the back of the group. */
	:: atomic {
			if
			:: own[0] && odel[0] == 0 -> j = 0
			:: own[1] && odel[1] == 0 -> j = 1
#if NJ >= 3
			:: own[2] && odel[2] == 0 -> j = 2
#endif
#if NJ >= 4
			:: own[3] && odel[3] == 0 -> j = 3
#endif
			fi;
			odel[j] = RE
		};
#ifndef JOIN_NO_LOCK
		TAKE_LOCK(RE);
#endif
		d_step { b = busy; z = SETTING };
		d_step {
#ifndef PASS_OLD_ORD
			allocate_ord(j);
#endif
			join(j);
			commit(RE, (b -> 0 : 1), (b -> 0 : (z -> PAUSED : READY)), 0);
			j = 0; b = 0; z = 0
		};
		d_step { release_group_lock(RE) }
#endif
#if DR > 0
	/* drain_worker() marks an unlocked lease, and its worker gets no further leases. */
	:: d_step { drn > 0 && FREE_IN(LEASE) ->
			drn--; gt = 0;
			do
			:: gt < NT ->
				if
				:: IS_FREE(gt, LEASE) ->
					tk_drain[gt] = 1;
					if :: cand[W0] == gt -> out[W0] = 1 :: cand[W1] == gt -> out[W1] = 1 :: else fi
				:: else
				fi;
				gt++
			:: else -> break
			od;
			gt = 0
		}
#endif
	/*
	 * Reclaim an expired lease, unless a worker is finishing it. We lock the lease without waiting,
	 * then take a new snapshot.
	 */
	:: d_step { LEASE_ENDS ->
			gt = 0;
			do
			:: gt < NT -> if :: ENDS(gt) -> cand[RE] = gt :: else fi; gt++
			:: else -> break
			od;
			gt = 0;
			if :: tk_orphan[cand[RE]] :: else -> spur-- fi;
#if DR > 0
			/* The lease owner knows the expiry time, so it stops running the jobs. */
			if :: cand[W0] == cand[RE] -> mine[W0] = 0 :: else fi;
			if :: cand[W1] == cand[RE] -> mine[W1] = 0 :: else fi;
#endif
			tk_del[cand[RE]] = RE;
			running_of(cand[RE]); j = gh; gh = 0; gc = 0; from[RE] = tk_from[cand[RE]]
		};
#ifdef BACKLOG_AT_EXPIRY
		d_step { snap_backlog(RE); z = SETTING };
#endif
#ifndef EXPIRE_NO_LOCK
		TAKE_LOCK(RE);
#endif
#ifndef BACKLOG_AT_EXPIRY
		d_step { snap_backlog(RE); z = SETTING };
#endif
		d_step {
			end_turn(RE, j, EXPIRE, z);
			cand[RE] = NONE; j = 0; z = 0
		};
		d_step { release_group_lock(RE) }
	od
}

/* ---------------- unblock_group: retry once, then skip ---------------- */
#ifndef SKIPDEAD
proctype Unblocker()
{
	bit z, retried, retry;

	do
	:: atomic { OVER -> break }
	:: atomic { FREE_IN(BLOCKED) ->
			d_step { take_ticket(AD, BLOCKED) };
			if :: !retried -> retry = 1; retried = 1 :: retry = 0 fi
		};
#ifndef UNBLOCK_NO_LOCK
		TAKE_LOCK(AD);
#endif
		d_step { snap_backlog(AD); z = SETTING };
		d_step {
			gj = 0; gc = 0;
			do
			:: gj < NJ ->
				if
				:: jst[gj] == DEAD ->
					if
					:: retry -> jst[gj] = IN_GROUP; att[gj] = MAXA - 1; live[gj] = 1; gnew = BIT(gj); gc = 1 TOKEN_OVER(gj)
					:: else -> forget(gj, OUT)
					fi
				:: else
				fi;
				gj++
			:: else -> break
			od;
			gj = 0;
			if :: gc == 0 && sees[AD] == 0 -> grp = 2; gtab = 0 :: else -> grp = 0; gtab = (z -> PAUSED : READY) fi;
			gc = 0;
			commit(AD, grp, gtab, 0);
			grp = 0; gtab = 0; cand[AD] = NONE; retry = 0; z = 0
		};
		d_step { release_group_lock(AD) }
	od
}
#endif

/* ---------------- job cancellation ---------------- */
#ifdef CANCEL
proctype Canceller()
{
	byte j;
	bit move;

	if
	:: j = 0
	:: j = 1
#if NJ >= 3
	:: j = 2
#endif
	fi;
	if
#ifdef CANCEL_LOOKS
	:: d_step { live[j] -> skip }
#else
	/* Remove the job from the backlog, waiting for the row lock if necessary. */
	:: d_step { live[j] && ldel[j] == 0 -> ldel[j] = CA }
#endif
	:: atomic { jst[j] == IN_GROUP && !live[j] -> goto fin }	/* running */
	:: atomic { ENDED(j) || jst[j] == DEAD -> goto fin }
#ifdef PASS
	:: d_step { own[j] && odel[j] == 0 -> odel[j] = CA };
		d_step { forget(j, OUT); commit(CA, 0, 0, 0) };
		goto fin
#endif
	fi;
	if
	:: d_step { crb > 0 -> crb--; rollback(CA) };
		goto fin
	:: skip
	fi;
	TAKE_LOCK(CA);
	follow(CA, SETTING, 0, move);
	d_step {
#ifdef CANCEL_LOOKS
		if :: live[j] -> live[j] = 0; ldel[j] = 0; forget(j, OUT) :: else fi;
#else
		forget(j, OUT);
#endif
		commit(CA, FOLLOWED_ROW(CA, move), FOLLOWED(CA, SETTING, move), 0);
		move = 0; cand[CA] = NONE
	};
	d_step { release_group_lock(CA) };
fin:
	skip
}
#endif

/* ---------------- complete after the lease has expired ---------------- */
#ifdef LATE
inline check_late(j)
{
	assert(S4 || !HAS(LEASE));		/* no later job in the group has started */
	gi = 0;
	do
	:: gi < NJ -> assert(S4 || !((jst[gi] == IN_GROUP || jst[gi] == DEAD) && rank[gi] < rank[j])); gi++
	:: else -> break
	od;
	gi = 0;
	mine[LA] = rest[j]
}

proctype Latecomer()
{
	byte j;
	bit move, z;

	if
	:: j = 0
	:: j = 1
#if NJ >= 3
	:: j = 2
#endif
	fi;
	if
	/* Remove the job from the backlog, unless its row is locked. */
	:: d_step { tok[j] && live[j] && ldel[j] == 0 -> ldel[j] = LA };
		TAKE_LOCK(LA);
		follow(LA, SETTING, 0, move);
		d_step {
			check_late(j);
			forget(j, DONE);
			commit(LA, FOLLOWED_ROW(LA, move), FOLLOWED(LA, SETTING, move), 0);
			move = 0; cand[LA] = NONE
		}
#ifndef SKIPDEAD
	/* Complete the dead job, which unblocks its group. */
	:: d_step { tok[j] && jst[j] == DEAD && FREE_IN(BLOCKED) -> take_ticket(LA, BLOCKED) };
		TAKE_LOCK(LA);
		d_step { snap_backlog(LA); z = SETTING };
		d_step {
			check_late(j);
			forget(j, DONE);
			if :: sees[LA] == 0 -> grp = 2; gtab = 0 :: else -> grp = 0; gtab = (z -> PAUSED : READY) fi;
			commit(LA, grp, gtab, 0);
			grp = 0; gtab = 0; cand[LA] = NONE; z = 0
		}
#endif
	:: atomic { OVER -> goto fin }
	fi;
	d_step { release_group_lock(LA) };
fin:
	skip
}
#endif

/* ---------------- signal or run_now on a job suspended in the backlog ---------------- */
#ifdef SUSPEND
#define SLEEPER(j) (live[j] && asleep[j] && ldel[j] == 0)
proctype Waker()
{
	byte j;
	bit move;

	do
	:: atomic { OVER -> break }
	:: d_step { SLEEPER(0) || SLEEPER(1) -> j = !SLEEPER(0); ldel[j] = WK };
#ifndef WAKE_NO_LOCK
		TAKE_LOCK(WK);
#endif
		follow(WK, SETTING, 0, move);
		d_step {
			asleep[j] = 0;
			commit(WK, FOLLOWED_ROW(WK, move), FOLLOWED(WK, SETTING, move), 0);
			move = 0; cand[WK] = NONE; j = 0
		};
		d_step { release_group_lock(WK) }
	od
}
#endif

/* ---------------- pause_group, resume_group ---------------- */
#ifdef PAUSE
inline set_paused(v, move)
{
#ifndef PAUSE_NO_LOCK
	TAKE_LOCK(PA);
#endif
	follow(PA, v, 1, move);
	d_step {
		paused = v;
		if :: !v -> late[W0] = 0; late[W1] = 0 :: else fi;
		commit(PA, FOLLOWED_ROW(PA, move), FOLLOWED(PA, v, move), 0);
		move = 0; cand[PA] = NONE
	};
	d_step { release_group_lock(PA) }
}

proctype Pauser()
{
	bit move;

	set_paused(1, move);
	set_paused(0, move)
}
#endif

init
{
	atomic {
		gi = 0;
		do :: gi < NP -> cand[gi] = NONE; gi++ :: else -> break od;
		gi = 0;
		run Producer0(); run Producer1();
		run Worker(W0); run Worker(W1); run Scheduler();
#ifndef SKIPDEAD
		run Unblocker();
#endif
#ifdef CANCEL
		run Canceller();
#endif
#ifdef PAUSE
		run Pauser();
#endif
#ifdef SUSPEND
		run Waker();
#endif
#ifdef LATE
		run Latecomer();
#endif
	}
}

#ifdef LIVE
ltl live { <> OVER }
#endif
