/*
 * Models one parallel group with a limit and two priorities, where 0 is urgent. Producers add jobs,
 * two claims take them, workers end their leases, and the scheduler picks up whatever is due. An
 * administrator cancels a job, or pauses and resumes the group. At any point, workers may stop
 * claiming and jobs may keep running forever. Claims, cancellations and scheduler transactions can
 * roll back. A commit is one step. See src/jobs/groups/parallel_groups.md for the rules.
 *
 * Each job is a bit in its priority's backlog, and the bit number is its group_seq.
 */
#ifndef LIMIT
#define LIMIT 2
#endif
#ifndef JOBS
#define JOBS 3
#endif
#ifndef CLAIMS
#define CLAIMS 2
#endif
#ifndef CANCELS
#define CANCELS 0
#endif
#ifndef PAUSES
#define PAUSES 0
#endif
#ifndef RATE_WAITS
#define RATE_WAITS 0 /* how many times a rate limit may delay the ticket */
#endif

/* Always false. These label the assertions, so that run.sh can tell which violation occurred. */
bool OVER;		/* more leases than the limit */
bool STUCK;		/* a job is waiting and a slot is free, but no ticket is ready */
bool LOST;		/* a waiting job lies before the scan's start position */
bool PRIORITY;	/* the ready ticket's priority doesn't match the most urgent job */
bool OVERTAKEN;	/* a claim skipped an urgent job that committed before it began */
bool PAUSE;		/* a claim got a job although a pause committed before it began */
bool LEFTOVER;	/* an empty group still has rows */
bool COUNT;		/* started - ended - receipts is not the number of leases */

#define NO 7 /* no position, or no priority */
#define FROM(jobs, seq) ((jobs) >> (seq) << (seq))
#define FIRST(jobs) ((jobs) & 1 -> 0 : ((jobs) & 2 -> 1 : ((jobs) & 4 -> 2 : ((jobs) & 8 -> 3 : NO))))

mtype = {NONE, READY, DELAYED, BLOCKED, PARKED};
mtype ticket = NONE;
bool locked;						/* the ticket's row is locked */
byte prio, from, started;		/* fields of a ready or delayed ticket */
byte use_started, ended;			/* fields of the jobq_internal.group_use row */
byte heads[2] = NO;					/* also stored in jobq_internal.group_use */
byte backlog[2], cancelling;		/* cancelling: the jobs whose rows are locked */
byte leases, receipts;				/* receipts: recheck requests left by released leases */
bool retry;							/* a recheck request that is not tied to a lease */
bool ending;						/* a worker is releasing its lease under the group lock */
bool paused, group_lock;
bool stopped;						/* paused ever since a claim locked the ticket */
byte drawn, rate_waits;

/*
 * A transaction's inputs to reconciliation: whether it holds the ticket (mine, with the fields in
 * t_*), the priority of a new job (joins), the jobs it claimed or canceled (gone), the number of
 * released leases (ends), and whether to recheck the ticket (look). The s_* fields are its
 * snapshot.
 */
#define LOCALS \
	bool mine, look, again, s_paused; mtype s_ticket; \
	byte t_priority, t_from, t_started, joins = NO, gone, ends; \
	byte s_priority, s_started, s_use_started, s_ended, s_backlog[2], s_heads[2]

inline forget()
{
	mine = false; look = false; again = false; s_paused = false; s_ticket = 0;
	t_priority = 0; t_from = 0; t_started = 0; joins = NO; gone = 0; ends = 0;
	s_priority = 0; s_started = 0; s_use_started = 0; s_ended = 0;
	s_backlog[0] = 0; s_backlog[1] = 0; s_heads[0] = 0; s_heads[1] = 0
}

inline lock_ticket()
{
	locked = true; mine = true; t_priority = prio; t_from = from; t_started = started
}

inline snapshot()
{
	s_ticket = ticket; s_priority = prio; s_started = started; s_paused = paused;
	s_use_started = use_started; s_ended = ended; s_heads[0] = heads[0]; s_heads[1] = heads[1];
	s_backlog[0] = backlog[0] & ~gone; s_backlog[1] = backlog[1] & ~gone
}

/* Advance priority p's head to its first job, using the claim position saved in the ticket. */
inline advance(p)
{
	if
#ifdef ADVANCE_ANY_PRIORITY
	:: mine && s_heads[p] != NO && t_from > s_heads[p] -> s_heads[p] = t_from
#else
	:: mine && t_priority == p && s_heads[p] != NO && t_from > s_heads[p] -> s_heads[p] = t_from
#endif
	:: else
	fi;
	s_heads[p] = FIRST(FROM(s_backlog[p], s_heads[p]))
}

#define HEAD (s_heads[0] != NO -> 0 : (s_heads[1] != NO -> 1 : NO))

/* Find the first job in the snapshot, and lock the ticket if it needs to move. */
inline decide()
{
	look = look || joins == 0 && s_heads[0] == NO;
	if :: mine || look || s_ticket == PARKED -> advance(0); advance(1) :: else fi;
	if :: joins != NO && s_heads[joins] == NO -> s_heads[joins] = drawn :: else fi;
	if
	:: mine
#ifdef JOIN_LEAVES_PARKED
	:: !mine && (s_ticket == NONE || s_ticket == PARKED && joins == NO) -> mine = true
#else
	:: !mine && (s_ticket == NONE || s_ticket == PARKED) -> mine = true
#endif
	:: !mine && look && s_ticket == BLOCKED && (HEAD == NO || !s_paused) -> mine = true
	:: !mine && look && s_ticket == READY && (HEAD != s_priority || s_paused) ->
		if
		:: !locked && ticket == READY && started == s_started -> lock_ticket()
#ifdef NO_RETRY
		:: else
#else
		:: else -> again = HEAD < s_priority
#endif
		fi
	:: else
	fi
}

inline commit_jobs()
{
	backlog[0] = backlog[0] & ~gone; backlog[1] = backlog[1] & ~gone;
	if :: joins != NO -> backlog[joins] = backlog[joins] | 1 << drawn; drawn++ :: else fi
}

inline commit_settlement()
{
	commit_jobs();
	ended = s_ended + ends; heads[0] = s_heads[0]; heads[1] = s_heads[1];
	retry = retry || again;
	if
	:: mine ->
		locked = false; prio = 0; from = 0; started = 0;
		use_started = (t_started > s_use_started -> t_started : s_use_started);
		if
		:: HEAD != NO && s_paused ->
#ifdef PAUSE_FORGETS_STARTED
			use_started = s_use_started;
#endif
			ticket = BLOCKED
		:: HEAD != NO && !s_paused && use_started - ended < LIMIT ->
			prio = HEAD; from = heads[prio]; started = use_started;
			if
			:: ticket = READY
			:: rate_waits < RATE_WAITS -> rate_waits++; ticket = DELAYED
			fi
#ifdef IDLE_WITH_LEASES
		:: HEAD == NO ->
#else
		:: HEAD == NO && use_started == ended ->
#endif
			ticket = NONE; use_started = 0; ended = 0
		:: else -> ticket = PARKED
		fi
	:: else
	fi
}

/* Reconcile the group during pre-commit. The caller holds the group lock and commits next. */
inline settle()
{
	atomic { snapshot() };
	atomic { decide() }
}

active proctype Producer()
{
	LOCALS;
end: do
	:: atomic { drawn < JOBS && !group_lock -> group_lock = true; if :: joins = 0 :: joins = 1 fi };
	   settle();
	   atomic { commit_settlement(); forget(); group_lock = false }
	od
}

/*
 * Processes the ticket or recheck requests in jobq_internal.delayed. This also models a claim that
 * processes them because the scheduler is late.
 */
active proctype Scheduler()
{
	LOCALS;
end: do
	:: atomic {
		if
		:: ticket == DELAYED && !locked -> lock_ticket(); if :: ends = receipts :: skip fi
		:: receipts > 0 -> if :: ends = 1 :: ends = receipts fi
		:: retry -> retry = false; look = true
		fi;
#ifdef EARLY_SNAPSHOT
		snapshot()
#endif
	   };
#if defined(NO_LOCK)
	   settle();
#elif defined(EARLY_SNAPSHOT)
	   atomic { !group_lock -> group_lock = true; decide() };
#else
	   atomic { !group_lock -> group_lock = true };
	   settle();
#endif
	   atomic {
		if
		:: receipts = receipts - ends; commit_settlement()
		:: retry = retry || look; /* rolled back */
			if :: mine && s_ticket != PARKED && s_ticket != BLOCKED -> locked = false :: else fi
		fi;
#ifndef NO_LOCK
		group_lock = false;
#endif
		forget()
	   }
	od
}

/* A claim never waits for the group lock. */
active [CLAIMS] proctype Claim()
{
	LOCALS; byte free, jobs, n, next; bool urgent;
	do
#ifdef CLAIMS_SHARE_TICKET
	:: atomic { ticket == READY ->
#else
	:: atomic { ticket == READY && !locked ->
#endif
		lock_ticket(); urgent = (backlog[0] & ~cancelling) != 0; stopped = paused };
	   atomic {
		free = (t_started - ended < LIMIT -> LIMIT - (t_started - ended) : 0);
		jobs = FROM(backlog[t_priority], t_from);
#ifndef CLAIM_IGNORES_URGENT
		if :: t_priority == 1 && heads[0] != NO -> jobs = 0 :: else fi;
#endif
#ifndef CLAIM_IGNORES_PAUSE
		if :: paused -> jobs = 0 :: else fi
#endif
	   };
	   atomic {
		do
		:: n < free && jobs != 0 ->
			next = FIRST(jobs);
			if
			:: (backlog[t_priority] & ~cancelling) >> next & 1 ->
				gone = gone | 1 << next; cancelling = cancelling | 1 << next; n++
#ifdef CLAIM_PASSES_LOCKED
			:: else
#else
			:: else -> break
#endif
			fi;
			jobs = jobs & ~(1 << next); t_from = next + 1;
			if :: break :: skip fi /* the worker may already have enough jobs */
		:: else -> break
		od;
		next = 0; t_started = t_started + n;
		assert(OVERTAKEN || !(n > 0 && t_priority == 1 && urgent && backlog[0] != 0));
		assert(PAUSE || !(n > 0 && stopped));
		urgent = false; stopped = false
	   };
	   if
	   :: atomic { n > 0 && n < free && jobs != 0 -> ticket = READY; goto write }
	   :: atomic { !(n > 0 && n < free && jobs != 0) && !group_lock -> group_lock = true };
		  settle();
		  atomic { commit_settlement(); group_lock = false; goto lease }
#ifdef CLAIM_PARKS
	   :: atomic { !(n > 0 && n < free && jobs != 0) -> ticket = PARKED; use_started = t_started;
#else
	   :: atomic { !(n > 0 && n < free && jobs != 0) -> ticket = DELAYED;
#endif
write:		commit_jobs(); locked = false; from = t_from; started = t_started;
lease:		leases = leases + n; assert(OVER || leases <= LIMIT);
done:		cancelling = cancelling & ~gone; free = 0; jobs = 0; n = 0; forget() }
	   :: atomic { locked = false; goto done } /* rolled back */
	   fi
	:: break
	od
}

/* Releasing a lease never waits for the group lock. A requeued job is modeled as a new job. */
active proctype Worker()
{
	LOCALS;
	do
	:: atomic { leases > 0 && !group_lock -> group_lock = true; ending = true; ends = 1 };
	   settle();
	   atomic { leases--; commit_settlement(); forget(); ending = false; group_lock = false }
	:: break
	od
}

active proctype WorkerWithoutStripe()
{
	do
	:: atomic {
		leases > ending -> leases--;
#ifdef END_WITHOUT_RECEIPT
		ended++
#else
		receipts++
#endif
	   }
	:: break
	od
}

active proctype Administrator()
{
	LOCALS; byte cancels, pauses;
	do
	:: atomic {
		cancels < CANCELS && (backlog[0] | backlog[1]) & ~cancelling -> cancels++;
		gone = 1 << FIRST((backlog[0] | backlog[1]) & ~cancelling); cancelling = cancelling | gone
	   };
	   if
	   :: atomic { !group_lock -> group_lock = true; look = true };
		  settle();
		  atomic { commit_settlement(); cancelling = cancelling & ~gone; forget(); group_lock = false }
	   :: atomic { cancelling = cancelling & ~gone; forget() } /* rolled back */
	   fi
	:: atomic { pauses < 2 * PAUSES && !group_lock -> pauses++; group_lock = true; look = true };
	   atomic { snapshot(); s_paused = !s_paused };
	   atomic { decide() };
	   atomic { paused = s_paused; stopped = stopped && paused; commit_settlement(); forget(); group_lock = false }
	:: break
	od
}

#define WAITING (backlog[0] | backlog[1])

#ifndef CLAIMS_SHARE_TICKET /* this variant also corrupts the counters */
active proctype AtRest()
{
	atomic {
		timeout ->
		assert(LOST || (FROM(backlog[0], heads[0]) == backlog[0] &&
			FROM(backlog[1], heads[1]) == backlog[1] &&
			(ticket != READY || FROM(backlog[prio], from) == backlog[prio])));
		assert(STUCK || (WAITING == 0 || paused || leases == LIMIT || ticket == READY));
		assert(COUNT || (ticket == READY -> started : use_started) - ended - receipts == leases);
		assert(PRIORITY || (ticket != READY || backlog[0] == 0 || prio == 0));
		/* A ready ticket can be left over if a cancellation raced with a claim. */
		assert(LEFTOVER || (WAITING + leases > 0 || ticket == NONE || CANCELS && ticket == READY))
	}
}
#endif
